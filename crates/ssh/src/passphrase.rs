//! Prompts for passphrases on the terminal. They are never taken from the command line or the environment.

use std::fs::OpenOptions;
use std::io::{BufRead as _, BufReader, Write as _};

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex};

use super::modes::ModesGuard;

/// The terminal of this process, even if standard input is redirected.
const TERMINAL: &str = "/dev/tty";
/// Disables a special character (termios(3), `_POSIX_VDISABLE`).
const NO_CHARACTER: u8 = 0;

/// Prompts for the passphrase of `what` without echoing the input.
pub fn prompt(what: &str) -> anyhow::Result<String> {
    let terminal = OpenOptions::new()
        .read(true)
        .write(true)
        .open(TERMINAL)
        .with_context(|| format!("{what} is encrypted, and there is no terminal to ask for its passphrase"))
        .hint(format!("add the key to an SSH agent: `ssh-add {what}`"))?;
    let silenced = ModesGuard::new(&terminal, OptionalActions::Flush, |modes| {
        modes.local_modes.remove(LocalModes::ECHO);
        modes.local_modes.insert(LocalModes::ECHONL);
        // Disable Ctrl-Z, because suspending this program would leave the shell with echo turned off.
        modes.special_codes[SpecialCodeIndex::VSUSP] = NO_CHARACTER;
    })?;
    let mut line = String::new();
    let mut prompt = || -> std::io::Result<usize> {
        (&terminal).write_all(format!("Passphrase of {what}: ").as_bytes())?;
        BufReader::new(&terminal).read_line(&mut line)
    };
    let count = prompt().context("cannot read the passphrase")?;
    drop(silenced);
    if count == 0 {
        return Err(fault(
            format!("no passphrase was typed for {what}"),
            format!("enter it, or add the key to an SSH agent: `ssh-add {what}`"),
        ));
    }
    Ok(line.trim_end_matches(['\n', '\r']).to_owned())
}
