//! Reads and changes the scheduler's table through a [`Transport`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::EXTENDED_PROTOCOL;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::overview::{MachineView, NAMES_MAX, Overview};
use corediscover_catalog::schedule::rows::{Presence, SignedUnit};
use corediscover_host::hint::{causes, fault};
use serde::de::DeserializeOwned;

use super::batches;
use super::transport::{IndexedState, Request, Transport};

/// The longest time between two overviews, after which a caller checks its deadlines and signals.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// Combines the changes of a busy table into fewer overviews.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The time for all executors to send a heartbeat.
const INVENTORY_WAIT: Duration = Duration::from_secs(5);
/// The length of a machine-id in `list-machines`. A shorter prefix could be a mistyped host name such as `db`.
const ID_PREFIX_MIN: usize = 8;

/// A client for the scheduler's API.
pub struct Cluster<'a> {
    transport: Box<dyn Transport + 'a>,
    /// The table's index in the last response to a blocking query.
    index: Cell<u64>,
}

impl<'a> Cluster<'a> {
    pub fn new(transport: impl Transport + 'a) -> Self {
        Self { transport: Box::new(transport), index: Cell::new(0) }
    }

    pub(super) fn send<T: DeserializeOwned>(&self, request: &Request) -> anyhow::Result<T> {
        let body = self.transport.send(request)?;
        serde_json::from_str(&body).context("cannot parse the scheduler's response")
    }

    pub fn overview(&self) -> anyhow::Result<Overview> {
        check_contacted(self.send(&Request::State)?)
    }

    /// Returns an overview after the table has changed, or at the latest after `wait`. It may also return earlier.
    pub fn next_overview(&self, wait: Duration) -> anyhow::Result<Overview> {
        if !self.transport.can_block() {
            self.transport.sleep(wait);
            return self.overview();
        }
        self.transport.sleep(INTERVAL_MIN);
        let request =
            Request::StateAfter { index: self.index.get(), wait: wait.saturating_sub(INTERVAL_MIN) };
        let Ok(IndexedState { index, state }) = self.send(&request) else {
            // A plain read may still succeed, and the delay keeps the caller from retrying at once.
            self.transport.sleep(wait);
            return self.overview();
        };
        self.index.set(index);
        check_contacted(state)
    }

    /// Returns an overview with the machines' inventories, and first raises the cluster's protocol version if necessary.
    pub fn extended_overview(&self) -> anyhow::Result<Overview> {
        let overview = self.overview()?;
        if overview.extended {
            return Ok(overview);
        }
        self.change(vec![Change::Extend]).map_err(|error| {
            fault(
                format!(
                    "cannot switch the cluster to protocol {EXTENDED_PROTOCOL}, which this command needs: {}",
                    causes(&error)
                ),
                "`corediscover status` shows the state of the servers",
            )
        })?;
        self.poll(INVENTORY_WAIT, |overview| {
            let mut online =
                overview.machines.iter().filter(|(_, machine)| machine.presence == Presence::Online);
            online.all(|(node, _)| overview.inventories.contains_key(node))
        })
    }

    /// The signed files of those units that exist.
    pub fn files(&self, names: &[String]) -> anyhow::Result<BTreeMap<String, SignedUnit>> {
        let mut files = BTreeMap::new();
        for names in names.chunks(NAMES_MAX) {
            let units: Vec<SignedUnit> = self.send(&Request::Units(names.to_vec()))?;
            files.extend(units.into_iter().map(|unit| (unit.name.clone(), unit)));
        }
        Ok(files)
    }

    /// Applies the changes in order, in one atomic request unless they are too large for that.
    pub fn change(&self, changes: Vec<Change>) -> anyhow::Result<()> {
        for batch in batches::split(changes)? {
            self.send::<bool>(&Request::Changes(batch))?;
        }
        Ok(())
    }

    /// Polls until `is_done` accepts an overview or the time is up, and returns the last one. Errors are retried,
    /// because a leader election must not end a rolling update.
    pub fn poll(&self, wait: Duration, is_done: impl FnMut(&Overview) -> bool) -> anyhow::Result<Overview> {
        self.poll_unless(|| false, wait, is_done)
    }

    /// Like [`Cluster::poll`], but fails as soon as `is_interrupted` returns true.
    pub fn poll_unless(
        &self,
        is_interrupted: impl Fn() -> bool,
        wait: Duration,
        mut is_done: impl FnMut(&Overview) -> bool,
    ) -> anyhow::Result<Overview> {
        let (begin, mut is_first) = (self.transport.now(), true);
        loop {
            anyhow::ensure!(!is_interrupted(), "the command was interrupted");
            let found = if is_first { self.overview() } else { self.next_overview(POLL_INTERVAL) };
            if found.as_ref().is_ok_and(|found| !found.unplanned && is_done(found))
                || self.transport.now() - begin >= wait
            {
                return found;
            }
            is_first = false;
        }
    }
}

fn check_contacted(overview: Overview) -> anyhow::Result<Overview> {
    if overview.cluster.is_empty() {
        return Err(fault(
            "no machine of this cluster has contacted the scheduler",
            "run `corediscover fleet up --scheduler`, or read `journalctl -u corediscover-scheduler` on a machine",
        ));
    }
    Ok(overview)
}

/// Fails for a unit that is not in the table but runs somewhere, so that it is not started twice.
pub(super) fn check_adopted(overview: &Overview, name: &str) -> anyhow::Result<()> {
    let holder = overview.machines.iter().find(|(_, machine)| machine.unmanaged.contains(name));
    match holder.filter(|_| !overview.units.contains_key(name)) {
        Some((node, _)) => Err(fault(
            format!("{name} was started on {node} over SSH, so the scheduler does not manage it"),
            format!("run `corediscover fleet adopt {name}` first, or add --no-scheduler"),
        )),
        None => Ok(()),
    }
}

/// Resolves a node name, an address, a prefix of a machine-id or a name of the transport to a node name.
pub fn find_node(cluster: &Cluster<'_>, overview: &Overview, host: &str) -> anyhow::Result<String> {
    let host = host.rsplit('@').next().unwrap_or(host);
    let listed = cluster.transport.identify(host);
    let id = host.trim_end_matches('.');
    let matches = |(node, machine): &(&String, &MachineView)| {
        if let Some(listed) = &listed {
            return listed.machine_id == machine.machine_id;
        }
        node.eq_ignore_ascii_case(host)
            || machine.address == host
            || (id.len() >= ID_PREFIX_MIN && machine.machine_id.starts_with(id))
    };
    let found: Vec<&String> = overview.machines.iter().filter(matches).map(|(node, _)| node).collect();
    // Cloned and renamed machines share a machine-id.
    let name = listed.map_or_else(|| host.to_owned(), |listed| listed.node);
    if let Some(node) = found.iter().find(|node| found.len() == 1 || ***node == name) {
        return Ok((*node).clone());
    }
    let nodes: Vec<&str> = overview.machines.keys().map(String::as_str).collect();
    let count = if found.is_empty() { "no machine" } else { "more than one machine" };
    Err(fault(
        format!("{count} of the scheduler matches `{host}`"),
        format!("use one of these names: {}", nodes.join(", ")),
    ))
}
