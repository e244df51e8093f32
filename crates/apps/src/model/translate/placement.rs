//! The rules for a service's machines, and the way in which it is updated.

use corediscover_catalog::schedule::STOP_TIMEOUT;
use corediscover_catalog::schedule::requirements::HOSTNAME_KEY;

use super::Builder;
use super::together::has_proxy_labels;
use crate::model::Problem;
use crate::model::compose::Integer;
use crate::model::unit::{Description, Mount, TOGETHER, is_literal};

/// A smaller reservation has no effect on placement.
const RESERVATION_BYTES_MIN: u64 = 1 << 20;
const CONSTRAINTS: &str = "deploy.placement.constraints";

/// Whether two services need the same machine.
fn are_linked(one: &Builder<'_>, other: &Builder<'_>) -> bool {
    let follows =
        |one: &Builder<'_>, other: &Builder<'_>| one.description.follows.as_deref() == Some(other.name);
    let writes_to = |one: &Builder<'_>, other: &Builder<'_>| {
        one.description
            .written("1")
            .any(|own| other.description.stores("1").any(|theirs| own.overlaps(&theirs)))
    };
    follows(one, other) || follows(other, one) || writes_to(one, other) || writes_to(other, one)
}

/// Completes the rules of all services.
pub(super) fn place(builders: &mut [Builder<'_>], is_together: bool) -> Result<(), Problem> {
    for builder in &mut *builders {
        builder.add_rules(is_together)?;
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
        if !builder.service.may_be_pinned() {
            let key = if builder.description.rules.global { "deploy.mode" } else { "x-pinned" };
            let reason =
                "the service shares data or a namespace with a pinned service, so it needs that machine";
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
        builder.note_proxy_labels();
        builder.note_restarts();
    }
    Ok(())
}

impl Builder<'_> {
    pub(super) fn replicas(&self) -> u32 {
        let count = self.service.replicas();
        if self.description.rules.global { count.min(1) } else { count }
    }

    /// 0 means all replicas at once.
    pub(super) fn parallelism(&self) -> u32 {
        let count = self.service.deploy.update_config.parallelism;
        count.map_or(1, |Integer(count)| u32::try_from(count).unwrap_or_default())
    }

    fn add_rules(&mut self, is_together: bool) -> Result<(), Problem> {
        let service = self.service;
        let global = match service.deploy.mode.as_deref() {
            None | Some("replicated" | "replicated-job") => false,
            Some("global") if !self.description.is_job => true,
            Some(mode) => {
                let reason = format!("`{mode}` is not supported for this service");
                return Err(self.problem("deploy.mode", reason, "remove the key"));
            }
        };
        for constraint in &service.deploy.placement.constraints {
            self.add_constraint(constraint)?;
        }
        if !service.may_be_pinned() && !self.description.colocations.is_empty() {
            let reason = "the service is in a network that exists only on one machine";
            return Err(self.problem("x-pinned", reason, "remove the key, or that network"));
        }
        let Description { rules, mounts, colocations, is_stateless, .. } = &mut self.description;
        colocations.extend((is_together && service.may_be_pinned()).then(|| TOGETHER.to_owned()));
        let has_data = service.extensions.pinned.unwrap_or(mounts.iter().any(Mount::is_data));
        let memory = self.container.host().memory_reservation.map(i64::unsigned_abs);
        *is_stateless = !colocations.is_empty() && !has_data && !self.writes_shared_storage;
        rules.global = global;
        rules.memory = memory.filter(|bytes| *bytes >= RESERVATION_BYTES_MIN);
        rules.pinned = !global && (has_data || !colocations.is_empty());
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
        let (deploy, replicas) = (&self.service.deploy, self.replicas());
        let is_paired = is_leader || self.description.follows.is_some();
        if (is_paired || self.description.is_job) && (replicas > 1 || self.description.rules.global) {
            let reason = "a job, and services that share a namespace, can have only one replica";
            return Err(self.problem("deploy.replicas", reason, "remove the key"));
        }
        // More replicas look like more availability, but two databases on one volume destroy its data.
        if replicas > 1 && self.has_files_of_one_writer() && self.service.extensions.pinned.is_none() {
            let reason = "all replicas would run on one machine, and write to the same files";
            let fix =
                "use one replica for a database. If the program can share its files, add `x-pinned: true`";
            return Err(self.problem("deploy.replicas", reason, fix));
        }
        let limit = deploy.placement.max_replicas_per_node;
        if limit > 1 {
            let fix = "remove the key; replicas are spread over the machines anyway";
            return Err(self.problem("deploy.placement.max_replicas_per_node", "only 1 is supported", fix));
        }
        let exclusive = self.writes_shared_storage && replicas == 1 && self.service.may_be_pinned();
        let Description { rules, exposures, is_job, is_in_place, is_one_per_machine, .. } =
            &mut self.description;
        rules.exclusive = exclusive && !rules.global && !rules.pinned && !*is_job;
        *is_one_per_machine = limit == 1
            || self.service.uses_host_network()
            || exposures.iter().any(|exposure| exposure.is_host() && exposure.socket().is_some());
        *is_in_place = *is_one_per_machine
            || rules.pinned
            || rules.exclusive
            || is_paired
            || deploy.update_config.order == "stop-first";
        self.keep_runs_apart();
        self.check_room_on_one_machine(replicas)?;
        // Two versions of a global service must not open the same files on a machine.
        let writes = self.description.mounts.iter().any(|mount| mount.is_writable);
        self.description.is_in_place |= writes || self.description.schedule.is_some();
        if self.description.is_in_place && deploy.update_config.order == "start-first" {
            self.note(
                "deploy.update_config.order",
                "the old replica stops first, because the new one needs its data or ports",
            );
        }
        if self.description.rules.exclusive && self.stop_seconds() > STOP_TIMEOUT.as_secs() {
            let subject = if self.description.schedule.is_some() {
                "a scheduled job that is not pinned"
            } else {
                "a service that writes to shared storage"
            };
            self.note("stop_grace_period", format!("{subject} has only 10s to stop"));
        }
        Ok(())
    }

    /// Whether two replicas would write to the same files, other than a directory with the project's own files.
    fn has_files_of_one_writer(&self) -> bool {
        let is_synced =
            |mount: &Mount| self.container.synced.iter().any(|synced| synced.destination == mount.source);
        self.description
            .mounts
            .iter()
            .any(|mount| mount.is_writable && !mount.source.contains("%i") && !is_synced(mount))
    }

    fn check_room_on_one_machine(&self, replicas: u32) -> Result<(), Problem> {
        let Description { rules, mounts, colocations, is_one_per_machine, .. } = &self.description;
        let has_common_data = mounts.iter().any(|mount| mount.is_data() && !mount.source.contains("%i"));
        if replicas < 2
            || !is_one_per_machine
            || !rules.pinned
            || (!has_common_data && colocations.is_empty())
        {
            return Ok(());
        }
        let cause = if has_common_data { "their data" } else { "x-together or their network" };
        Err(self.problem(
            "deploy.replicas",
            format!("each replica needs its own machine, but {cause} keeps all of them on one"),
            "use one replica. For one replica on each machine, each with its own data, set `deploy.mode: global`",
        ))
    }

    fn note_machine_paths(&mut self) {
        if !self.description.rules.pinned && self.service.may_be_pinned() {
            for mount in self.description.mounts.clone() {
                self.note("volumes", format!("the service runs on the machines that have {}", mount.source));
            }
        }
    }

    fn note_proxy_labels(&mut self) {
        let is_together = self.description.colocations.contains(TOGETHER);
        if has_proxy_labels(self.service) && self.service.extensions.routes.is_empty() && !is_together {
            self.note("labels", "the cluster's proxy does not read the labels for another proxy; x-routes gives the service a route");
        }
    }

    fn note_restarts(&mut self) {
        let service = self.service;
        if service.restart.as_ref().is_some_and(|policy| policy.contains(':')) {
            self.note(
                "restart",
                "the number has no effect, because a failing replica is restarted without a limit",
            );
        }
        for (name, dependency) in &service.depends_on {
            // For these keys, Compose adds `restart` itself.
            let is_implied = self.description.follows.as_ref() == Some(name)
                || service.links.iter().any(|link| link.split(':').next() == Some(name));
            if dependency.restart && !is_implied {
                let text = format!(
                    "it has no effect; after an update of {name}, run `corediscover app restart {}`",
                    self.name
                );
                self.note(&format!("depends_on.{name}.restart"), text);
            }
        }
    }
}
