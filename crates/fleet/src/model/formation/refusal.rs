//! The reasons why `fleet up` aborts before changing any machine.

use std::net::IpAddr;

use corediscover_base::names::ClusterId;

/// The reason why `fleet up` aborted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// There are fewer machines than initial servers, so bootstrap would never complete.
    #[error(
        "{machines} machines are not enough for {servers} servers: list more machines, or use fewer --servers"
    )]
    FewMachines {
        /// Number of machines.
        machines: usize,
        /// Number of servers.
        servers: u8,
    },
    /// One machine has two names in the list, such as its host name and its address.
    #[error("{0} and {1} are the same machine: list it only once")]
    Same(String, String),
    /// Two machines have the same name, machine-id or address.
    #[error("{one} and {other} have the same {what}: give each machine its own ({how})")]
    Alike {
        one: String,
        other: String,
        /// The property that is the same.
        what: &'static str,
        /// How to change it.
        how: &'static str,
    },
    /// A machine outside the list has the same host name, and the cluster can have only one of them.
    #[error(
        "{name} has the same host name ({hostname}) as the member at {address}, which is not in the list: \
         rename {name} (hostnamectl set-hostname NAME), or remove that member first"
    )]
    Namesake {
        /// The new machine.
        name: String,
        /// Its host name.
        hostname: String,
        /// The member's address.
        address: IpAddr,
    },
    /// No address is known where all other machines can reach it.
    #[error(
        "the address where the other machines can reach {0} is not known: set it with a flag such as \
         `--advertise {0}=10.0.0.1`"
    )]
    Address(String),
    /// The machine's agent unit was not written by `fleet up`.
    #[error("{0} has an agent that `fleet up` did not set up: omit that machine, or reset it")]
    Foreign(String),
    /// The listed machines belong to two different clusters, which cannot be merged.
    #[error(
        "{one} belongs to cluster {first}, {other} to cluster {second}: clusters cannot be merged. {how}"
    )]
    Clusters {
        one: String,
        /// The cluster of `one`.
        first: ClusterId,
        other: String,
        /// The cluster of `other`.
        second: ClusterId,
        /// How to resolve the conflict. If this mentions [`super::NEXT_KEY_FILE`], that file must be uploaded
        /// first.
        how: String,
    },
    /// The machine has cluster data but no agent unit.
    #[error("{name} has data from cluster {cluster}, but no agent: omit that machine, or reset it")]
    Data { name: String, cluster: ClusterId },
    /// The machine's agent has saved peers that are all outside the list, so adding it would connect two
    /// clusters.
    #[error(
        "{name} has data from a cluster with other machines ({}), none of which is in the list: add one of them, \
         omit {name}, or reset it",
        .others.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    Strangers {
        name: String,
        /// Its agent's saved peers.
        others: Vec<IpAddr>,
    },
    /// The requested setting differs from a member's.
    #[error(
        "{name} is already a member, with {flag} {has} instead of {asked}: `fleet up` does not change the settings of members. \
         {how}"
    )]
    Settled {
        name: String,
        /// The flag with the setting.
        flag: &'static str,
        /// The member's value.
        has: String,
        /// The requested value.
        asked: String,
        /// How to resolve the conflict.
        how: String,
    },
}

impl Refusal {
    /// The machine that has to be reset before it can be used, unless it is left out.
    pub fn to_reset(&self) -> Option<&str> {
        match self {
            Self::Foreign(name) | Self::Data { name, .. } | Self::Strangers { name, .. } => Some(name),
            _ => None,
        }
    }
}
