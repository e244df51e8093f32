//! A test cluster whose machines can run the binary of any release.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::requests::{CHANGING, EVERYWHERE};
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{binary, eventually, loopback};

/// A shell script that runs another binary (`$0`) instead of the default test binary (`$1`).
const START_OTHER: &str = r#"shift; exec "$0" "$@""#;

/// Number of servers in every test cluster.
pub(crate) const SERVERS: usize = 3;
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Which release a machine runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    /// Release 0.4, which the new release refuses.
    Older,
    /// Release 0.5.
    Old,
    New,
}

impl Release {
    /// The path of this release's binary.
    pub(crate) fn program(self) -> PathBuf {
        let named = |variable: &str| {
            let path = PathBuf::from(std::env::var_os(variable)?);
            assert!(
                path.is_absolute() && path.exists(),
                "{variable}={} is not the absolute path of an existing binary",
                path.display()
            );
            Some(path)
        };
        match self {
            Self::Older => {
                named("COREDISCOVER_OLDER").expect("set COREDISCOVER_OLDER to the binary of release 0.4")
            }
            Self::Old => {
                named("COREDISCOVER_OLD").expect("set COREDISCOVER_OLD to the binary of release 0.5")
            }
            Self::New => named("COREDISCOVER_PROGRAM").unwrap_or_else(binary),
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Older => "unsupported release",
            Self::Old => "old release",
            Self::New => "new release",
        })
    }
}

/// Machines of one cluster; the first three are its servers.
pub(crate) struct Cluster {
    pub(crate) machines: Vec<Machine>,
    releases: Vec<Release>,
    /// A directory with one symlink per machine, which points to the binary that the machine runs.
    links: tempfile::TempDir,
}

impl Cluster {
    /// Starts three servers and `clients` clients with `release` and `flags`, and waits until the cluster is healthy.
    pub(crate) fn formed(clients: usize, release: Release, flags: &[&str]) -> Self {
        let links = tempfile::tempdir().unwrap();
        let addresses: Vec<_> = (0..SERVERS + clients).map(|_| loopback()).collect();
        let join = addresses[0].to_string();
        let mut machines = Vec::new();
        for (number, address) in addresses.into_iter().enumerate() {
            let server: &[&str] = if number < SERVERS { &["-server", "-bootstrap-expect", "3"] } else { &[] };
            let link = links.path().join(number.to_string());
            let flags = [&["-retry-join", join.as_str()][..], server, flags].concat();
            machines.push(Machine::agent_at(&format!("m{}", number + 1), address, launcher(&link), &flags));
        }
        let releases = vec![release; machines.len()];
        let mut cluster = Self { machines, releases, links };
        for number in 0..cluster.machines.len() {
            cluster.start(number, release);
        }
        cluster.wait_until_healthy("cluster bootstrap");
        cluster
    }

    /// Starts a machine with the binary of `release`.
    pub(crate) fn start(&mut self, number: usize, release: Release) {
        relink(&self.links.path().join(number.to_string()), &release.program());
        self.releases[number] = release;
        self.machines[number].start();
    }

    /// The release that a machine runs.
    pub(crate) fn release(&self, number: usize) -> Release {
        self.releases[number]
    }

    /// Waits until all machines report the same leader and see each other as alive, in gossip and in the
    /// catalog.
    #[track_caller]
    pub(crate) fn wait_until_healthy(&self, step: &str) {
        let end = Instant::now() + TIMEOUT;
        while let Some(trouble) = self.trouble() {
            assert!(Instant::now() < end, "{step}: the cluster is not healthy within {TIMEOUT:?}: {trouble}");
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    /// The reason why the cluster is unhealthy, or `None` if it is healthy.
    fn trouble(&self) -> Option<String> {
        let all = self.machines.len();
        let mut leaders = Vec::new();
        for (machine, release) in self.machines.iter().zip(&self.releases) {
            let name = format!("{} ({release})", machine.name);
            let Some(leader) = machine.leader() else { return Some(format!("{name} has no leader")) };
            leaders.push(leader);
            let count = |path: &str, wanted: fn(&Value) -> bool| {
                let rows = machine.get(path).unwrap_or_default();
                rows.as_array().map_or(0, |rows| rows.iter().filter(|row| wanted(row)).count())
            };
            let alive = count("/v1/agent/members", |member| member["Status"] == 1);
            let passing = count("/v1/health/state/passing?stale", |check| check["CheckID"] == "serfHealth");
            if (alive, passing) != (all, all) {
                return Some(format!(
                    "{name} sees {alive} of {all} members alive and {passing} nodes passing"
                ));
            }
        }
        leaders.dedup();
        (leaders.len() > 1).then(|| format!("the machines report different leaders: {}", leaders.join(", ")))
    }

    /// Waits until every machine sees all service instances in the catalog and has its own service registered
    /// locally.
    #[track_caller]
    pub(crate) fn wait_for_services(&self, step: &str) {
        for machine in &self.machines {
            let what =
                format!("{step}: {} finds {EVERYWHERE} on every machine, and {CHANGING}", machine.name);
            eventually(TIMEOUT, &what, || {
                let instances = |name: &str| {
                    let rows = machine.get(&format!("/v1/health/service/{name}?passing"))?;
                    rows.as_array().map(Vec::len)
                };
                let own = machine.get("/v1/agent/services")?;
                let found = (instances(EVERYWHERE)?, instances(CHANGING)?) == (self.machines.len(), 1);
                (found && own[EVERYWHERE]["Port"] == 80).then_some(())
            });
        }
    }

    /// The index of the leader.
    pub(crate) fn leader(&self) -> usize {
        eventually(TIMEOUT, "one of the machines is reported as leader", || {
            let address = self.machines.iter().find_map(Machine::leader)?;
            self.machines.iter().position(|machine| address == machine.socket(8300).to_string())
        })
    }
}

/// The command prefix that makes a machine run `program`.
pub(crate) fn launcher(program: &Path) -> Vec<String> {
    ["sh", "-c", START_OTHER, program.to_str().unwrap()].map(str::to_owned).to_vec()
}

/// Points a symlink at another binary.
fn relink(link: &Path, program: &Path) {
    drop(std::fs::remove_file(link));
    std::os::unix::fs::symlink(program, link).unwrap();
}
