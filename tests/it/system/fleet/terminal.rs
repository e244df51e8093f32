//! Behaviour on a real terminal, created by script(1).

use std::io::{Read as _, Write as _};
use std::process::{ChildStdin, Stdio};

use super::machine::{Machine, User, key};
use crate::support::bare_command;

/// Beginning of the passphrase prompt.
const PROMPT: &str = "Passphrase of ";

/// Runs a shell command in a new terminal. When `prompt` appears, calls `act` with the output so far and the
/// keyboard. Returns the exit code and the whole output.
pub(super) fn at_prompt(
    user: &User,
    line: &str,
    prompt: &str,
    act: impl FnOnce(&str, &mut ChildStdin),
) -> (Option<i32>, String) {
    // The parent of the tests may ignore signals, as under nohup; a shell on a terminal does not.
    let mut script = bare_command("env");
    script.args([
        "--default-signal=HUP,INT,QUIT,TERM",
        "script",
        "--quiet",
        "--return",
        "--command",
        line,
        "/dev/null",
    ]);
    script.env("HOME", user.home.path()).env("SHELL", "/bin/sh");
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut input, mut output) = (script.stdin.take().unwrap(), script.stdout.take().unwrap());
    let mut shown = String::new();
    let mut bytes = [0; 4096];
    loop {
        let count = output.read(&mut bytes).unwrap();
        shown.push_str(&String::from_utf8_lossy(&bytes[..count]));
        if count == 0 || shown.contains(prompt) {
            break;
        }
    }
    act(&shown, &mut input);
    output.read_to_string(&mut shown).unwrap();
    (script.wait().unwrap().code(), shown)
}

/// Builds a command line that prints the terminal's modes after `run`, even if Ctrl-C interrupts `run`.
fn then_modes(run: &str) -> String {
    format!("trap : INT; {run}; echo code=$?; stty -a")
}

/// Whether the output of `stty -a` shows that the terminal's normal modes were restored.
fn modes_are_restored(shown: &str) -> bool {
    let modes = shown.rsplit("code=").next().unwrap();
    let has = |mode: &str| modes.split_whitespace().any(|word| word == mode);
    has("echo") && has("icanon") && has("isig") && modes.contains("susp = ^Z")
}

#[test]
fn interrupting_a_passphrase_prompt_restores_the_terminal() {
    let user = User::without_key();
    key(&user.key(), "ed25519", "a long secret");
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let program = crate::support::binary().display().to_string();
    let words = format!("{program} fleet --accept-new --machines {} list-machines", machine.target());
    let (code, shown) =
        at_prompt(&user, &then_modes(&words), PROMPT, |_, keyboard| keyboard.write_all(b"\x03").unwrap());
    assert!(code == Some(0) && shown.contains("code=130") && modes_are_restored(&shown), "{shown}");
    // Without a shell that restores the terminal itself.
    let (code, shown) = at_prompt(&user, &words, PROMPT, |_, keyboard| keyboard.write_all(b"\x03").unwrap());
    assert_eq!(code, Some(130), "{shown}");
    let killed = format!("sh -c 'echo pid=$$; exec {words}'");
    let (code, shown) = at_prompt(&user, &then_modes(&killed), PROMPT, |shown, _| {
        let pid = shown.split("pid=").nth(1).unwrap().split_whitespace().next().unwrap();
        let pid = nix::unistd::Pid::from_raw(pid.parse().unwrap());
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    });
    assert!(code == Some(0) && shown.contains("code=143") && modes_are_restored(&shown), "{shown}");
    // End of input is not a passphrase.
    let (code, shown) = at_prompt(&user, &words, PROMPT, |_, keyboard| keyboard.write_all(b"\x04").unwrap());
    assert!(code == Some(1) && shown.contains("no passphrase was typed for "), "{shown}");
}

#[test]
fn remote_shell_restores_the_terminal_on_exit_and_disconnect() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let name = machine.address.to_string();
    let program = crate::support::binary().display().to_string();
    let words = format!("{program} fleet --user root --accept-new --machines {name} ssh {name}");
    // The echoed input differs from the command's output.
    let typed = "echo it-is-$(hostname); exit 7\r";
    let (code, shown) = at_prompt(&user, &then_modes(&words), "# ", |_, keyboard| {
        keyboard.write_all(typed.as_bytes()).unwrap();
    });
    assert!(code == Some(0) && shown.contains("it-is-host-1"), "{shown}");
    assert!(shown.contains("code=7") && modes_are_restored(&shown), "{shown}");
    // The shell's parent is the sshd process of this connection.
    let (_, shown) = at_prompt(&user, &then_modes(&words), "# ", |_, keyboard| {
        keyboard.write_all(b"kill -9 $PPID\r").unwrap();
    });
    assert!(shown.contains("code=255") && modes_are_restored(&shown), "{shown}");
    assert!(shown.contains("the connection ended before the command's exit code arrived"), "{shown}");
}
