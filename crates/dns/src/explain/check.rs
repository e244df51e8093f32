//! Builds the check step of a chain, which names the check that keeps an instance out of DNS and how to fix it.

use std::sync::Arc;

use corediscover_base::shell::quote;
use corediscover_base::url::escape;
use corediscover_catalog::health::{NODE_MAINTENANCE, maintenance_id};
use corediscover_catalog::state::{Check, SERF_HEALTH, Status, key_of};
use corediscover_registration::Hidden;
use corediscover_registration::checks::health_check_id;
use corediscover_registration::service::WITHDRAWAL_REASON;

use super::Facts;
use super::instances::{FoundInstance, container_of};
use super::report::{Link, Step};

/// The default address of an agent's HTTP API, as seen from its own machine.
const DEFAULT_API: &str = "http://127.0.0.1:8500";

/// Evaluates the checks of an instance and of its node.
pub(super) fn of_instance(facts: &Facts<'_>, found: &FoundInstance<'_>) -> Link {
    judge(facts, found.node, &found.checks, container_of(found.service))
}

/// Evaluates the checks of a node, or of an instance on it.
pub(super) fn judge(facts: &Facts<'_>, node: &str, checks: &[&Arc<Check>], container: Option<&str>) -> Link {
    let with = |status: Status| checks.iter().copied().filter(move |check| check.status == status);
    let is_dead = facts.view.hidden.contains(&key_of(node))
        || with(Status::Critical).any(|check| check.check_id == SERF_HEALTH);
    if is_dead {
        return Link::missing(
            Step::Check,
            format!("the machine {node} is unreachable: it is down or disconnected from the cluster"),
            format!(
                "start the machine; if it is permanently gone, run `corediscover force-leave {}`",
                quote(node)
            ),
        );
    }
    // Report maintenance mode first, because other checks may be failing as a result of it. Next comes a
    // check whose output shows the cause.
    let rank = |check: &&Arc<Check>| (!is_maintenance(check), output_of(facts, node, check).is_empty());
    if let Some(check) = with(Status::Critical).min_by_key(rank) {
        let more = match with(Status::Critical).count() - 1 {
            0 => String::new(),
            more => format!(" (and {more} more critical)"),
        };
        let (text, remedy) = failure(facts, node, check, container);
        return Link::missing(Step::Check, text + &more, remedy).with_output(output_of(facts, node, check));
    }
    let Some(check) = with(Status::Warning).next() else {
        let text = if checks.is_empty() {
            "no checks are defined, which counts as healthy"
        } else {
            "all checks pass"
        };
        return Link::fine(Step::Check, text);
    };
    let text = format!("{} has a warning", name_of(check, node));
    let link = if facts.view.policy.only_passing {
        let remedy = "fix the cause of the warning, or remove `dns_config.only_passing` from the agent's configuration";
        Link::missing(Step::Check, text + ", and this agent returns only passing instances", remedy)
    } else {
        Link::doubtful(Step::Check, text, "")
    };
    link.with_output(output_of(facts, node, check))
}

/// Returns a check's latest output, or the reason for maintenance. The agent that runs a check has newer output
/// than the catalog, because it delays updates that leave the status unchanged.
fn output_of<'a>(facts: &Facts<'a>, node: &str, check: &'a Check) -> &'a str {
    if is_maintenance(check) {
        return &check.notes;
    }
    let local = facts.checks.get(&check.check_id).filter(|local| {
        node.eq_ignore_ascii_case(facts.view.agent)
            && local.status == check.status
            && !local.output.is_empty()
    });
    local.map_or(&check.output, |local| &local.output)
}

fn is_maintenance(check: &Check) -> bool {
    check.check_id == maintenance_id(&check.service_id)
}

/// Formats a check's name: `` `alive` `` for a service check, `` `disk` of m1 `` for a node check.
fn name_of(check: &Check, node: &str) -> String {
    let name = if check.name.is_empty() { &check.check_id } else { &check.name };
    if check.is_node_level() { format!("`{name}` of {node}") } else { format!("`{name}`") }
}

/// Returns a description of a critical check and a hint on how to fix it.
fn failure(facts: &Facts<'_>, node: &str, check: &Check, container: Option<&str>) -> (String, String) {
    let api = if node.eq_ignore_ascii_case(facts.view.agent) { facts.api } else { DEFAULT_API };
    let put = |path: &str| format!("`curl -X PUT {}`", quote(&format!("{api}/v1/agent/{path}")));
    if is_maintenance(check) {
        if check.notes == WITHDRAWAL_REASON {
            return (
                "it is about to be stopped".to_owned(),
                "wait until its restart, update or move has ended".to_owned(),
            );
        }
        if let Some((container, hidden)) = container.zip(Hidden::of_reason(&check.notes)) {
            let command = match hidden {
                Hidden::Paused => "unpause",
                Hidden::Stopping => "start",
            };
            let remedy = format!("run `docker {command} {}` on {node}", quote(container));
            return (hidden.reason().to_owned(), remedy);
        }
        let (what, path) = if check.check_id == NODE_MAINTENANCE {
            (format!("the machine {node}"), "maintenance?enable=false".to_owned())
        } else {
            let id = escape(&check.service_id);
            ("the service".to_owned(), format!("service/maintenance/{id}?enable=false"))
        };
        return (
            format!("{what} is in maintenance mode"),
            format!("to disable it, run {} on {node}", put(&path)),
        );
    }
    let name = name_of(check, node);
    if let Some(container) = container.filter(|_| check.check_id == health_check_id(&check.service_id)) {
        let remedy = format!("run `docker logs {}` on {node} to look for the cause", quote(container));
        return ("the container's HEALTHCHECK is not passing".to_owned(), remedy);
    }
    let state = if output_of(facts, node, check).is_empty() { "has not passed yet" } else { "is critical" };
    let remedy = match check.kind.as_str() {
        "ttl" => {
            let pass = put(&format!("check/pass/{}", escape(&check.check_id)));
            format!(
                "start the program that updates this TTL check, or update it manually with {pass} on {node}"
            )
        }
        "http" | "tcp" | "udp" | "grpc" | "h2ping" => {
            format!("the agent on {node} runs this check; fix the service or the check's target")
        }
        "docker" => format!(
            "the check's container must be running on {node}, and its command must exit with status 0"
        ),
        "script" => {
            format!("the check's command must exit with status 0 when the agent on {node} runs it")
        }
        "os_service" => format!(
            "run `systemctl status` on {node} to see whether the unit exists, and why it is not running"
        ),
        "alias" => "fix the aliased service or check that the output names".to_owned(),
        _ => "the client that registered this check must update its status to passing".to_owned(),
    };
    (format!("{name} {state}"), remedy)
}
