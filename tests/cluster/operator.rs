//! Runs `corediscover fleet` from the host, as an operator does from a workstation.

use std::process::Command;

use corediscover_host::files::write_atomic;

use crate::machines::Machine;
use crate::over_ssh::vagrant_key;
use crate::released::binary;

/// An operator who logs in as `core`, has sudo, and has no ACL token.
pub(crate) struct Operator(tempfile::TempDir);

impl Operator {
    pub(crate) fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        write_atomic(&home.path().join("key"), &vagrant_key(), 0o600).unwrap();
        Self(home)
    }

    /// Runs `fleet` on these machines. Returns the exit code, stdout and stderr.
    pub(crate) fn fleet(&self, machines: &[&Machine], words: &[&str]) -> (i32, String, String) {
        let addresses: Vec<&str> = machines.iter().map(|machine| machine.address.as_str()).collect();
        let mut command = Command::new(binary());
        command.env_clear().env("HOME", self.0.path()).current_dir(self.0.path());
        command.args(["fleet", "--accept-new", "--user", "core", "--identity", "key", "--timeout", "1m"]);
        let output = command.args(["--machines", &addresses.join(",")]).args(words).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    #[track_caller]
    pub(crate) fn run_ok(&self, machines: &[&Machine], words: &[&str]) -> String {
        let (code, stdout, stderr) = self.fleet(machines, words);
        assert_eq!(code, 0, "{words:?}: {stdout}{stderr}");
        stdout
    }
}
