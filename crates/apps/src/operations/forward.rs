//! `app forward`: makes a port of a replica available on the workstation.

use std::io::ErrorKind;
use std::str::FromStr;
use std::sync::Arc;

use corediscover_host::console::Console;
use corediscover_host::hint::{advise, fault};
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::model::progress::progress;
use corediscover_tunnel::{Link, LocalPort, Users, forward};

use super::Access;
use super::connection::not_connected;
use super::remote::Remote;
use super::ssh::connect;

/// The suggested local port is this much higher than one that cannot be used.
const SUGGESTED_OFFSET: u16 = 10_000;

/// `PORT`, or `LOCAL:REMOTE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// 0 selects a free port.
    local: u16,
    remote: u16,
}

impl FromStr for Ports {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (local, remote) = text.split_once(':').unwrap_or((text, text));
        match (local.parse(), remote.parse()) {
            (Ok(local), Ok(remote @ 1..)) => Ok(Self { local, remote }),
            _ => Err("write a TCP port from 1 to 65535, or LOCAL:REMOTE as in 15432:5432"),
        }
    }
}

pub struct Forwarding<'a> {
    pub access: &'a Access,
    pub application: &'a str,
    pub service: &'a str,
    /// Without a number, a healthy replica is preferred.
    pub index: Option<u32>,
    pub ports: Ports,
    pub users: Users,
}

impl Forwarding<'_> {
    /// Runs until a signal ends the process. Nothing needs to be cleaned up, because the relay ends with its connection.
    pub fn run(&self, console: &mut dyn Console) -> anyhow::Result<u8> {
        let port = self.bind()?;
        let address = port.address;
        let connect = |console: &mut dyn Console| {
            let Replica { link, label } = self.connect(console)?;
            console.data(&format!("Forwarding {address} to port {} of {label}\n", self.ports.remote))?;
            Ok(link)
        };
        let link = connect(console)?;
        console.note("note: press Ctrl-C to stop");
        Err(forward::run(port, link, &connect, console))
    }

    fn bind(&self) -> anyhow::Result<LocalPort> {
        let Ports { local, remote } = self.ports;
        LocalPort::bind(local, self.users).map_err(|error| {
            let reason = match error.kind() {
                ErrorKind::AddrInUse => "another program uses it".to_owned(),
                ErrorKind::PermissionDenied => "only root may use it".to_owned(),
                _ => error.to_string(),
            };
            let other = local.checked_add(SUGGESTED_OFFSET).unwrap_or_else(|| local - SUGGESTED_OFFSET);
            advise(
                anyhow::anyhow!("cannot listen on port {local} of this computer: {reason}"),
                format!("choose another local port with {other}:{remote}, or any free one with 0:{remote}"),
            )
        })
    }

    /// Finds a running replica, and starts a relay on its machine.
    fn connect(&self, console: &mut dyn Console) -> anyhow::Result<Replica> {
        let &Self { application, service, index, .. } = self;
        let session = connect(self.access, console)?;
        let snapshot = Remote::new(&session)?.existing(application, &[service.to_owned()])?;
        let overview = &snapshot.overview;
        let replicas = snapshot.replicas(application).filter(|(name, _)| name.service == service);
        let numbered = replicas.filter_map(|(name, _)| Some((name, name.replica()?.1)));
        let copies = numbered.filter(|(_, number)| index.is_none_or(|index| index == *number)).flat_map(
            |(name, number)| {
                let copies = overview.units[&name.unit()].current();
                let running =
                    copies.filter(|(node, copy)| copy.state.is_running() && is_online(overview, node));
                running.map(move |(node, _)| (name, number, node))
            },
        );
        let (name, number, node) = copies
            .min_by_key(|(name, _, node)| progress(overview, &name.unit(), Some(node), true))
            .ok_or_else(|| {
                let which = index.map_or_default(|index| format!(" with the number {index}"));
                fault(
                    format!("{service} has no running replica{which}"),
                    "`corediscover app ps` shows the reason",
                )
            })?;
        let machine = Arc::new(session.into_machine(overview, node).ok_or_else(|| not_connected(node))?);
        let words = ["operator", "relay-port", &name.container(), &self.ports.remote.to_string()];
        let pipe = machine.start_piped(&words).map_err(|error| error.context(node.clone()))?;
        Ok(Replica { link: Link::new(pipe.socket, node)?, label: format!("{service}-{number} on {node}") })
    }
}

struct Replica {
    link: Link,
    label: String,
}

#[cfg(test)]
mod tests {
    use super::Ports;

    #[test]
    fn ports_are_one_number_or_a_pair() {
        assert_eq!("5432".parse(), Ok(Ports { local: 5432, remote: 5432 }));
        assert_eq!("0:80".parse(), Ok(Ports { local: 0, remote: 80 }));
        for text in ["", "0", "80:0", "65536", ":80", "80:", "0.0.0.0:80:80", "53/udp"] {
            assert!(text.parse::<Ports>().is_err(), "{text}");
        }
    }
}
