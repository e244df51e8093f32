//! Starts shell command strings in a way that lets signals reach the program rather than just the shell.
//!
//! dash, which is `/bin/sh` on Debian and Ubuntu, remains the parent even of a single program, and is killed
//! by any signal that is meant for that program. So a command without shell syntax is started directly, and
//! other commands are prefixed with traps that make the shell wait for the program.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{Access, access};
use rustix::process::Signal;

/// Shells that read no startup files, so that bypassing them has no side effects. Other shells, such as bash
/// and zsh, `exec` a single program anyway.
const MINIMAL_SHELLS: [&str; 3] = ["sh", "dash", "ash"];
/// Builtins that some systems also install as programs. Other builtins need no entry: they are not found in
/// `PATH`, so the shell runs them anyway.
const BUILTINS: [&str; 22] = [
    "alias", "bg", "cd", "command", "echo", "false", "fc", "fg", "getopts", "hash", "jobs", "kill", "printf",
    "pwd", "read", "test", "time", "true", "type", "ulimit", "umask", "wait",
];
/// A shell reports a program that was killed by a signal with this exit status plus the signal number.
const SIGNAL_BASE: i32 = 128;

/// The signals that a long-running command may be sent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Signals<'a> {
    /// Signals that stop the command. The shell waits for the running program, and exits with its status.
    pub stopping: &'a [Signal],
    /// Other signals, such as a reload. The shell continues if the running program survives them. Takes
    /// precedence over `stopping`.
    pub others: &'a [Signal],
}

/// How a command string is started.
#[derive(Debug, PartialEq, Eq)]
enum Start<'a> {
    /// Without a shell.
    Direct(Vec<&'a str>),
    /// Through a shell with `exec`. Only a shell can run a script without `#!`.
    Exec,
    /// Through a shell that may remain the parent.
    Shell,
}

/// Builds the command for `script`. `path` is the `PATH` that the command will have.
pub(super) fn command(shell: &str, script: &str, path: Option<&OsStr>, signals: Signals<'_>) -> Command {
    let script = match start(shell, script, path) {
        Start::Direct(words) => {
            let mut command = Command::new(words[0]);
            command.args(&words[1..]);
            return command;
        }
        Start::Exec => format!("exec {}", script.trim()),
        Start::Shell if is_minimal(shell) => traps(signals) + script,
        Start::Shell => script.to_owned(),
    };
    let mut command = Command::new(shell);
    command.args(["-c", &script]);
    command
}

/// Whether a shell may stay the parent of the programs in `script`.
pub(super) fn stays(shell: &str, script: &str, path: Option<&OsStr>) -> bool {
    start(shell, script, path) == Start::Shell
}

fn start<'a>(shell: &str, script: &'a str, path: Option<&OsStr>) -> Start<'a> {
    // As in consul-template, a single word may be a path with any characters.
    let is_path =
        script.contains('/') && !script.contains(char::is_whitespace) && find(script, None).is_some();
    if is_minimal(shell) && is_path && kernel_can_run(Path::new(script)) {
        return Start::Direct(vec![script]);
    }
    let Some(words) = plain_words(script) else { return Start::Shell };
    // Our container image has no shell.
    if shell.contains('/') && !Path::new(shell).exists() {
        return Start::Direct(words);
    }
    if !is_minimal(shell) || BUILTINS.contains(&words[0]) {
        return Start::Shell;
    }
    match find(words[0], path) {
        Some(program) if kernel_can_run(&program) => Start::Direct(words),
        Some(_) => Start::Exec,
        None => Start::Shell,
    }
}

/// Splits a command into words; `None` if it contains shell syntax. The result has at least one word.
fn plain_words(script: &str) -> Option<Vec<&str>> {
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-:@%+,= \t".contains(letter);
    let script = script.trim_matches([' ', '\t', '\n']);
    let words: Vec<&str> = script.split_ascii_whitespace().collect();
    let is_assignment = words.first()?.split_once('=').is_some_and(|(name, _)| !name.contains('/'));
    (script.chars().all(is_plain) && !is_assignment).then_some(words)
}

fn is_minimal(shell: &str) -> bool {
    shell.rsplit('/').next().is_some_and(|name| MINIMAL_SHELLS.contains(&name))
}

fn find(name: &str, path: Option<&OsStr>) -> Option<PathBuf> {
    let is_program = |file: &PathBuf| file.is_file() && access(file, Access::EXEC_OK).is_ok();
    if name.contains('/') {
        return Some(PathBuf::from(name)).filter(is_program);
    }
    std::env::split_paths(path?).map(|directory| directory.join(name)).find(is_program)
}

fn kernel_can_run(program: &Path) -> bool {
    let mut magic = [0; 4];
    let read = File::open(program).and_then(|mut file| file.read_exact(&mut magic));
    read.is_ok() && (magic.starts_with(b"#!") || &magic == b"\x7fELF")
}

/// Builds the `trap` commands. A shell runs a trap only after its foreground program has exited, with that
/// program's status in `$?`. The traps go on the script's first line, so that line numbers in error messages
/// stay correct and the script's own traps replace them.
fn traps(signals: Signals<'_>) -> String {
    let can_trap = |signal: &&Signal| ![Signal::KILL, Signal::STOP].contains(signal);
    let stopping = signals.stopping.iter().filter(can_trap);
    let stopping = stopping.map(|signal| format!("trap 'exit $?' {}; ", signal.as_raw()));
    let others = signals.others.iter().filter(can_trap).map(|signal| {
        let number = signal.as_raw();
        let killed = SIGNAL_BASE + number;
        format!("trap '[ $? != {killed} ] || {{ trap - {number}; kill -{number} $$; }}' {number}; ")
    });
    stopping.chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::{Start, start};
    use crate::files::write_atomic;

    #[test]
    fn only_plain_words_that_name_a_program_bypass_the_shell() {
        let directory = tempfile::tempdir().unwrap();
        for (name, content) in
            [("app", "#!/bin/sh\n"), ("echo", "#!/bin/sh\n"), ("a(1)", "#!/bin/sh\n"), ("bare", "true\n")]
        {
            write_atomic(&directory.path().join(name), content.as_bytes(), 0o700).unwrap();
        }
        let path = Some(directory.path().as_os_str());
        assert_eq!(start("/bin/sh", " app -v\ta=b\n", path), Start::Direct(vec!["app", "-v", "a=b"]));
        assert_eq!(start("/bin/sh", "/bin/sh", None), Start::Direct(vec!["/bin/sh"]));
        let unusual = directory.path().join("a(1)").display().to_string();
        assert_eq!(start("/bin/sh", &unusual, None), Start::Direct(vec![&unusual]));
        assert_eq!(start("/bin/sh", "bare x", path), Start::Exec);
        for script in ["", "echo a", "exit 3", "A=b app", "app $A", "app 'a'", "app\napp", "app >a", "~/app"]
        {
            assert_eq!(start("/bin/sh", script, path), Start::Shell, "{script}");
        }
        assert_eq!(start("/bin/sh", "app", None), Start::Shell, "the shell has a default PATH");
        assert_eq!(start("/bin/bash", "app", path), Start::Shell);
        assert_eq!(start("/missing/sh", "echo a", path), Start::Direct(vec!["echo", "a"]));
    }
}
