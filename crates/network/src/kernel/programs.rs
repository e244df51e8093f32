//! The programs that configure the kernel.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_host::hint::fault;
use corediscover_host::program::CannotStart;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) const DOCKERD: Program = Program { names: &["dockerd"], package: "docker.io" };
pub(super) const IP: Program = Program { names: &["ip"], package: "iproute2" };
pub(super) const IPTABLES_SAVE: Program = Program { names: &["iptables-save"], package: "iptables" };
pub(super) const IPTABLES_RESTORE: Program = Program { names: &["iptables-restore"], package: "iptables" };
pub(super) const SYSTEMD_RUN: Program = Program { names: &["systemd-run"], package: "systemd" };
/// Older Debian packages install the binary as `wireguard`.
pub(super) const WIREGUARD_GO: Program =
    Program { names: &["wireguard-go", "wireguard"], package: "wireguard-go" };

pub(crate) struct Program {
    names: &'static [&'static str],
    package: &'static str,
}

impl Program {
    pub(crate) fn find(&self) -> Option<PathBuf> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        // After `su`, root's PATH lacks these directories.
        let directories = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
        directories
            .flat_map(|directory| self.names.iter().map(move |name| directory.join(name)))
            .find(|file| file.is_absolute() && file.is_file())
    }

    /// Runs the program with `input` on its standard input, and returns its standard output.
    pub(super) async fn run(&self, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        let name = self.names[0];
        let path = self.find().ok_or_else(|| {
            fault(
                format!("the container network needs the program {name}"),
                format!("install the package {}", self.package),
            )
        })?;
        let mut command = Command::new(path);
        command.args(arguments).env("LC_ALL", "C").env_remove("NOTIFY_SOCKET").kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().with_context(|| CannotStart(name.to_owned()))?;
        let mut stdin = child.stdin.take().expect("standard input is a pipe");
        let write = async move { stdin.write_all(input.as_bytes()).await };
        let (written, output) =
            tokio::time::timeout(TIMEOUT, async { tokio::join!(write, child.wait_with_output()) })
                .await
                .with_context(|| format!("{name} took longer than {TIMEOUT:?}"))?;
        let output = output.with_context(|| format!("cannot read the output of {name}"))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "{name} failed: {}",
            errors.lines().take(4).collect::<Vec<_>>().join("; ")
        );
        written.with_context(|| format!("cannot write to {name}"))?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
