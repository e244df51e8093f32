//! The state of a machine before `fleet up` changes anything.

use std::net::IpAddr;

use corediscover_base::cluster_key::KeyId;
use corediscover_base::names::ClusterId;
use corediscover_catalog::acl::SecurityMode;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::{InForce, flag_in_unit};
use corediscover_provision::model::proxy::PROXY;
use corediscover_provision::model::wan::Wan;

use crate::model::networks::Networks;
use crate::model::release::is_unsupported;

/// First comment in units that `fleet up` has written.
pub const HEAD: &str = "Written by corediscover fleet up for this machine.";

/// A member of the cluster, as an agent sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    pub hostname: String,
    /// The address that it advertises.
    pub address: IpAddr,
}

/// The state of a machine before any change.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Its name in messages, as the user wrote it.
    pub name: String,
    pub hostname: String,
    pub machine_id: String,
    /// Its boot id. Only containers share a boot id with another machine.
    pub boot_id: String,
    /// The advertise address that the user specified.
    pub advertise: Option<IpAddr>,
    /// The address that we connected to by SSH.
    pub connected_to: Option<IpAddr>,
    /// The machine's own address on which our SSH connection arrived.
    pub reached_at: Option<IpAddr>,
    /// Its IPv4 addresses and directly connected networks.
    pub networks: Networks,
    /// Content of the agent's unit file, if there is one.
    pub unit: Option<String>,
    /// The settings file that the unit names. It takes precedence over the unit's flags.
    pub settings: Draft,
    /// The WAN settings that `fleet up` has stored.
    pub wan: Wan,
    /// Our units that are installed, except for the proxy's.
    pub units: Vec<&'static str>,
    /// Our units that are enabled.
    pub enabled: Vec<&'static str>,
    /// The enabled units that should be running but are not.
    pub down: Vec<&'static str>,
    /// The enabled units that are starting.
    pub starting: Vec<&'static str>,
    /// The starting units that have exited and are waiting for systemd to restart them.
    pub restarting: Vec<&'static str>,
    /// Version of the installed binary; `None` if it is missing or does not run.
    pub version: Option<String>,
    /// Version of the running agent, which differs from the binary's during an unfinished upgrade.
    pub agent_version: Option<String>,
    /// The live members, according to its agent.
    pub members: Vec<MemberView>,
    /// Its cluster, according to its agent or else its data directory.
    pub cluster: Option<ClusterId>,
    /// The cluster key that its agent uses, or will use; `None` if it has none.
    pub key: Option<KeyId>,
    /// Addresses of the other members that its agent has saved. On a client, this is the only cluster
    /// information on disk.
    pub remembers: Vec<IpAddr>,
    /// Whether its agent is running.
    pub runs: bool,
    /// Whether its agent rejects root's commands unless they are given an ACL token.
    pub denies: bool,
    /// The mode that its agent enforces; `None` if the agent is down.
    pub security: Option<SecurityMode>,
    /// Whether its agent or another unit of ours runs an older binary than the installed one, and so has to be restarted.
    pub stale: bool,
    /// Whether Docker is installed.
    pub docker: bool,
    /// Whether Podman is installed.
    pub podman: bool,
    /// Whether Podman is the container engine, and does not give containers the resolver's address.
    pub podman_lacks_dns: bool,
    /// Whether HAProxy is installed.
    pub haproxy: bool,
    /// The command that creates the group `docker`, if it is missing. Without it the registrator's unit cannot start.
    pub group_fix: Option<String>,
    /// Version of systemd.
    pub systemd: Option<u32>,
    /// Whether `SELinux` is active.
    pub selinux: bool,
    /// Whether systemd-resolved is running.
    pub resolved: bool,
}

impl Facts {
    pub(super) fn is_ours(&self) -> bool {
        self.unit.as_ref().is_some_and(|unit| unit.contains(HEAD))
    }

    pub(crate) fn has_proxy(&self) -> bool {
        self.enabled.contains(&PROXY)
    }

    /// The address that its agent advertises.
    pub fn advertised(&self) -> Option<IpAddr> {
        flag_in_unit(self.unit.as_deref()?, "advertise")?.parse().ok()
    }

    /// The settings that its agent runs with.
    ///
    /// # Errors
    /// Returns the offending flag and value if the unit was changed by hand and cannot be parsed.
    pub fn in_force(&self) -> Result<InForce, String> {
        Ok(InForce::of(self.unit.as_deref().unwrap_or_default())?.under(&self.settings))
    }

    /// Whether it is a member whose binary or running agent is from a release that is not supported.
    pub(crate) fn has_unsupported_release(&self) -> bool {
        self.is_ours()
            && self.version.iter().chain(&self.agent_version).any(|version| is_unsupported(version))
    }

    pub(super) fn is_server(&self) -> bool {
        self.unit.as_ref().is_some_and(|unit| unit.contains("-bootstrap-expect"))
    }
}
