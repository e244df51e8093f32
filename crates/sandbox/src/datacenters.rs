//! `up --datacenters`: the addresses of several local clusters, and their federation.

use std::ffi::OsString;
use std::net::Ipv4Addr;

use anyhow::Context as _;
use corediscover_base::count::counted;
use corediscover_bootstrap::keys::DEFAULT_PREFIX;
use corediscover_host::hint::fault;
use corediscover_host::key_file;

use crate::data_directory::DataDirectory;

/// Maximum number of machines; more would need gigabytes of memory.
const MACHINES_MAX: u8 = 50;
/// Maximum number of datacenters. Each has its own servers, which all share this machine's disk.
const DATACENTERS_MAX: u8 = 5;

/// One of the local clusters.
pub(crate) struct Datacenter {
    /// Its number, starting at 1.
    pub(crate) number: u8,
    /// The addresses of its machines; never empty.
    pub(crate) addresses: Vec<Ipv4Addr>,
}

impl Datacenter {
    pub(crate) fn name(&self) -> String {
        format!("dc{}", self.number)
    }

    /// Makes the name of a machine or file unique. The first datacenter uses plain names, so that it finds its data
    /// in `--data-dir` with any number of datacenters.
    pub(crate) fn qualify(&self, name: &str) -> String {
        if self.number == 1 { name.to_owned() } else { format!("{}-{name}", self.name()) }
    }

    /// Only one cluster can form under each prefix.
    pub(crate) fn etcd_prefix(&self) -> String {
        format!("/{}", self.qualify(DEFAULT_PREFIX.trim_start_matches('/')))
    }
}

/// Assigns consecutive /24 networks to `count` datacenters. The result is never empty.
pub(crate) fn plan(base: Ipv4Addr, machines: u8, count: u8) -> anyhow::Result<Vec<Datacenter>> {
    if !(1..=DATACENTERS_MAX).contains(&count) {
        return Err(fault(
            format!("--datacenters {count}: the number must be 1 to {DATACENTERS_MAX}"),
            "use 2 to try federation",
        ));
    }
    if count > 1 && machines.saturating_mul(count) > MACHINES_MAX {
        return Err(fault(
            format!("{count} datacenters of {machines} machines exceed the limit of {MACHINES_MAX} machines"),
            format!("use --machines {} or fewer", MACHINES_MAX / count),
        ));
    }
    let datacenter = |number: u8| {
        let mut octets = base.octets();
        octets[2] = octets[2].checked_add(number - 1).ok_or_else(|| {
            fault(
                format!("--base {base} leaves too few networks for {count} datacenters"),
                "use a lower third number, as in --base 127.0.1.1",
            )
        })?;
        Ok(Datacenter { number, addresses: addresses(octets.into(), machines)? })
    };
    (1..=count).map(datacenter).collect()
}

fn addresses(base: Ipv4Addr, machines: u8) -> anyhow::Result<Vec<Ipv4Addr>> {
    if machines == 0 || machines > MACHINES_MAX {
        return Err(fault(
            format!("--machines {machines}: the number must be 1 to {MACHINES_MAX}"),
            "the default is 3",
        ));
    }
    if !base.is_loopback() {
        return Err(fault(
            format!("--base {base} is not a loopback address"),
            "use 127.x.y.z; to run on real machines, see `corediscover cloud-config` and `units`",
        ));
    }
    let [a, b, c, d] = base.octets();
    let Some(last) = d.checked_add(machines - 1).filter(|last| *last < u8::MAX) else {
        return Err(fault(
            format!(
                "--base {base} leaves too few addresses for {} in 127.{b}.{c}.0/24",
                counted(machines, "machine")
            ),
            format!("use a lower address, such as --base 127.{b}.{c}.1"),
        ));
    };
    Ok((d..=last).map(|d| Ipv4Addr::new(a, b, c, d)).collect())
}

/// Creates the shared key unless the directory has one, and returns the flags that federate the agents. A single
/// datacenter needs neither.
pub(crate) fn agent_flags(datacenters: &[Datacenter], data: &DataDirectory) -> anyhow::Result<Vec<OsString>> {
    if datacenters.len() == 1 {
        return Ok(Vec::new());
    }
    let key = data.path().join("cluster-key");
    key_file::read_or_create(&key)
        .with_context(|| format!("cannot use {} for the cluster key", key.display()))?;
    // The first attempts fail while the other datacenters are still forming, so the interval is short.
    let mut flags = vec!["--encrypt-file".into(), key.into(), "--retry-interval-wan=1s".into()];
    // Bootstrap may choose any of the machines as servers.
    let all = datacenters.iter().flat_map(|datacenter| &datacenter.addresses);
    flags.extend(all.map(|address| format!("--retry-join-wan={address}").into()));
    Ok(flags)
}

/// Returns a paragraph of commands that use dc2 from dc1; it is empty for a single datacenter.
pub(crate) fn commands(datacenters: &[Datacenter], program: &str) -> String {
    let [first, second, ..] = datacenters else { return String::new() };
    let (here, there) = (first.addresses[0], second.addresses[0]);
    let place = |datacenter: &Datacenter| format!("{} at {}", datacenter.name(), datacenter.addresses[0]);
    let places = datacenters.iter().map(place).collect::<Vec<_>>().join(", ");
    format!(
        "The datacenters ({places}) are federated on port 8302/tcp. Use dc2 from dc1:\n\n  \
         curl -X PUT -d '{{\"Name\": \"db\", \"Port\": 5432}}' http://{there}:8500/v1/agent/service/register\n  \
         dig @{here} -p 8600 db.service.dc2.consul SRV\n  \
         curl 'http://{here}:8500/v1/catalog/service/db?dc=dc2'\n  \
         {program} catalog datacenters --http-addr {here}:8500\n  \
         {program} members --wan --http-addr {here}:8500\n\n"
    )
}

#[cfg(test)]
mod tests {
    use super::{DEFAULT_PREFIX, addresses, plan};

    #[test]
    fn machines_get_consecutive_addresses() {
        let list = addresses([127, 0, 1, 1].into(), 3).unwrap();
        assert_eq!(
            list.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["127.0.1.1", "127.0.1.2", "127.0.1.3"]
        );
    }

    #[test]
    fn rejects_invalid_base_addresses_and_machine_counts() {
        assert!(addresses([10, 0, 0, 1].into(), 3).is_err());
        assert!(addresses([127, 0, 1, 254].into(), 3).is_err());
        assert!(addresses([127, 0, 1, 1].into(), 0).is_err());
    }

    #[test]
    fn each_datacenter_has_its_own_network_and_etcd_prefix() {
        let all = plan([127, 0, 1, 1].into(), 3, 2).unwrap();
        assert_eq!(all[1].addresses[2].to_string(), "127.0.2.3");
        assert_eq!(all[0].etcd_prefix(), DEFAULT_PREFIX);
        assert!(!all[1].etcd_prefix().starts_with(DEFAULT_PREFIX));
    }

    #[test]
    fn rejects_too_many_datacenters_machines_or_networks() {
        for (network, machines, count) in
            [(1, 3, 0), (1, 3, 6), (1, 26, 2), (1, 200, 2), (1, 0, 2), (255, 3, 2)]
        {
            assert!(
                plan([127, 0, network, 1].into(), machines, count).is_err(),
                "{network} {machines} {count}"
            );
        }
    }
}
