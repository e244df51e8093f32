//! `fleet status` without a unit: an overview of all machines.

use std::fmt::Write as _;

use corediscover_base::count::counted;
use corediscover_base::table::lay_out;
use corediscover_catalog::acl::Level;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_doctor::status::{problems, units, upkeep};
use corediscover_host::console::{Console, EXIT_FAILED};
use serde_json::{Value, json};

use super::connected::Fleet;
use crate::Machine;
use crate::model::failed_units;
use crate::model::overview::Instance;

/// Runs `status` without a unit. A machine whose agent does not respond counts as failed.
pub(super) fn status(fleet: &mut Fleet, as_json: bool, output: &mut dyn Console) -> anyhow::Result<u8> {
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let query = |_, machine: &Machine| -> anyhow::Result<(Value, Vec<Instance>)> {
        Ok((machine.permitted_status()?, machine.runs()?.instances(&machine.survey.hostname)))
    };
    let (statuses, instances): (Vec<Value>, Vec<Vec<Instance>>) =
        fleet.on(&all, query, |_| None, output).into_iter().map(|(_, response)| response).unzip();
    let mut instances = instances.concat();
    instances.sort();
    // Prefer the status from an agent that has a leader.
    let has_leader = |status: &&Value| status["leader"].as_str().is_some_and(|leader| !leader.is_empty());
    let mut cluster = statuses.iter().find(has_leader).or(statuses.first()).cloned().unwrap_or_default();
    if let Some(warnings) = cluster.get_mut("warnings").and_then(Value::as_array_mut) {
        for failed in failed_units::of(&fleet.known()) {
            warnings.push(format!("{}: {}", failed.finding.symptom, failed.finding.cause).into());
        }
    }
    // Services are read without root's token, and only mode `on` shows them to everyone.
    let hides_services = |machine: &Machine| {
        !machine.has_token()
            && machine.security().is_ok_and(|security| security.default_policy == Level::Deny)
    };
    if cluster["security"] == "audit" && fleet.machines.first().is_some_and(hides_services) {
        output.note("note: your ACLs may hide services until the audit ends; pass a token with --token-file to see all");
    }
    if as_json {
        let document = json!({ "cluster": cluster, "services": instances });
        output.data(&format!("{document:#}\n"))?;
    } else if !statuses.is_empty() {
        output.report(&overview(&cluster, &instances)?)?;
        let mut known: Vec<String> =
            fleet.machines.iter().map(|machine| machine.survey.node_name()).collect();
        known.extend(statuses.iter().filter_map(|status| status["node"].as_str().map(str::to_owned)));
        let others: Vec<&str> = members(&cluster)
            .filter(|member| member["status"] == "alive")
            .filter_map(|member| member["name"].as_str())
            .filter(|name| !known.iter().any(|known| known == name))
            .collect();
        if !others.is_empty() {
            output.note(&format!(
                "not queried, because they are not in the list of machines: {}",
                others.join(", ")
            ));
        }
    }
    Ok(if statuses.iter().any(|status| has_leader(&status)) { fleet.code() } else { EXIT_FAILED })
}

fn members(cluster: &Value) -> impl Iterator<Item = &Value> {
    cluster["members"].as_array().into_iter().flatten()
}

fn overview(cluster: &Value, instances: &[Instance]) -> Result<String, std::fmt::Error> {
    let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let lines = |field: &str| cluster[field].as_array().into_iter().flatten().map(word).collect::<Vec<_>>();
    let leader = Some(word(&cluster["leader"])).filter(|leader| !leader.is_empty());
    let mut text = String::new();
    writeln!(
        text,
        "Leader {}, {}, {} may fail",
        leader.as_deref().unwrap_or("none"),
        counted(lines("voters").len(), "voter"),
        cluster["fault_tolerance"].as_u64().unwrap_or_default()
    )?;
    let scheduler: Option<Overview> = serde_json::from_value(cluster["scheduler"].clone()).ok();
    text.extend(scheduler.as_ref().map(units::headline));
    for line in lines("servers").into_iter().chain(lines("advice")) {
        writeln!(text, "{line}")?;
    }
    if let Some(mode) = cluster["security"].as_str() {
        writeln!(text, "Security mode: {mode}")?;
    }
    let mut rows = vec![["Machine", "Address", "Role", "Status"].map(str::to_owned)];
    rows.extend(
        members(cluster)
            .map(|member| ["name", "address", "role", "status"].map(|field| word(&member[field]))),
    );
    writeln!(text, "\n{}", lay_out(&rows))?;
    let mut rows =
        vec![["Service", "Machine", "Port", "Container", "Since (UTC)", "State"].map(str::to_owned)];
    let or_none = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    rows.extend(instances.iter().cloned().map(|one| {
        let port = if one.port == 0 { String::new() } else { one.port.to_string() };
        let state = one.state.to_owned();
        [one.service, one.machine, or_none(port), or_none(one.container), or_none(one.since), state]
    }));
    text.push_str(&lay_out(&rows));
    if let Some(scheduler) = &scheduler {
        text.push_str(&units::table(scheduler)?);
    }
    if let Ok(report) = serde_json::from_value(cluster["snapshots"].clone()) {
        text.extend(["\n", &upkeep::snapshot_summary(&report), "\n"]);
    }
    if let Ok(report) = serde_json::from_value(cluster["acme"].clone()) {
        text.extend(["\n", &upkeep::certificate_table(&report)]);
    }
    let omitted: usize = serde_json::from_value(cluster["not_in_dns_more"].clone()).unwrap_or_default();
    text.push_str(&problems(&lines("not_in_dns"), omitted, &lines("warnings"), &lines("not_checked"))?);
    Ok(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Instance, overview};

    #[test]
    fn overview_shows_unchecked_parts_and_escapes_log_lines() {
        let cluster = json!({"warnings": ["it failed\nok: \u{1b}[2J"], "not_checked": ["the units"]});
        let text = overview(&cluster, &[]).unwrap();
        assert!(
            text.ends_with("warning: it failed\n    ok: \\u{1b}[2J\n\nnot checked: the units\n"),
            "{text}"
        );
    }

    #[test]
    fn overview_shows_members_and_service_instances() {
        let cluster = json!({
            "leader": "10.0.0.1:8300", "voters": ["10.0.0.1:8300"], "fault_tolerance": 0, "servers": ["One server."],
            "members": [{"name": "core-1", "address": "10.0.0.1", "role": "leader", "status": "alive"}],
            "warnings": ["late"], "security": "audit",
        });
        let instance = Instance {
            service: "web".to_owned(),
            machine: "core-1".to_owned(),
            port: 8080,
            container: "web.1".to_owned(),
            since: "2026-12-21 08:00".to_owned(),
            state: "passing",
        };
        let plain = Instance { port: 0, container: String::new(), since: String::new(), ..instance.clone() };
        assert_eq!(
            overview(&cluster, &[instance, plain]).unwrap(),
            "Leader 10.0.0.1:8300, 1 voter, 0 may fail\nOne server.\nSecurity mode: audit\n\n\
             Machine  Address   Role    Status\ncore-1   10.0.0.1  leader  alive\n\n\
             Service  Machine  Port  Container  Since (UTC)       State\n\
             web      core-1   8080  web.1      2026-12-21 08:00  passing\n\
             web      core-1   -     -          -                 passing\n\nwarning: late\n"
        );
    }
}
