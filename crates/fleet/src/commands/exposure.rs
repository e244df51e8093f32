//! Reports what the proxy makes public, when `fleet` installs the proxy or starts a unit.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::unit_file::template_of;
use corediscover_doctor::model::proxy_exposure::{NOTICE_START, ProxyCommand};
use corediscover_doctor::proxy;
use corediscover_host::console::Console;
use corediscover_provision::model::proxy::PROXY;
use corediscover_scheduler::operations::deploy::RequestedUnit;
use serde_json::Value;

use super::backend::{Backend, Mode};
use super::connected::Fleet;
use crate::{Machine, on_all};

/// For `fleet up`. `has_proxy` selects machines by their index.
pub(super) fn note_proxies(fleet: &Fleet, has_proxy: impl Fn(usize) -> bool, output: &mut dyn Console) {
    let proxies = read_proxies(fleet, has_proxy, output);
    print(proxies.iter().filter_map(ProxyCommand::general_notice), output);
}

/// For `fleet start`. Without SSH, only this machine's proxy is known.
pub(super) fn note_units(
    backend: &mut Backend,
    units: &[RequestedUnit],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let proxies = match &*backend {
        Backend::Agent(agent) => {
            Vec::from_iter(proxy::running().filter(|_| agent.client.address().is_here()))
        }
        Backend::Ssh { fleet, .. } => {
            let runs = |number: usize| {
                fleet.machines[number]
                    .survey
                    .all_units()
                    .any(|unit| unit.name == PROXY && unit.state() == "launched")
            };
            read_proxies(fleet, runs, output)
        }
    };
    if proxies.is_empty() {
        return Ok(());
    }
    let sources =
        |unit: &RequestedUnit| [Some(unit.name.clone()), template_of(&unit.name)].into_iter().flatten();
    let stored: BTreeMap<String, String> = match backend.mode() {
        Mode::Scheduler(cluster) => {
            let names: BTreeSet<String> =
                units.iter().filter(|unit| unit.file.is_none()).flat_map(sources).collect();
            let files = cluster.files(&Vec::from_iter(names))?;
            files.into_iter().map(|(name, unit)| (name, unit.text)).collect()
        }
        Mode::Ssh(fleet) => {
            let all = fleet.machines.iter().flat_map(|machine| &machine.survey.units);
            all.map(|unit| (unit.name.clone(), unit.text.clone())).collect()
        }
    };
    let notice = |proxy: &ProxyCommand| {
        let served = units.iter().filter(|unit| {
            let text = unit.file.as_ref().or_else(|| sources(unit).find_map(|name| stored.get(&name)));
            text.is_some_and(|text| proxy.serves_unit(text))
        });
        let names: Vec<&str> = served.map(|unit| unit.name.as_str()).collect();
        proxy.notice(&format!("the services of {}", names.join(", "))).filter(|_| !names.is_empty())
    };
    print(proxies.iter().filter_map(notice), output);
    Ok(())
}

/// For `fleet doctor`, from each machine's output of `doctor --json`.
pub(super) fn note_reports(reports: &[(String, Value)], output: &mut dyn Console) {
    let notes = reports.iter().filter_map(|(_, report)| report["notes"].as_array()).flatten();
    print(
        notes.filter_map(Value::as_str).filter(|note| note.starts_with(NOTICE_START)).map(str::to_owned),
        output,
    );
}

/// Returns the different commands of the selected machines' proxies.
fn read_proxies(
    fleet: &Fleet,
    is_selected: impl Fn(usize) -> bool,
    output: &mut dyn Console,
) -> Vec<ProxyCommand> {
    let numbers = (0..fleet.machines.len()).filter(|number| is_selected(*number));
    let machines: Vec<&Machine> = numbers.map(|number| &fleet.machines[number]).collect();
    let results = on_all(
        &machines,
        |machine| machine.proxy_command(),
        |at, result| {
            if let Err(error) = result {
                let name = &machines[at].target.name;
                output
                    .note(&format!("warning: {name}: cannot determine what its proxy makes public: {error}"));
            }
        },
    );
    let mut proxies: Vec<ProxyCommand> = results.into_iter().flatten().flatten().collect();
    proxies.dedup();
    proxies
}

fn print(notices: impl Iterator<Item = String>, output: &mut dyn Console) {
    for notice in notices.collect::<BTreeSet<_>>() {
        output.note(&format!("note: {notice}"));
    }
}
