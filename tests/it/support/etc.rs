//! A private `/etc` and host name for a process, with an `nsswitch.conf` that names NSS modules.

use std::fs;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

/// The host name that the process sees.
pub(crate) const HOST_NAME: &str = "this-machine";
/// `compat` and `hesiod` come with glibc, so `getaddrinfo` would load them on every machine.
const NSSWITCH: &str = "passwd: compat\ngroup: compat\nhosts: compat hesiod myhostname resolve files dns\n";
const ENTER: &str = r#"hostname "$1" && mount -t tmpfs none /run && mkdir /run/systemd &&
    ln -s /etc/resolve /run/systemd/resolve && mount --bind "$0" /etc && shift && exec "$@""#;

/// A private `/etc`, initially without `hosts` and `resolv.conf`. Its subdirectory `resolve` also appears as
/// `/run/systemd/resolve`.
pub(crate) struct Etc(tempfile::TempDir);

impl Etc {
    pub(crate) fn new() -> Self {
        super::assert_system_test("a mount namespace");
        let etc = Self(tempfile::tempdir().unwrap());
        fs::create_dir(etc.0.path().join("resolve")).unwrap();
        etc.write("nsswitch.conf", NSSWITCH);
        etc
    }

    pub(crate) fn write(&self, name: &str, content: &str) {
        write_atomic(&self.0.path().join(name), content.as_bytes(), MODE_PUBLIC).unwrap();
    }

    /// A command prefix that runs a command with this `/etc`.
    pub(crate) fn launcher(&self) -> Vec<String> {
        let path = self.0.path().to_str().unwrap();
        ["unshare", "--mount", "--uts", "sh", "-c", ENTER, path, HOST_NAME].map(str::to_owned).to_vec()
    }

    /// The binary under test with this `/etc`.
    pub(crate) fn command(&self) -> std::process::Command {
        let launcher = self.launcher();
        let mut command = super::bare_command(&launcher[0]);
        command.args(&launcher[1..]).arg(super::binary());
        command
    }
}

/// Fails if the process has loaded an NSS module, which crashes a static binary on other distributions.
#[track_caller]
pub(crate) fn assert_no_nss_module(process: u32) {
    let maps = fs::read_to_string(format!("/proc/{process}/maps")).unwrap();
    assert!(!maps.contains("libnss_"), "{maps}");
}
