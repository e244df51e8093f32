//! The operations that tests need from a machine, whether it is a container or a virtual machine.

use std::process::Output;

use corediscover_host::files::write_atomic;

use crate::machines::{Machine, TIMEOUT};
use crate::wait::eventually;

/// A running machine on which a test runs commands as root.
pub(crate) trait Host: Sync {
    /// The host name, which is also the node name.
    fn name(&self) -> &str;

    /// The address that the machine's agent advertises.
    fn address(&self) -> &str;

    /// Runs a shell script without checking its exit status.
    fn try_shell(&self, script: &str) -> Output;

    /// Writes an executable file. `path` is absolute, and its directory exists.
    fn write(&self, path: &str, content: &[u8]);

    /// Reboots the machine, and waits until systemd has started all units without a failure.
    fn reboot(&self);

    /// Runs a shell script, asserts that it succeeds, and returns its stdout.
    #[track_caller]
    fn shell(&self, script: &str) -> String {
        let output = self.try_shell(script);
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}: {script}: {stderr}{stdout}", self.name());
        stdout.trim_end().to_owned()
    }

    /// Runs a shell script repeatedly until it succeeds and `wanted` accepts its stdout, which is returned.
    #[track_caller]
    fn shell_until(&self, script: &str, wanted: &dyn Fn(&str) -> bool) -> String {
        eventually(TIMEOUT, &format!("{}: {script}", self.name()), || {
            let output = self.try_shell(script);
            let stdout = String::from_utf8_lossy(&output.stdout).trim_end().to_owned();
            (output.status.success() && wanted(&stdout)).then_some(stdout)
        })
    }
}

impl Host for Machine {
    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn try_shell(&self, script: &str) -> Output {
        self.try_run(&["sh", "-c", script])
    }

    fn write(&self, path: &str, content: &[u8]) {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join(path.trim_start_matches('/'));
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        write_atomic(&file, content, 0o755).unwrap();
        self.copy_in(root.path());
    }

    fn reboot(&self) {
        self.shut_down();
        self.power_on();
        self.until_running();
    }
}
