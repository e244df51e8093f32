//! A machine in a container, with its own systemd and Docker. It is removed on drop.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::docker::{Cleanup, docker, engine};
use crate::process::corediscover;
use crate::table::say;

/// The image that `make node-image` builds.
const IMAGE: &str = "corediscover-node";
/// Timeout of a command on a machine.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(2);
/// Docker options for running systemd, Docker and `wireguard-go` inside a container, as in tests/cluster.
const OPTIONS: &[&str] = &[
    "--cap-add=ALL",
    "--cap-drop=SYS_RESOURCE",
    "--cap-drop=SYS_TIME",
    "--cap-drop=SYS_MODULE",
    "--cap-drop=SYS_RAWIO",
    "--security-opt=seccomp=unconfined",
    "--security-opt=systempaths=unconfined",
    "--cgroupns=private",
    "--tmpfs=/run",
    "--tmpfs=/run/lock",
    "--device=/dev/net/tun",
    // With a FUSE storage driver, programs and the journal would cost much CPU time. See tests/cluster/node/init.
    "--volume=/opt",
    "--volume=/tools",
    "--volume=/var/log",
    "--volume=corediscover-node-usr:/.usr/shared:ro",
    "--volume=/.usr/own",
];
/// The format with which `docker inspect` prints the address of a container that is in one network.
pub(crate) const ADDRESS: &str = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
const GATEWAY: &str = "{{(index .IPAM.Config 0).Gateway}}";

/// Whether machines can be booted. If not, it prints the reason.
pub(crate) fn has_image() -> bool {
    let found = docker(&["image", "inspect", "--format", "{{.Id}}", IMAGE]);
    if let Err(error) = &found {
        say(&format!("not measured: {error:#}; it needs Docker and the image {IMAGE} (make node-image)"));
    }
    found.is_ok()
}

/// The internal Docker network that connects the machines. It is removed on drop.
pub(crate) struct Network {
    name: String,
    _cleanup: Cleanup,
}

impl Network {
    pub(crate) fn create() -> Result<Self> {
        let name = format!("cd-bench-{}-machines", std::process::id());
        let cleanup = Cleanup(&["network", "rm"], name.clone());
        docker(&["network", "create", "--internal", &name])?;
        Ok(Self { name, _cleanup: cleanup })
    }
}

pub(crate) struct Machine {
    pub(crate) address: String,
    /// This computer's address in the machine's network.
    pub(crate) gateway: String,
    container: String,
    _cleanup: Cleanup,
}

impl Machine {
    /// Boots a machine that has the binary under test. The directory `tools` becomes `/tools`, both on the
    /// machine and in its image `tools`.
    pub(crate) async fn boot(network: &Network, name: &str, tools: &Path) -> Result<Self> {
        let network = &network.name;
        let container = format!("{network}-{name}");
        let cleanup = Cleanup(&["rm", "--force", "--volumes"], container.clone());
        let create = ["create", "--name", &container, "--hostname", name, "--network", network];
        docker(&[&create, OPTIONS, &[IMAGE]].concat())?;
        for (from, to) in [(corediscover()?, "/opt/corediscover"), (tools.join("."), "/tools")] {
            docker(&["cp", "--follow-link", &from.to_string_lossy(), &format!("{container}:{to}")])?;
        }
        docker(&["start", &container])?;
        let address = docker(&["inspect", "--format", ADDRESS, &container])?;
        let gateway = docker(&["network", "inspect", "--format", GATEWAY, network])?;
        let machine = Self { address, gateway, container, _cleanup: cleanup };
        machine.run("until systemctl --quiet is-active docker; do sleep 0.2; done").await?;
        machine.run("ln -s /opt/corediscover /usr/local/bin").await?;
        machine.run("tar -c -C / tools | docker import - tools").await?;
        Ok(machine)
    }

    /// Runs a shell script, which must succeed, and returns its output without the trailing newline.
    pub(crate) async fn run(&self, script: &str) -> Result<String> {
        self.run_with(script, &[], TIMEOUT).await
    }

    /// Like [`Self::run`], with arguments for the script and a timeout.
    pub(crate) async fn run_with(
        &self,
        script: &str,
        arguments: &[&str],
        timeout: Duration,
    ) -> Result<String> {
        let what = format!("`{}` on {}", script.lines().next().unwrap_or_default(), self.container);
        let mut command = tokio::process::Command::from(engine(&["exec", &self.container]));
        command.args(["sh", "-euc", script, "sh"]).args(arguments).kill_on_drop(true);
        let output = tokio::time::timeout(timeout, command.output())
            .await
            .with_context(|| format!("{what} timed out after {timeout:?}"))?
            .context("cannot run docker")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        ensure!(
            output.status.success(),
            "{what} failed: {printed}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(printed.trim_end().to_owned())
    }

    /// Stops the machine as a power failure would.
    pub(crate) fn kill(&self) -> Result<()> {
        docker(&["kill", &self.container]).map(drop)
    }

    /// The end of the units' logs, for error messages.
    pub(crate) async fn journal(&self) -> String {
        let journal = self.run("journalctl --lines=20 --unit='corediscover-*' --unit=by-hand").await;
        journal.unwrap_or_else(|error| format!("{error:#}"))
    }
}
