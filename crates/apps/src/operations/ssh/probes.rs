//! Asks the machines for the facts that the scheduler's table lacks.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use corediscover_catalog::schedule::application::PREFIX;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_fleet::commands::session::Session;
use corediscover_fleet::{Machine, on_all};
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::guard::HOLDER;
use corediscover_scheduler::model::unit_data::Store;

use crate::model::machine_facts::MachineFacts;
use crate::model::pinning::{Findings, FoundCopy};

const FIND_STORES: &str = include_str!("find_stores.sh");

/// Runs a script as root on all working machines, and returns each output by the node's name.
pub(super) fn on_nodes(
    session: &Session<'_>,
    overview: &Overview,
    script: &str,
    arguments: &[&str],
) -> anyhow::Result<BTreeMap<String, String>> {
    let words = [&["sh", "-c", script, "sh"], arguments].concat();
    let run = |(node, machine): &(String, &Machine)| {
        let text =
            machine.run_as_root(&words, &[]).and_then(|answer| answer.expect_success("a query of Docker"));
        Ok((node.clone(), text.with_context(|| node.clone())?))
    };
    let online = overview.machines.keys().filter(|node| is_online(overview, node));
    let nodes: Vec<_> =
        online.filter_map(|node| Some((node.clone(), session.machine(overview, node)?))).collect();
    on_all(&nodes, run, |_, _| ()).into_iter().collect()
}

pub(super) fn find_stores(
    session: &Session<'_>,
    overview: &Overview,
    application: &str,
    stores: &BTreeSet<Store>,
) -> anyhow::Result<Findings> {
    let mut findings = Findings::new();
    let sources: Vec<&str> = stores.iter().map(Store::source).collect();
    for (node, text) in
        on_nodes(session, overview, FIND_STORES, &[&[application], sources.as_slice()].concat())?
    {
        for (store, users) in
            stores.iter().zip(text.lines()).filter_map(|(store, line)| Some((store, line.strip_prefix('+')?)))
        {
            let is_foreign = |name: &&str| !name.starts_with(PREFIX) && !name.starts_with(HOLDER);
            let users = users.split_whitespace().filter(is_foreign).map(str::to_owned).collect();
            findings
                .entry(store.clone())
                .or_default()
                .insert(node.clone(), FoundCopy { users, is_outdated: false });
        }
    }
    Ok(findings)
}

pub(super) fn machine_facts(
    session: &Session<'_>,
    overview: &Overview,
) -> anyhow::Result<BTreeMap<String, MachineFacts>> {
    let machines = on_nodes(session, overview, MachineFacts::SCRIPT, &[])?.into_iter().map(|(node, text)| {
        let has_proxy = session.machine(overview, &node).and_then(Machine::runs_proxy) == Some(true);
        (node, MachineFacts { has_proxy, ..MachineFacts::parse(&text) })
    });
    Ok(machines.collect())
}
