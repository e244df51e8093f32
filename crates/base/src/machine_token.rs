//! The tokens that each agent of a secured cluster creates for its own machine.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The user of a machine token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MachineToken {
    /// The machine's administrator, who has a management token.
    Root,
    /// `corediscover registrator`
    Registrator,
    /// `corediscover proxy`
    Proxy,
    /// `corediscover template`
    Template,
    /// `corediscover reboot`
    Reboot,
}

impl MachineToken {
    /// All tokens of a machine.
    pub const ALL: [Self; 5] = [Self::Root, Self::Registrator, Self::Proxy, Self::Template, Self::Reboot];
    /// The tokens that are passed to units.
    pub const UNITS: [Self; 4] = [Self::Registrator, Self::Proxy, Self::Template, Self::Reboot];
    /// The subdirectory of the data directory in which the agent writes the secrets.
    pub const DIRECTORY: &'static str = "tokens";
    /// The directory from which units read their secrets.
    pub const RUN_DIRECTORY: &'static str = "/run/corediscover-tokens";
    /// The beginning of every machine token's description, by which the web UI recognises it.
    pub const DESCRIPTION_PREFIX: &'static str = "corediscover machine token: ";

    /// The file name in both directories.
    pub fn name(self) -> &'static str {
        match self {
            Self::Root => "root",
            Self::Registrator => "registrator",
            Self::Proxy => "proxy",
            Self::Template => "template",
            Self::Reboot => "reboot",
        }
    }

    /// The file in which the agent writes the secret.
    pub fn path(self, data_dir: &Path) -> PathBuf {
        data_dir.join(Self::DIRECTORY).join(self.name())
    }

    /// The file from which a unit reads the secret. Root's token is never copied there.
    pub fn run_path(self) -> PathBuf {
        Path::new(Self::RUN_DIRECTORY).join(self.name())
    }

    /// The name of the role, and of its policy, that this token has on all machines; `None` for root.
    pub fn role(self) -> Option<String> {
        (self != Self::Root).then(|| format!("corediscover-{self}"))
    }

    /// The initial rules of the role's policy. Rules for the machine's own node are attached to the token.
    pub fn rules(self) -> String {
        const NODES: (&str, &str, &str) = ("node", "", "read");
        const SERVICES: (&str, &str, &str) = ("service", "", "read");
        let rules: &[(&str, &str, &str)] = match self {
            Self::Root | Self::Reboot => &[],
            // Containers choose their service names.
            Self::Registrator => &[NODES, ("service", "", "write")],
            Self::Proxy => &[NODES, SERVICES, ("key", "service/haproxy/", "list")],
            Self::Template => &[NODES, SERVICES, ("key", "", "list")],
        };
        rules
            .iter()
            .map(|(kind, prefix, access)| format!("{kind}_prefix \"{prefix}\" {{ policy = \"{access}\" }}"))
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// Whether the unit reads its node's name or address from `/v1/agent/self`.
    pub fn reads_own_agent(self) -> bool {
        matches!(self, Self::Registrator | Self::Template | Self::Reboot)
    }
}

impl fmt::Display for MachineToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
