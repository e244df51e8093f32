//! `up --check`: verifies that the local cluster is ready and that a new service reaches all its machines.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_base::count::counted;
use corediscover_doctor::status::Status;
use serde_json::json;
use tokio::time::Instant;

use crate::datacenters::Datacenter;
use crate::{dns_probe, machine};

/// The service that is registered at the first machine and must become visible on all.
const PROBE_SERVICE: &str = "corediscover-check";
/// Interval between requests to one machine.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Results of the check.
pub(crate) struct Report {
    status: Status,
    ready: Duration,
    propagated: Duration,
    machines: usize,
    datacenters: Vec<String>,
}

/// Registers a service at the first machine and waits until all machines return it over DNS and HTTP,
/// including the machines of other datacenters.
pub(crate) async fn run(
    datacenters: &[Datacenter],
    status: Status,
    started: Instant,
    deadline: Instant,
) -> anyhow::Result<Report> {
    let (home, others) = datacenters.split_first().context("there is no datacenter")?;
    let addresses = &home.addresses;
    let ready = started.elapsed();
    let first = *addresses.first().context("the cluster has no machines")?;
    let registered = Instant::now();
    machine::client(first)?
        .register_service(&json!({ "Name": PROBE_SERVICE, "Port": 1, "Address": first.to_string() }))
        .await
        .context("cannot register a service at the first machine")?;
    let home = home.name();
    let remote =
        others.iter().flat_map(|other| &other.addresses).map(|address| (address, Some(home.as_str())));
    for (address, datacenter) in addresses.iter().map(|address| (address, None)).chain(remote) {
        loop {
            let found = find(*address, datacenter).await;
            match found {
                Ok(()) => break,
                Err(error) if Instant::now() >= deadline => {
                    return Err(error.context(format!("the service did not become visible on {address}")));
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
    Ok(Report {
        status,
        ready,
        propagated: registered.elapsed(),
        machines: addresses.len(),
        datacenters: datacenters.iter().map(Datacenter::name).collect(),
    })
}

/// Looks the service up through the machine at `address`, in `datacenter` or else in the machine's own.
async fn find(address: Ipv4Addr, datacenter: Option<&str>) -> anyhow::Result<()> {
    let zone = datacenter.map_or_else(|| "consul".to_owned(), |name| format!("{name}.consul"));
    let mut query = vec![("passing", "")];
    query.extend(datacenter.map(|name| ("dc", name)));
    dns_probe::has_address(address, &format!("{PROBE_SERVICE}.service.{zone}")).await?;
    let rows = machine::client(address)?.health_service(PROBE_SERVICE, &query).await?;
    if rows.len() != 1 {
        bail!("the HTTP API at {address} lists {} passing instances of {PROBE_SERVICE}, not 1", rows.len());
    }
    Ok(())
}

impl Report {
    pub(crate) fn json(&self) -> anyhow::Result<String> {
        let mut value = json!({
            "ok": true,
            "machines": self.machines,
            "leader": self.status.leader,
            "voters": self.status.voters,
            "ready_seconds": self.ready.as_secs_f64(),
            "register_to_all_seconds": self.propagated.as_secs_f64(),
        });
        if self.datacenters.len() > 1 {
            value["datacenters"] = json!(self.datacenters);
        }
        Ok(serde_json::to_string_pretty(&value)? + "\n")
    }

    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        let leader = &self.status.leader;
        // Writing to a string cannot fail.
        let _infallible = writeln!(
            text,
            "ok: {}, {}, leader {leader}, ready after {:.1} s; a new service was visible \
             through DNS and HTTP on all machines after {} ms",
            counted(self.machines, "machine"),
            counted(self.status.voters.len(), "server"),
            self.ready.as_secs_f64(),
            self.propagated.as_millis()
        );
        if let [home, others @ ..] = self.datacenters.as_slice()
            && !others.is_empty()
        {
            let _infallible =
                writeln!(text, "ok: {} found that service of {home} through DNS and HTTP", others.join(", "));
        }
        text
    }
}
