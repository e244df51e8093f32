//! The rules for a service's machines, and the way in which it is updated.

use corediscover_catalog::schedule::STOP_TIMEOUT;
use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{entries, integer, texts};
use crate::model::unit::{Description, is_literal};

/// A smaller reservation has no effect on placement.
const RESERVATION_BYTES_MIN: u64 = 1 << 20;
const CONSTRAINTS: &str = "deploy.placement.constraints";

/// Whether two services need the same machine.
fn are_linked(one: &Builder<'_>, other: &Builder<'_>) -> bool {
    let follows =
        |one: &Builder<'_>, other: &Builder<'_>| one.description.follows.as_deref() == Some(other.name);
    let shares_data = one.description.stores("1").any(|(own, writes)| {
        other
            .description
            .stores("1")
            .any(|(theirs, they_write)| (writes || they_write) && own.overlaps(&theirs))
    });
    follows(one, other) || follows(other, one) || shares_data
}

/// Completes the rules of all services.
pub(super) fn place(builders: &mut [Builder<'_>]) -> Result<(), Problem> {
    for builder in &mut *builders {
        builder.add_rules()?;
    }
    let pairs = (0..builders.len()).flat_map(|one| (0..builders.len()).map(move |other| (one, other)));
    let links: Vec<(usize, usize)> =
        pairs.filter(|(one, other)| one != other && are_linked(&builders[*one], &builders[*other])).collect();
    // A service that only reads another one's data, or joins its network, stays with it.
    let is_pinned = |builders: &[Builder<'_>], at: usize| builders[at].description.rules.pinned;
    while let Some((_, other)) =
        links.iter().find(|(one, other)| is_pinned(builders, *one) && !is_pinned(builders, *other))
    {
        let builder = &mut builders[*other];
        if builder.description.rules.global || builder.service["x-pinned"] == false {
            let key = if builder.description.rules.global { "deploy.mode" } else { "x-pinned" };
            let reason = "the service shares data or a network namespace with a pinned service, so it needs that machine";
            return Err(builder.problem(key, reason, "remove the key, or the shared mount"));
        }
        builder.description.rules.pinned = true;
    }
    let leaders: Vec<String> =
        builders.iter().filter_map(|builder| builder.description.follows.clone()).collect();
    for builder in builders {
        let is_leader = leaders.iter().any(|leader| leader == builder.name);
        builder.choose_update(is_leader)?;
        builder.note_machine_paths();
        builder.note_restarts();
    }
    Ok(())
}

impl Builder<'_> {
    pub(super) fn replicas(&self) -> u32 {
        let count = integer(&self.service["deploy"]["replicas"]).or_else(|| integer(&self.service["scale"]));
        let count = count.map_or(1, |count| u32::try_from(count).unwrap_or(u32::MAX));
        if self.description.rules.global { count.min(1) } else { count }
    }

    /// 0 means all replicas at once.
    pub(super) fn parallelism(&self) -> u32 {
        let count = integer(&self.service["deploy"]["update_config"]["parallelism"]);
        count.map_or(1, |count| u32::try_from(count).unwrap_or_default())
    }

    fn add_rules(&mut self) -> Result<(), Problem> {
        let (service, deploy) = (self.service, &self.service["deploy"]);
        for key in ["x-pinned", "x-job", "x-restart-unhealthy"] {
            if !service[key].is_null() && !service[key].is_boolean() {
                return Err(self.problem(key, "it must be true or false", "write it without quotes"));
            }
        }
        let global = match deploy["mode"].as_str() {
            None | Some("replicated" | "replicated-job") => false,
            Some("global") if !self.description.is_job => true,
            Some(mode) => {
                let reason = format!("`{mode}` is not supported for this service");
                return Err(self.problem("deploy.mode", reason, "remove the key"));
            }
        };
        for constraint in texts(&deploy["placement"]["constraints"]) {
            self.add_constraint(&constraint)?;
        }
        let memory = integer(self.host_config("MemoryReservation")).map(i64::unsigned_abs);
        // A volume that is only read may still hold data, which is on one machine.
        let has_data =
            self.description.mounts.iter().any(|mount| mount.is_writable || !mount.source.starts_with('/'));
        let rules = &mut self.description.rules;
        rules.global = global;
        rules.memory = memory.filter(|bytes| *bytes >= RESERVATION_BYTES_MIN);
        rules.pinned = !global && service["x-pinned"].as_bool().unwrap_or(has_data);
        Ok(())
    }

    fn add_constraint(&mut self, constraint: &str) -> Result<(), Problem> {
        let is_word = |word: &str| !word.is_empty() && is_literal(word) && !word.contains(['=', '\'']);
        let pair = constraint.split_once("==").map(|(key, value)| (key.trim(), value.trim()));
        let (key, value) = match pair.filter(|(key, value)| is_word(key) && is_word(value)) {
            Some(("node.hostname", value)) => (HOSTNAME_KEY, value),
            Some((key, value)) if key.starts_with("node.labels.") => (&key["node.labels.".len()..], value),
            Some(("node.role", _) | ("node.platform.os", "linux")) => {
                self.note(
                    CONSTRAINTS,
                    format!("`{constraint}` has no effect, because all machines are alike in that"),
                );
                return Ok(());
            }
            _ => {
                let fix =
                    "write `node.hostname == NAME`, or `node.labels.KEY == VALUE` for a machine's metadata";
                return Err(self.problem(CONSTRAINTS, format!("`{constraint}` is not supported"), fix));
            }
        };
        let earlier = self.description.rules.metadata.insert(key.to_owned(), [value.to_owned()].into());
        if earlier.is_some_and(|values| !values.contains(value)) {
            return Err(self.problem(
                CONSTRAINTS,
                format!("no machine can have two values of {key}"),
                "remove one of them",
            ));
        }
        Ok(())
    }

    fn choose_update(&mut self, is_leader: bool) -> Result<(), Problem> {
        let (deploy, replicas) = (&self.service["deploy"], self.replicas());
        let is_paired = is_leader || self.description.follows.is_some();
        if (is_paired || self.description.is_job) && (replicas > 1 || self.description.rules.global) {
            let reason = "a job, and services that share a network namespace, can have only one replica";
            return Err(self.problem("deploy.replicas", reason, "remove the key"));
        }
        // More replicas look like more availability, but two databases on one volume destroy its data.
        if replicas > 1 && self.description.shares_data() && self.service["x-pinned"].is_null() {
            let reason = "all replicas would run on one machine, and write to the same files";
            let fix =
                "use one replica for a database. If the program can share its files, add `x-pinned: true`";
            return Err(self.problem("deploy.replicas", reason, fix));
        }
        let limit = integer(&deploy["placement"]["max_replicas_per_node"]).unwrap_or_default();
        if limit > 1 {
            let fix = "remove the key; replicas are spread over the machines anyway";
            return Err(self.problem("deploy.placement.max_replicas_per_node", "only 1 is supported", fix));
        }
        let exclusive = self.writes_shared_storage && replicas == 1 && self.service["x-pinned"] != false;
        let Description { rules, exposures, is_job, is_in_place, is_one_per_machine, .. } =
            &mut self.description;
        rules.exclusive = exclusive && !rules.global && !rules.pinned && !*is_job;
        *is_one_per_machine = limit == 1
            || self.service["network_mode"] == "host"
            || exposures.iter().any(|exposure| exposure.is_host() && exposure.socket().is_some());
        *is_in_place = *is_one_per_machine
            || rules.pinned
            || rules.exclusive
            || is_paired
            || deploy["update_config"]["order"] == "stop-first";
        // Two versions of a global service must not open the same files on a machine.
        let writes = self.description.mounts.iter().any(|mount| mount.is_writable);
        self.description.is_in_place |= writes;
        if self.description.is_in_place && deploy["update_config"]["order"] == "start-first" {
            self.note(
                "deploy.update_config.order",
                "the old replica stops first, because the new one needs its data or ports",
            );
        }
        if self.description.rules.exclusive && self.stop_seconds() > STOP_TIMEOUT.as_secs() {
            self.note("stop_grace_period", "a service that writes to shared storage has only 10s to stop");
        }
        Ok(())
    }

    fn note_machine_paths(&mut self) {
        let Description { rules, mounts, .. } = &self.description;
        if rules.pinned || rules.global || !rules.metadata.is_empty() || self.service["x-pinned"] == false {
            return;
        }
        for mount in mounts.clone() {
            let text = "the service may run on any machine, so each needs";
            self.note("volumes", format!("{text} {}; `x-pinned: true` keeps it on one", mount.source));
        }
    }

    fn note_restarts(&mut self) {
        let service = self.service;
        if service["restart"].as_str().is_some_and(|policy| policy.contains(':')) {
            self.note(
                "restart",
                "the number has no effect, because a failing replica is restarted without a limit",
            );
        }
        for (name, dependency) in entries(&service["depends_on"]) {
            // For these two keys, Compose adds `restart` itself.
            let is_implied = self.description.follows.as_deref() == Some(name)
                || texts(&service["links"]).iter().any(|link| link.split(':').next() == Some(name));
            if dependency["restart"] == true && !is_implied {
                let text =
                    format!("it has no effect; after an update of {name}, use `corediscover app restart`");
                self.note(&format!("depends_on.{name}.restart"), text);
            }
        }
    }
}
