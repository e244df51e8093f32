//! Information about a machine's sockets and files, collected by the host crate and evaluated by `doctor`.

use std::net::IpAddr;

/// The container engine's socket file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Socket {
    pub path: String,
    /// Its permission bits.
    pub mode: u32,
    /// The name of its group, or the group id if it has no name.
    pub group: String,
    /// Whether the socket belongs to Podman, whose API is compatible with Docker's.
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
    pub path: String,
    /// The purpose of the file or, for a directory, of the files in it.
    pub purpose: Purpose,
    /// Its permission bits.
    pub mode: u32,
    /// Whether it is a directory.
    pub folder: bool,
}

/// Transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Tcp,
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
    pub protocol: Protocol,
    pub address: IpAddr,
    pub port: u16,
    /// The process that has the socket open; `None` if the current user lacks permission to find out.
    pub holder: Option<Holder>,
}
