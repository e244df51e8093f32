//! Sends a DNS query from inside a running container, by entering only its network namespace.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::bail;

use super::network::Namespace;
use super::state::{Lookup, query};
use super::system;
use crate::model::{LINK_ADDRESS, STANDARD_PORT};

/// Result of a query inside a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerQuery {
    /// The first server in the container's `resolv.conf`.
    pub server: IpAddr,
    /// That server's answer.
    pub answer: Lookup,
    /// The answer from systemd-resolved itself, if the first server is Docker's embedded one and did not
    /// resolve the name.
    pub behind: Option<Lookup>,
}

/// Queries the first server in the `resolv.conf` of the container that runs process `pid`. In user-defined
/// networks, that is Docker's embedded DNS server on the container's loopback, which forwards to
/// systemd-resolved from the container's namespace.
///
/// # Errors
/// If this process is not root, or the container has stopped.
pub fn ask_inside(pid: u32, name: &str) -> anyhow::Result<ContainerQuery> {
    let process = PathBuf::from(format!("/proc/{pid}"));
    let path = process.join("root/etc/resolv.conf");
    let text = String::from_utf8_lossy(&system::read_configuration(&path)?).into_owned();
    let Some(server) = first_server(&text) else {
        bail!("{} is missing or lists no nameserver", path.display())
    };
    let name = name.to_owned();
    let network = Namespace::open(&process.join("ns/net"))?;
    network.within(move || {
        let answer = query((server, STANDARD_PORT).into(), &name);
        let behind = (server.is_loopback() && answer != Lookup::Found)
            .then(|| query((LINK_ADDRESS, STANDARD_PORT).into(), &name));
        Ok(ContainerQuery { server, answer, behind })
    })
}

pub(super) fn first_server(text: &str) -> Option<IpAddr> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        if words.next() == Some("nameserver") { words.next()?.parse().ok() } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::first_server;

    #[test]
    fn first_server_returns_the_first_nameserver() {
        let text = "# made by Docker\nsearch x\nnameserver 169.254.53.1\nnameserver 8.8.8.8\n";
        assert_eq!(first_server(text).unwrap().to_string(), "169.254.53.1");
        assert_eq!(first_server("search x\n"), None);
    }
}
