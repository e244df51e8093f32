//! `fleet status` without a unit, and `fleet doctor`: overviews of all machines.

use std::fmt::Write as _;

use serde_json::{Value, json};

use super::Fleet;
use super::machines::MachineArgs;
use crate::cli::table::lay_out;
use crate::cli::{EXIT_FAILED, Output};
use crate::fleet::Machine;
use crate::model::count::counted;
use crate::model::fleet::examination::{has_error, text, together};
use crate::model::fleet::overview::Instance;

/// Arguments of `doctor`.
#[derive(clap::Args)]
pub(super) struct DoctorArgs {
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs `status` without a unit. A machine whose agent does not respond counts as failed.
pub(super) fn status(fleet: &mut Fleet, as_json: bool, output: &mut Output) -> anyhow::Result<u8> {
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let ask = |_, machine: &Machine| -> anyhow::Result<(Value, Vec<Instance>)> {
        Ok((machine.cluster_status()?, machine.runs()?.instances(&machine.survey.hostname)))
    };
    let (statuses, instances): (Vec<Value>, Vec<Vec<Instance>>) =
        fleet.on(&all, ask, |_| None, output).into_iter().map(|(_, answer)| answer).unzip();
    let mut instances = instances.concat();
    instances.sort();
    // Prefer the status from an agent that has a leader.
    let knows = |status: &&Value| status["leader"].as_str().is_some_and(|leader| !leader.is_empty());
    let cluster = statuses.iter().find(knows).or(statuses.first()).cloned().unwrap_or_default();
    if as_json {
        let document = json!({ "cluster": cluster, "services": instances });
        output.data(&format!("{document:#}\n"))?;
    } else {
        output.data(&overview(&cluster, &instances)?)?;
        let known: Vec<String> = fleet.machines.iter().map(|machine| machine.survey.node_name()).collect();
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
    Ok(if statuses.iter().any(|status| knows(&status)) { fleet.code() } else { EXIT_FAILED })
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
    for line in lines("servers").into_iter().chain(lines("advice")) {
        writeln!(text, "{line}")?;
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
    for warning in lines("warnings") {
        writeln!(text, "\nwarning: {warning}")?;
    }
    Ok(text)
}

/// Runs `doctor`. Exits with status 1 if there is an error or a machine could not be checked.
pub(super) fn doctor(machines: &MachineArgs, args: &DoctorArgs, output: &mut Output) -> anyhow::Result<u8> {
    let mut fleet = Fleet::reach(machines, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let examined = fleet.on(&all, |_, machine| machine.examine(), |_| None, output);
    let name = |number: usize| fleet.machines[number].target.name.clone();
    let clocks: Vec<_> = examined.iter().map(|(number, (_, clock))| (name(*number), *clock)).collect();
    let reports: Vec<_> = examined.into_iter().map(|(number, (report, _))| (name(number), report)).collect();
    let findings = together(&reports, &clocks);
    if args.json {
        output.data(&(serde_json::to_string_pretty(&findings)? + "\n"))?;
    } else if findings.is_empty() && !reports.is_empty() {
        let names: Vec<&str> = reports.iter().map(|(name, _)| name.as_str()).collect();
        output.data(&format!("no problems found on {}\n", names.join(", ")))?;
    } else {
        output.data(&text(&findings))?;
    }
    Ok(if has_error(&findings) { EXIT_FAILED } else { fleet.code() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Instance, overview};

    #[test]
    fn overview_shows_members_and_service_instances() {
        let cluster = json!({
            "leader": "10.0.0.1:8300", "voters": ["10.0.0.1:8300"], "fault_tolerance": 0, "servers": ["One server."],
            "members": [{"name": "core-1", "address": "10.0.0.1", "role": "leader", "status": "alive"}],
            "warnings": ["late"],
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
            "Leader 10.0.0.1:8300, 1 voter, 0 may fail\nOne server.\n\n\
             Machine  Address   Role    Status\ncore-1   10.0.0.1  leader  alive\n\n\
             Service  Machine  Port  Container  Since (UTC)       State\n\
             web      core-1   8080  web.1      2026-12-21 08:00  passing\n\
             web      core-1   -     -          -                 passing\n\nwarning: late\n"
        );
    }
}
