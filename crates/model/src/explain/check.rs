//! The link of the checks: which one keeps an instance out of DNS, and what to do about it.

use std::sync::Arc;

use super::Facts;
use super::instances::{Found, container_of};
use super::report::{Link, Step};
use crate::catalog::{Check, SERF_HEALTH, Status, key_of};
use crate::health::{NODE_MAINTENANCE, maintenance_id};
use crate::registration::Hidden;
use crate::registration::checks::health_check_id;
use crate::shell::quote;
use crate::url::escape;

/// Where an agent's API is on its own machine, unless it was told otherwise.
const USUAL_API: &str = "http://127.0.0.1:8500";

/// Judges the checks of an instance and of its machine.
pub(super) fn of_instance(facts: &Facts<'_>, found: &Found<'_>) -> Link {
    judge(facts, found.node, &found.checks, container_of(found.service))
}

/// Judges the checks of a machine, or of an instance on it.
pub(super) fn judge(facts: &Facts<'_>, node: &str, checks: &[&Arc<Check>], container: Option<&str>) -> Link {
    let with = |status: Status| checks.iter().copied().filter(move |check| check.status == status);
    let is_dead = facts.view.hidden.contains(&key_of(node))
        || with(Status::Critical).any(|check| check.check_id == SERF_HEALTH);
    if is_dead {
        return Link::missing(
            Step::Check,
            format!("the machine {node} does not answer: it is off, or cut off from the others"),
            format!("start it; if it is gone for good: `corediscover force-leave {}`", quote(node)),
        );
    }
    // What somebody switched off on purpose explains more than a check that fails because of it.
    if let Some(check) = with(Status::Critical).min_by_key(|check| !is_maintenance(check)) {
        let more = match with(Status::Critical).count() - 1 {
            0 => String::new(),
            more => format!(", and {more} more"),
        };
        let (text, remedy) = failure(facts, node, check, container);
        let output = if is_maintenance(check) { &check.notes } else { &check.output };
        return Link::missing(Step::Check, text + &more, remedy).with_output(output);
    }
    let Some(check) = with(Status::Warning).next() else {
        let text = if checks.is_empty() { "it has none, so it counts as healthy" } else { "all pass" };
        return Link::fine(Step::Check, text);
    };
    let text = format!("{} has a warning", name_of(check, node));
    let link = if facts.view.policy.only_passing {
        let remedy = "repair it, or remove `dns_config.only_passing` from the agent's configuration";
        Link::missing(Step::Check, text + ", and this agent only gives out what passes", remedy)
    } else {
        Link::doubtful(Step::Check, text, "")
    };
    link.with_output(&check.output)
}

fn is_maintenance(check: &Check) -> bool {
    check.check_id == maintenance_id(&check.service_id)
}

/// `alive`, or `disk` of m1 for a check that belongs to the machine.
fn name_of(check: &Check, node: &str) -> String {
    let name = if check.name.is_empty() { &check.check_id } else { &check.name };
    if check.is_node_level() { format!("`{name}` of {node}") } else { format!("`{name}`") }
}

/// What is wrong, and the remedy.
fn failure(facts: &Facts<'_>, node: &str, check: &Check, container: Option<&str>) -> (String, String) {
    let api = if node.eq_ignore_ascii_case(facts.view.agent) { facts.api } else { USUAL_API };
    let put = |path: &str| format!("`curl -X PUT {}`", quote(&format!("{api}/v1/agent/{path}")));
    if is_maintenance(check) {
        if let Some((container, hidden)) = container.zip(Hidden::of_reason(&check.notes)) {
            let command = match hidden {
                Hidden::Paused => "unpause",
                Hidden::Stopping => "start",
            };
            let remedy = format!("`docker {command} {}` on {node}", quote(container));
            return (hidden.reason().to_owned(), remedy);
        }
        let (what, path) = if check.check_id == NODE_MAINTENANCE {
            (format!("the machine {node}"), "maintenance?enable=false".to_owned())
        } else {
            let id = escape(&check.service_id);
            ("the service".to_owned(), format!("service/maintenance/{id}?enable=false"))
        };
        return (format!("{what} is in maintenance"), format!("end it on {node}: {}", put(&path)));
    }
    let name = name_of(check, node);
    if let Some(container) = container.filter(|_| check.check_id == health_check_id(&check.service_id)) {
        let remedy = format!("`docker logs {}` on {node} may say why", quote(container));
        return ("the container's HEALTHCHECK does not pass".to_owned(), remedy);
    }
    let state = if check.output.is_empty() { "has not passed yet" } else { "is critical" };
    let remedy = match check.kind.as_str() {
        "ttl" => {
            let pass = put(&format!("check/pass/{}", escape(&check.check_id)));
            format!("the program that reports it has to run; by hand on {node}: {pass}")
        }
        "http" | "tcp" | "udp" | "grpc" | "h2ping" => {
            format!("make the service answer {node}, whose agent asks it")
        }
        "script" | "docker" => {
            format!("the check's command has to end with exit code 0 when the agent of {node} runs it")
        }
        "os_service" => format!("`systemctl status` on {node} may say why the unit does not run"),
        "alias" => "repair what it follows, which is named in its output".to_owned(),
        _ => "whoever registered this check has to report that it passes".to_owned(),
    };
    (format!("{name} {state}"), remedy)
}
