//! Reads the status from an agent, and records the parts that the agent refuses or filters.

use std::collections::BTreeMap;
use std::path::Path;

use corediscover_base::protection::{self, Protection};
use corediscover_base::protocol::{self, Outdated};
use corediscover_catalog::acl::{Announcement, SECURITY_PATH, TAG_ACL_POLICY};
use corediscover_catalog::api::debug_config::{CLUSTER_ACL_POLICY, IGNORED_PROTECTION, WAITS_FOR_ACLS};
use corediscover_catalog::federation;
use corediscover_catalog::schedule::detail::expanded;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::{STATE_DIRECTORY, STATE_PATH};
use corediscover_catalog::sync::servers::TAG_OBSTACLE;
use corediscover_catalog::sync::{Blocked, GOSSIP_PORT_CHECK, STORAGE_CHECK};
use corediscover_catalog::{acme, alerts, backups, volume_backups};
use corediscover_client::{Client, ClientError, Member};
use corediscover_gossip::OtherCluster;
use serde::Deserialize as _;
use serde_json::Value;

use super::{ALIVE, LEFT, Status, assess, datacenters, instances, servers};
use crate::gaps::reason_of;
use crate::model::acl_policy;
use crate::model::cluster::Disagreement;
use crate::model::coverage::{Gap, Reason};
use crate::model::gossip_port::CutOff;

/// API path of the reboot lock.
pub const REBOOT_LOCK: &str = "/v1/operator/reboot-lock";
/// Milliseconds without contact to the leader after which a voter counts as unavailable. A healthy voter
/// responds several times a second.
const CONTACT_MILLIS_MAX: u64 = 10_000;

/// Reads the whole status from one agent, using stale reads so that it works without a leader.
pub async fn read(client: &Client) -> Result<Status, ClientError> {
    // This request comes first because it fails without a token, whereas lists are silently empty.
    read_with(client, &read_self(client).await?).await
}

/// Reads `/v1/agent/self`, including the report on listeners and certificates.
pub(crate) async fn read_self(client: &Client) -> Result<Value, ClientError> {
    client.get_json("/v1/agent/self", &[(protection::PARAMETER, "")]).await
}

/// Extracts the report from the result of [`read_self`].
pub(crate) fn protection_of(own: &Value) -> Result<Protection, Gap> {
    let report = own["DebugConfig"].get(protection::KEY);
    let report = report
        .ok_or_else(|| Reason::OldRelease.gap("the agent does not report its certificates and listeners"))?;
    Protection::deserialize(report)
        .map_err(|error| Reason::OldRelease.gap(format!("cannot parse the agent's report: {error}")))
}

/// Like [`read`], given the result of [`read_self`].
pub(crate) async fn read_with(client: &Client, own: &Value) -> Result<Status, ClientError> {
    let mut gaps = Vec::new();
    let leader = client.status_leader().await?.unwrap_or_default();
    let voters = voters(client, &mut gaps).await?;
    let (members, hides_members) = client.agent_members().await?;
    let services = services(client).await?;
    let mut status = assess(leader, voters, &members, services);
    status.disagreements.extend(outdated(&members).map(Disagreement::Outdated));
    // For a request without a token, the agent does not report that ACLs filtered the list. An empty list
    // implies filtering, because the agent is itself a member.
    if hides_members || members.is_empty() {
        // A server that is hidden from the token must not be reported as dead.
        status.disagreements.retain(|found| !matches!(found, Disagreement::Voter { name: None, .. }));
        status.disagreements.push(Disagreement::Hidden);
    }
    let (hidden, more) =
        optional(instances::hidden(client).await, "instances that are not in DNS", &mut gaps)?
            .unwrap_or_default();
    status.not_in_dns =
        hidden.iter().filter(|chain| chain.missing().is_some()).map(instances::in_short).collect();
    status.not_in_dns_more = more;
    // Names of servers that do not count towards the fault tolerance.
    let mut unable = Vec::new();
    if status.leader.is_empty() {
        gaps.push(Reason::NoLeader.gap("the health of the servers, which only the leader knows"));
        // A cluster that is still forming has no leader either, but all its servers are alive.
        if status.disagreements.iter().any(|found| matches!(found, Disagreement::Voter { .. })) {
            let way_back = "Run `corediscover doctor` to see what to start, or how to recover if a server is lost for good";
            status.advice.push(way_back.to_owned());
        }
    } else {
        // Only the leader has this report. If the request fails, the rest is still worth showing.
        match client.get_json::<Value>("/v1/operator/servers", &[]).await {
            Ok(report) => {
                status.servers = servers::lines(&report);
                status.no_replacement =
                    report["NoReplacement"].as_str().filter(|_| report["Mode"] != "off").map(str::to_owned);
                status.advise_more_servers(&report, &members);
                status.recognize_running_voters(&report);
                unable.extend(out_of_contact(&report, true));
                let is_alive =
                    |name: &String| members.iter().any(|one| one.name == *name && one.status == ALIVE);
                status
                    .disagreements
                    .extend(out_of_contact(&report, false).filter(is_alive).map(Disagreement::StuckLearner));
                status
                    .disagreements
                    .extend(rejected_servers(&report, &members).map(Disagreement::StuckLearner));
            }
            Err(error) => {
                gaps.push(reason_of(&error).gap("the health of the servers"));
                status.disagreements.push(Disagreement::NoReport(error.to_string()));
            }
        }
    }
    let others = client.get_json::<Vec<OtherCluster>>("/v1/agent/other-clusters", &[]).await;
    let others = optional(others, "other clusters at the join addresses", &mut gaps)?.unwrap_or_default();
    status.disagreements.extend(others.into_iter().map(Disagreement::OtherCluster));
    status.node = own["Config"]["NodeName"].as_str().map(str::to_owned);
    let full = full_disks(client, own).await?;
    unable.extend(full.keys().cloned());
    status.disagreements.extend(full.into_values().map(Disagreement::Disk));
    let cut_off = cut_off(client).await?;
    unable.extend(cut_off.iter().map(|found| found.node.clone()));
    status.disagreements.extend(cut_off.into_iter().map(Disagreement::CutOff));
    status.disagreements.extend(ignored_protection(own).map(Disagreement::Open));
    if own["DebugConfig"][WAITS_FOR_ACLS] == true {
        status.disagreements.push(Disagreement::WaitsForAcls);
    }
    status.disagreements.extend(acl_problems(&members, own).into_iter().map(Disagreement::Acls));
    status.fault_tolerance = status.tolerance(&unable);
    let lock = client.get_json::<Value>(REBOOT_LOCK, &[("stale", "")]).await;
    let lock = optional(lock, "the reboot lock", &mut gaps)?.unwrap_or_default();
    status.disagreements.extend(lock["Alarm"].as_str().map(str::to_owned).map(Disagreement::Reboot));
    status.warnings = status.disagreements.iter().map(ToString::to_string).collect();
    match protection_of(own) {
        Ok(report) => status.warnings.extend(report.rejections.iter().map(ToString::to_string)),
        Err(gap) => gaps.push(gap),
    }
    add_scheduler(client, &mut status, &mut gaps).await?;
    add_upkeep(client, &mut status, &mut gaps).await?;
    if own["DebugConfig"][federation::IS_FEDERATED] == true {
        status.federation =
            optional(client.get_json(federation::PATH, &[]).await, "the other datacenters", &mut gaps)?;
        status
            .warnings
            .extend(status.federation.iter().flat_map(|report| &report.problems).map(datacenters::describe));
    }
    status.enforced = client.get_json(SECURITY_PATH, &[]).await?;
    status.security = status.enforced.mode;
    status.needs_token = members.is_empty() && !hides_members;
    if client.may_be_filtered() || members.is_empty() {
        gaps.push(Reason::Token.gap("machines, services and checks that ACLs may hide from this token"));
    }
    status.not_checked = gaps.iter().map(|gap| gap.detail.clone()).collect();
    status.gaps = gaps;
    Ok(status)
}

/// The number of passing instances of each service.
async fn services(client: &Client) -> Result<BTreeMap<String, usize>, ClientError> {
    let names = client.catalog_services(&[("stale", "")]).await?;
    let mut services = BTreeMap::new();
    let known = passing_instances(client).await?;
    for name in names.into_keys() {
        let passing = match &known {
            Some(known) => known.get(&name).copied().unwrap_or(0),
            None => client.health_service(&name, &[("stale", ""), ("passing", "")]).await?.len(),
        };
        services.insert(name, passing);
    }
    Ok(services)
}

/// The members whose release is too old. Failed members are included, because a refused join leaves them failed.
fn outdated(members: &[Member]) -> impl Iterator<Item = Outdated> {
    members
        .iter()
        .filter(|member| member.status != LEFT && !protocol::is_supported(&member.tags.clone().into()))
        .map(|member| Outdated { name: member.name.clone() })
}

/// The names of the agents that started as servers with an unusable certificate, and are not part of Raft.
fn rejected_servers(report: &Value, members: &[Member]) -> impl Iterator<Item = String> {
    let is_in_raft =
        |name: &str| report["Servers"].as_array().into_iter().flatten().any(|server| server["Node"] == name);
    members
        .iter()
        .filter(|member| {
            member.status == ALIVE && member.is_server() && member.tags.contains_key(TAG_OBSTACLE)
        })
        .filter(move |member| !is_in_raft(&member.name))
        .map(|member| member.name.clone())
}

/// Reads the scheduler's state; `None` if the cluster does not use it. A refusal is an error only on a machine that
/// has the scheduler, because elsewhere nothing suggests that there are units.
pub async fn read_scheduler(client: &Client) -> Result<Option<Overview>, ClientError> {
    match client.get_json::<Overview>(STATE_PATH, &[("stale", "")]).await {
        Err(ClientError::Status { code: 403 | 404, .. }) if !Path::new(STATE_DIRECTORY).exists() => Ok(None),
        found => Ok(Some(found?).filter(|overview| !overview.cluster.is_empty())),
    }
}

async fn add_scheduler(client: &Client, status: &mut Status, gaps: &mut Vec<Gap>) -> Result<(), ClientError> {
    // Without a leader, the states of the units are outdated, and a client would wait for a server.
    if !status.leader.is_empty() {
        status.scheduler = optional(read_scheduler(client).await, "the scheduler's units", gaps)?.flatten();
    } else if Path::new(STATE_DIRECTORY).exists() {
        gaps.push(Reason::NoLeader.gap("the scheduler's units, which do not move without a leader"));
    }
    let alarms = status.scheduler.iter().flat_map(|overview| &overview.alarms);
    status.warnings.extend(alarms.map(|alarm| format!("{}: {}", alarm.message, expanded(&alarm.cause))));
    Ok(())
}

/// Adds the reports about alerts, ACME certificates and scheduled snapshots, which only servers have.
async fn add_upkeep(client: &Client, status: &mut Status, gaps: &mut Vec<Gap>) -> Result<(), ClientError> {
    if status.leader.is_empty() {
        return Ok(());
    }
    add_alerts(client, status, gaps).await?;
    let reports = tokio::try_join!(
        client.get_json::<acme::Report>(acme::PATH, &[("stale", "")]),
        client.get_json::<backups::Report>(backups::PATH, &[("stale", "")]),
    );
    if let Some((acme, snapshots)) = optional(reports, "ACME certificates and scheduled snapshots", gaps)? {
        let alarms = acme.alarms.iter().chain(&snapshots.alarms);
        status.warnings.extend(alarms.map(|alarm| format!("{}: {}", alarm.message, alarm.cause)));
        status.acme = acme.settings.is_on().then_some(acme);
        status.snapshots = snapshots.settings.enabled.then_some(snapshots);
    }
    add_volume_backups(client, status, gaps).await
}

/// Adds the report about the backups of volumes, which need the scheduler.
async fn add_volume_backups(
    client: &Client,
    status: &mut Status,
    gaps: &mut Vec<Gap>,
) -> Result<(), ClientError> {
    if status.scheduler.is_none() {
        return Ok(());
    }
    let report = client.get_json::<volume_backups::Report>(volume_backups::PATH, &[("stale", "")]).await;
    let report = optional(report, "the backups of volumes", gaps)?;
    let alarms = report.iter().flat_map(|report| &report.alarms);
    status.warnings.extend(alarms.map(|alarm| format!("{}: {}", alarm.message, alarm.cause)));
    status.volume_backups = report.filter(|report| !report.sets.is_empty());
    Ok(())
}

async fn add_alerts(client: &Client, status: &mut Status, gaps: &mut Vec<Gap>) -> Result<(), ClientError> {
    status.alerts = optional(
        client.get_json::<alerts::Report>(alerts::PATH, &[("stale", "")]).await,
        "the alerts",
        gaps,
    )?;
    status.warnings.extend(status.alerts.iter().flat_map(super::alerts::warnings));
    Ok(())
}

/// Counts the passing instances of all services with one request. Returns `None` if the agent refuses that
/// request.
async fn passing_instances(client: &Client) -> Result<Option<BTreeMap<String, usize>>, ClientError> {
    let rows: Vec<Value> = match client.get_json("/v1/internal/ui/services", &[("stale", "")]).await {
        Err(ClientError::Status { .. }) => return Ok(None),
        found => found?,
    };
    let passing = |row: &Value| {
        let count = usize::try_from(row["InstancesPassing"].as_u64()?).ok()?;
        Some((row["Name"].as_str()?.to_owned(), count))
    };
    Ok(rows.iter().map(passing).collect())
}

/// Returns `None` and records a gap if the agent refuses the request for one `part` of the status.
fn optional<T>(
    result: Result<T, ClientError>,
    part: &str,
    gaps: &mut Vec<Gap>,
) -> Result<Option<T>, ClientError> {
    match result {
        Err(error @ ClientError::Status { .. }) => {
            gaps.push(reason_of(&error).gap(format!("{part}: {error}")));
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Returns the RPC addresses of the voters. `/v1/status/peers` is only a fallback, because it includes learners.
async fn voters(client: &Client, gaps: &mut Vec<Gap>) -> Result<Vec<String>, ClientError> {
    let peers: Vec<String> = client.get_json("/v1/status/peers", &[]).await?;
    let part = "whether all servers are voters";
    if peers.is_empty() {
        gaps.push(Reason::NoLeader.gap(format!("{part}: the agent knows the servers only from gossip")));
        return Ok(peers);
    }
    let configuration = client.get_json::<Value>("/v1/operator/raft/configuration", &[("stale", "")]).await;
    let Some(configuration) = optional(configuration, part, gaps)? else { return Ok(peers) };
    let voters =
        configuration["Servers"].as_array().into_iter().flatten().filter(|server| server["Voter"] == true);
    Ok(voters.filter_map(|server| server["Address"].as_str().map(str::to_owned)).collect())
}

/// Returns the security settings that the agent's configuration contains but that have no effect.
fn ignored_protection(own: &Value) -> Option<String> {
    let keys = own["DebugConfig"][IGNORED_PROTECTION].as_array().into_iter().flatten();
    let keys: Vec<&str> = keys.filter_map(Value::as_str).collect();
    (!keys.is_empty()).then(|| keys.join(", "))
}

/// Returns problems with members that may not enforce the cluster's ACLs. `own` is the response of
/// `/v1/agent/self`.
fn acl_problems(members: &[Member], own: &Value) -> Vec<acl_policy::Problem> {
    let config = &own["DebugConfig"];
    let policy = Announcement::in_effect(config[CLUSTER_ACL_POLICY].as_str(), true).unwrap_or_default();
    let uses_acls = config["ACLsEnabled"] == true && config[WAITS_FOR_ACLS] != true;
    let alive = members.iter().filter(|member| member.status == ALIVE);
    let members: Vec<_> = alive
        .map(|member| acl_policy::Member {
            name: &member.name,
            is_server: member.is_server(),
            tag: member.tags.get(TAG_ACL_POLICY).map(String::as_str),
        })
        .collect();
    acl_policy::problems(&members, policy, uses_acls)
}

/// Returns the disk-full warnings from the catalog, by node name. The queried agent's own warning is added
/// directly, because a full disk can prevent catalog writes.
async fn full_disks(client: &Client, own: &Value) -> Result<BTreeMap<String, String>, ClientError> {
    let checks: Vec<Value> = client.get_json("/v1/health/state/warning", &[("stale", "")]).await?;
    let warnings = checks.iter().filter(|check| check["CheckID"] == STORAGE_CHECK);
    let warnings = warnings.map(|check| (&check["Node"], &check["Output"]));
    let texts = warnings.chain([(&own["Config"]["NodeName"], &own["Stats"]["raft"]["storage"])]);
    Ok(texts
        .filter_map(|(node, text)| Some((node.as_str()?.to_owned(), text.as_str()?.to_owned())))
        .collect())
}

/// Returns the machines whose gossip port is blocked by a firewall, according to the catalog.
async fn cut_off(client: &Client) -> Result<Vec<CutOff>, ClientError> {
    let filter = format!("CheckID == {GOSSIP_PORT_CHECK}");
    let query = [("stale", ""), ("filter", filter.as_str())];
    let checks: Vec<Value> = client.get_json("/v1/health/state/passing", &query).await?;
    let read = |check: &Value| {
        Some(CutOff {
            node: check["Node"].as_str()?.to_owned(),
            blocked: Blocked::read(check["Notes"].as_str()?)?,
            text: check["Output"].as_str()?.to_owned(),
        })
    };
    Ok(checks.iter().filter(|check| check["CheckID"] == GOSSIP_PORT_CHECK).filter_map(read).collect())
}

/// Returns the names of the voters, or of the learners, that have had no recent contact with the leader.
fn out_of_contact(report: &Value, is_voter: bool) -> impl Iterator<Item = String> {
    let servers =
        report["Servers"].as_array().into_iter().flatten().filter(move |server| server["Voter"] == is_voter);
    let silent = servers.filter(|server| {
        let has_contact = server["LastContactMs"].as_u64().is_some_and(|millis| millis <= CONTACT_MILLIS_MAX);
        server["Leader"] != true && !has_contact
    });
    silent.filter_map(|server| server["Node"].as_str().map(str::to_owned))
}
