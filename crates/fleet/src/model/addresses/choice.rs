//! The flag `--advertise` of `fleet up`.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use crate::model::formation::Facts;

/// An operator's choice of the addresses that machines advertise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddressChoice {
    /// Each machine uses its address in this network.
    Network(IpNet),
    Machine {
        name: String,
        address: IpAddr,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidChoice {
    #[error("write a network such as 10.0.0.0/24, or a machine and its address, such as host-1=10.0.0.1")]
    Syntax,
    #[error("--advertise names {0}, which is not one of the machines")]
    UnknownMachine(String),
    #[error("{name} has no address in a network of --advertise; its addresses are {addresses}")]
    NoAddress { name: String, addresses: String },
    #[error(
        "{name} is a member with the address {has}, and `fleet up` does not change the addresses of members"
    )]
    Member { name: String, has: IpAddr },
}

impl FromStr for AddressChoice {
    type Err = InvalidChoice;

    fn from_str(text: &str) -> Result<Self, InvalidChoice> {
        let Some((host, address)) = text.split_once('=') else {
            return text.parse().map(Self::Network).map_err(|_| InvalidChoice::Syntax);
        };
        let name = host.rsplit_once('@').map_or(host, |(_, name)| name).to_owned();
        let address = address.parse().ok().filter(|address: &IpAddr| !address.is_unspecified());
        address.map(|address| Self::Machine { name, address }).ok_or(InvalidChoice::Syntax)
    }
}

impl AddressChoice {
    /// Records the choices in the facts. A machine's own address takes precedence over a network, which applies only to the
    /// machines that are in no cluster yet.
    pub(crate) fn apply(choices: &[Self], facts: &mut [Facts]) -> Result<(), InvalidChoice> {
        let mut networks = Vec::new();
        for choice in choices {
            match choice {
                Self::Network(network) => networks.push(network),
                Self::Machine { name, address } => {
                    let machine =
                        facts.iter_mut().find(|facts| facts.name == *name || facts.hostname == *name);
                    let machine = machine.ok_or_else(|| InvalidChoice::UnknownMachine(name.clone()))?;
                    if let Some(has) =
                        machine.advertised().filter(|has| has != address && machine.cluster.is_some())
                    {
                        return Err(InvalidChoice::Member { name: machine.name.clone(), has });
                    }
                    machine.advertise = Some(*address);
                }
            }
        }
        let is_open = |facts: &&mut Facts| facts.advertise.is_none() && facts.cluster.is_none();
        for machine in facts.iter_mut().filter(|facts| !networks.is_empty() && is_open(facts)) {
            let mut own: Vec<IpAddr> = machine.networks.addresses().collect();
            own.extend(machine.reached_at.filter(|address| !own.contains(address)));
            let found =
                networks.iter().find_map(|network| own.iter().find(|address| network.contains(*address)));
            machine.advertise = Some(*found.ok_or_else(|| InvalidChoice::NoAddress {
                name: machine.name.clone(),
                addresses: own.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
            })?);
        }
        Ok(())
    }
}
