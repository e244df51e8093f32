//! Installs and starts the software that a Debian or Ubuntu machine lacks.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_resolver::model::KEEP_SERVERS;

use super::Machine;
use crate::model::software::{self, Missing, Software, System};

const INSTALL: &str = include_str!("scripts/install-packages.sh");
const SAVE_RESOLVER: &str = include_str!("scripts/save-resolver.sh");
const START_RESOLVER: &str = include_str!("scripts/start-resolver.sh");
/// The exit status of [`INSTALL`] while another process has one of apt's locks.
const EXIT_LOCKED: i32 = 75;
/// The timeout of an installation, without the time that it waits for a lock.
const INSTALL_TIMEOUT: Duration = Duration::from_mins(30);

pub(crate) enum Installation {
    Done,
    /// apt's message, which names the process that has the lock.
    Locked(String),
}

impl Machine {
    pub(crate) fn system(&self) -> anyhow::Result<System> {
        let output = self.connection.look(&self.words_as_root(&["sh", "-c", software::SCRIPT]))?;
        Ok(System::read(&output.expect_success("reading the machine's software")?))
    }

    /// Provides the missing software. It waits up to `lock_timeout` for apt's locks.
    pub(crate) fn provide(
        &self,
        system: &System,
        missing: &Missing,
        lock_timeout: Duration,
    ) -> anyhow::Result<Installation> {
        let replaces_resolver = missing.all.contains(&Software::Resolver);
        let test_name = replaces_resolver.then(|| self.save_resolver()).transpose()?;
        let installation = self.install(&system.packages(missing), lock_timeout);
        if let Ok(Installation::Locked(_)) = installation {
            return installation;
        }
        // Even an installation that has failed may have replaced /etc/resolv.conf.
        let resolver = test_name.map(|name| self.start_resolver(name.trim()));
        installation?;
        resolver.transpose()?;
        if missing.all.contains(&Software::Docker) {
            self.systemctl(&["enable", "--now", "--quiet"], &["docker.service"])
                .context("Docker does not start")
                .hint("`journalctl -u docker` on that machine shows the cause")?;
        }
        Ok(Installation::Done)
    }

    fn install(&self, packages: &[&str], lock_timeout: Duration) -> anyhow::Result<Installation> {
        if packages.is_empty() {
            return Ok(Installation::Done);
        }
        let seconds = lock_timeout.as_secs().to_string();
        let words = self.words_as_root(&[&["sh", "-c", INSTALL, "sh", &seconds], packages].concat());
        let output = self.connection.run_within(&words, &[], Some(lock_timeout + INSTALL_TIMEOUT))?;
        match output.code {
            0 => Ok(Installation::Done),
            EXIT_LOCKED => Ok(Installation::Locked(output.errors().trim().to_owned())),
            _ => Err(apt_failure(packages, output.errors().trim())),
        }
    }

    fn start_resolver(&self, test_name: &str) -> anyhow::Result<()> {
        self.run_as_root(&["sh", "-c", START_RESOLVER, "sh", test_name], &[])?
            .expect_success("starting systemd-resolved")
            .map(drop)
            .context("the machine keeps its previous /etc/resolv.conf")
            .hint(
                "if another program has port 53, stop it. Otherwise, list working servers as `DNS=` in \
                 /etc/systemd/resolved.conf. Then run the command again",
            )
    }

    /// Gives the machine's DNS servers to systemd-resolved. Returns a name that resolves now, or an empty string.
    fn save_resolver(&self) -> anyhow::Result<String> {
        self.run_as_root(&["sh", "-c", KEEP_SERVERS], &[])?.expect_success("saving the DNS servers")?;
        self.run_as_root(&["sh", "-c", SAVE_RESOLVER], &[])?.expect_success("saving /etc/resolv.conf")
    }
}

fn apt_failure(packages: &[&str], log: &str) -> anyhow::Error {
    let packages = packages.join(" ");
    let advice = if log.contains("remove is disabled") {
        format!(
            "they conflict with installed packages, which corediscover never removes. `apt-get install {packages}` on \
             that machine lists those, and asks before it replaces them"
        )
    } else {
        "check the machine's package sources, its access to them and its free space, then run the command again"
            .to_owned()
    };
    fault(format!("apt-get cannot install {packages}:\n{log}"), advice)
}
