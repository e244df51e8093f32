//! Helpers for running the static binary under test.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Returns the path of the static binary under test, which make selects.
pub(crate) fn binary() -> PathBuf {
    std::env::var_os("COREDISCOVER_PROGRAM").expect("run this test with `make test-all`").into()
}

/// Returns the path of the last release's binary.
pub(crate) fn old_binary() -> PathBuf {
    std::env::var_os("COREDISCOVER_OLD").expect("run this test with `make test-all`").into()
}

/// Returns the path of the binary of release 0.4, whose units a cluster may still run.
pub(crate) fn older_binary() -> PathBuf {
    std::env::var_os("COREDISCOVER_OLDER").expect("run this test with `make test-all`").into()
}

/// Returns the path of the Debian package of [`binary`].
pub(crate) fn package() -> PathBuf {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/test-package");
    let mut files = directory.read_dir().expect("`make test-all` builds the package");
    files.next().unwrap().unwrap().path()
}

/// Returns the path of the release binary for an architecture, such as `aarch64`.
pub(crate) fn binary_for(architecture: &str) -> PathBuf {
    let file = format!("target/{architecture}-unknown-linux-gnu/release/corediscover");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(&file);
    assert!(path.exists(), "{file} is missing: `make release ARCH={architecture}` builds it");
    path
}

/// A `serve-provision` process that listens on an address of the host. It is killed on drop.
pub(crate) struct ProvisionServer {
    process: Child,
    url: String,
}

impl ProvisionServer {
    /// Starts serving the binary and the user-data generated from `settings`.
    #[track_caller]
    pub(crate) fn start(address: &str, settings: &[&str]) -> Self {
        let mut process = Command::new(binary())
            .args(["serve-provision", "--listen", &format!("{address}:0")])
            .args(settings)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut url = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut url).unwrap();
        let url = url.trim_end().to_owned();
        assert!(url.starts_with("http://"), "{url}");
        Self { process, url }
    }

    /// Returns the server's URL, with a trailing slash.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Fetches `path` and returns the response body.
    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> String {
        let url = format!("{}{path}", self.url);
        let output = Command::new("curl").args(["-fsS", &url]).output().expect("curl is installed");
        assert!(output.status.success(), "{url}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for ProvisionServer {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Runs the binary, asserts that it succeeds, and returns its stdout.
#[track_caller]
pub(crate) fn corediscover(arguments: &[&str]) -> String {
    let output = Command::new(binary()).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
