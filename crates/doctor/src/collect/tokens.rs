//! Queries the local agent for the permissions and the lifetime of each unit's token.

use std::time::Duration;

use corediscover_catalog::acl::{Level, MachineToken, SecurityMode};
use corediscover_client::{Client, ClientError, Reply};
use corediscover_host::program;
use corediscover_host::unit_files::{self, UnitFile};
use corediscover_provision::model::proxy::PROXY;
use corediscover_provision::model::reboot::REBOOT;
use corediscover_provision::model::scheduler::SCHEDULER;
use corediscover_provision::model::template::TEMPLATE;
use corediscover_provision::model::tokens::TOKENS;
use corediscover_provision::model::units::{AGENT, REGISTRATOR};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::cluster::Agent;
use super::machine::{self, INSPECTION_TIMEOUT};
use super::token_files;
use crate::access::AgentAccess;
use crate::gaps::{gap, is_root};
use crate::installation::Installation;
use crate::model::coverage::{Gap, Reason};
use crate::model::tokens::{self, Origin, Permission, Problem};
use crate::model::{Finding, token_source, units};

const UNITS: [(&str, MachineToken); 5] = [
    (REGISTRATOR, MachineToken::Registrator),
    (PROXY, MachineToken::Proxy),
    (TEMPLATE, MachineToken::Template),
    (REBOOT, MachineToken::Reboot),
    (SCHEDULER, MachineToken::Root),
];
/// Total timeout for all units.
const TIMEOUT: Duration = Duration::from_secs(25);
const AUTHORIZE: &str = "/v1/internal/acl/authorize";

/// The results of the independent parts of the check, so that one gap does not discard other findings.
type Results = Vec<Result<Vec<Finding>, Gap>>;

/// Examines the machine tokens, and the token of each unit that is in use.
pub(super) async fn examine(
    settings: &Installation,
    access: &dyn AgentAccess,
    agent: Result<&Agent, Gap>,
    states: Option<&units::Facts>,
) -> Results {
    let agent = match agent {
        Ok(agent) if agent.security.default_policy != Level::Off => agent,
        Ok(_) => return vec![Err(Reason::NotApplicable.gap("ACLs are off"))],
        Err(gap) => return vec![Err(gap)],
    };
    let mut results =
        if agent.security.mode == SecurityMode::Off { Vec::new() } else { of_machine(settings, agent).await };
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    for (unit, kind) in UNITS {
        let is_unused =
            states.iter().flat_map(|all| &all.units).any(|state| state.name() == unit && !state.is_in_use());
        let Some(file) = unit_files::find(unit).filter(|_| !is_unused) else { continue };
        let examined = tokio::time::timeout_at(
            deadline,
            of_unit(settings, access, agent, (unit, kind), file, &mut results),
        )
        .await;
        if let Err(gap) = examined.map_err(gap).flatten() {
            results.push(Err(gap.reason.gap(format!("{unit}: {}", gap.detail))));
        }
    }
    results
}

async fn of_machine(settings: &Installation, agent: &Agent) -> Results {
    let mut findings = Vec::new();
    if !agent.security.tokens_ready {
        findings.push(tokens::not_ready());
    }
    if settings.has_unit(AGENT) && unit_files::find(TOKENS).is_none() {
        findings.push(tokens::missing_unit(agent.security.mode));
    }
    let paths = MachineToken::ALL.map(|token| token.path(&settings.data_dir));
    let inspect = move || -> Result<Vec<Finding>, Gap> {
        let mut exposed = Vec::new();
        for path in paths {
            exposed.extend(
                token_files::is_exposed(&path)?.then(|| tokens::exposed(&path.display().to_string())),
            );
        }
        Ok(exposed)
    };
    let exposed =
        program::within("inspect the machine tokens", INSPECTION_TIMEOUT, move || Ok(inspect())).await;
    vec![Ok(findings), exposed.map_err(gap).flatten()]
}

async fn of_unit(
    settings: &Installation,
    access: &dyn AgentAccess,
    agent: &Agent,
    (unit, kind): (&'static str, MachineToken),
    file: UnitFile,
    results: &mut Results,
) -> Result<(), Gap> {
    let mut needed = tokens::needed(kind, &agent.node);
    if kind == MachineToken::Registrator {
        let arguments = token_source::arguments(&file.texts());
        match arguments.last().and_then(|registry| registry.split_once("://")) {
            // The journal shows which KV entries this registry cannot write.
            Some((scheme, _)) if scheme.starts_with("consulkv") => needed.clear(),
            Some((scheme, _)) if !scheme.starts_with("consul") => {
                return Err(Reason::NotApplicable.gap("it does not register with an agent"));
            }
            _ => {}
        }
    }
    let mode = agent.security.mode;
    let read = move || Ok(token_files::read(unit, kind, &file, mode));
    let (mut token, secret) =
        program::within("read the token", INSPECTION_TIMEOUT, read).await.map_err(gap)??;
    // Outside a secured cluster, the agent takes the reboot lock with its own token.
    let uses_agent_token = kind == MachineToken::Reboot && token.origin == Origin::Anonymous;
    let probed = match secret.filter(|_| !uses_agent_token) {
        Some(secret) => {
            let is_anonymous = secret.is_empty();
            async {
                probe(
                    &settings.local_client(access, secret)?,
                    unit,
                    needed,
                    is_anonymous,
                    &mut token.problems,
                )
                .await
            }
            .await
        }
        None => Ok(()),
    };
    // An operator's token with neither of the two permissions for the catalog is meant for KV entries.
    let lacks_all = Problem::Lacks(tokens::needed(kind, &agent.node));
    if kind == MachineToken::Template
        && matches!(token.origin, Origin::Operator(_))
        && token.problems.contains(&lacks_all)
    {
        token.problems.retain(|problem| *problem != lacks_all);
        let detail = format!(
            "{unit} may not list all services and nodes, which templates that read only KV entries do not need"
        );
        results.push(Err(Reason::NotApplicable.gap(detail)));
    }
    results.push(Ok(token.findings(&settings.program, unit_files::find(TOKENS).is_some())));
    probed
}

/// Adds the problems of the token that `client` sends.
async fn probe(
    client: &Client,
    unit: &str,
    needed: Vec<Permission>,
    is_anonymous: bool,
    problems: &mut Vec<Problem>,
) -> Result<(), Gap> {
    match denied(client, needed).await.map_err(gap) {
        // This route needs no permission, so 403 means that the token does not exist.
        Err(gap) if gap.reason == Reason::Token => {
            problems.push(Problem::Deleted);
            return Ok(());
        }
        lacking => problems.extend(lacking?.map(Problem::Lacks)),
    }
    if !is_anonymous {
        let token: Value = match client.get_json("/v1/acl/token/self", &[("stale", "")]).await {
            // In audit mode, only this route rejects an unknown token.
            Err(ClientError::Status { code: 403, body }) if body.contains("ACL not found") => {
                problems.push(Problem::Deleted);
                return Ok(());
            }
            found => found.map_err(gap)?,
        };
        let time = |field: &str| Some(token[field].as_str()?.parse::<Timestamp>().ok()?.as_second());
        if let Some(end) = time("ExpirationTime") {
            problems.extend(Problem::of_lifetime(
                time("CreateTime").unwrap_or(0),
                end,
                Timestamp::now().as_second(),
            ));
        }
    }
    if !is_root() {
        // journalctl would succeed, and omit the entries that this user may not read.
        return Err(Reason::Root.gap("only root can search its journal for 403 responses"));
    }
    let refusals = tokens::refusals(&machine::journal_since_start(unit).await.map_err(gap)?);
    // A refusal is obsolete if the token has gained the permission since then.
    problems.extend(denied(client, refusals.into_iter().collect()).await.map_err(gap)?.map(Problem::Refused));
    Ok(())
}

/// Returns the permissions that the client's token lacks, or `None` if it has them all.
async fn denied(client: &Client, wanted: Vec<Permission>) -> Result<Option<Vec<Permission>>, ClientError> {
    let query =
        |one: &Permission| json!({"Resource": one.resource, "Access": one.access, "Segment": one.name});
    let body = wanted.iter().map(query).collect::<Value>().to_string();
    let rows: Value = client.post(AUTHORIZE, &[], body).await.and_then(Reply::accepted)?.json(AUTHORIZE)?;
    let denied = wanted.into_iter().enumerate().filter(|(at, _)| rows[*at]["Allow"] != true);
    Ok(Some(denied.map(|(_, one)| one).collect::<Vec<_>>()).filter(|denied| !denied.is_empty()))
}
