//! Information about a machine's sockets and files, collected by the host crate and evaluated by `doctor`.

use std::net::IpAddr;

/// The container engine's socket file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Socket {
    /// Its path.
    pub path: String,
    /// Its permission bits.
    pub mode: u32,
    /// The name of its group, or the group id if it has no name.
    pub group: String,
    /// Whether it is Podman's, which has a compatible API.
    pub podman: bool,
}

/// The role of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// A binary that root or the agent runs.
    Runs,
    /// A systemd unit.
    Unit,
    /// State of the agent.
    State,
    /// A private key, or a password.
    Secret,
}

/// One file or directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its path.
    pub path: String,
    /// Its purpose, or the purpose of what it holds.
    pub purpose: Purpose,
    /// Its permission bits.
    pub mode: u32,
    /// Whether it is a directory.
    pub folder: bool,
}

/// Transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl Protocol {
    /// Its name in lower case.
    pub fn word(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// A process that has a socket open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// Its process id.
    pub pid: u32,
    /// The process name that the kernel reports.
    pub name: String,
    /// Path of its executable, if it can be read.
    pub program: Option<String>,
    /// Its systemd unit, if the unit has a unit file.
    pub unit: Option<String>,
}

/// A listening socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// Its protocol.
    pub protocol: Protocol,
    /// Its address.
    pub address: IpAddr,
    /// Its port.
    pub port: u16,
    /// The process that has it open; `None` if the current user may not see that.
    pub holder: Option<Holder>,
}
