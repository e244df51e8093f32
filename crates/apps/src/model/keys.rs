//! The table of Compose keys. A key that is not in it is refused, so that none is dropped silently.

use serde_json::Value;

use super::Problem;
use super::compose::{Project, is_unset};

const EXTENSIONS: &str =
    "x-routes x-backup x-proxy-protocol x-drain x-job x-pinned x-restart-unhealthy x-schedule x-shared";
const TOGETHER: &str = "x-together";
const BACKUP_KEYS: [&str; 5] = ["every", "pause", "exclude", "dump", "restore"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Support {
    /// The key applies, with everything below it. The text describes any difference from Compose.
    Used(&'static str),
    /// The key has no meaning in a cluster, for this reason.
    Ignored(&'static str),
    /// The reason, and the fix.
    Refused(&'static str, &'static str),
}

use Support::{Ignored, Refused, Used};

const REMOVE: &str = "remove the key";

/// Each row has paths, separated by spaces. `*` stands for any name, and lists are transparent.
const SERVICE_KEYS: &[(&str, Support)] = &[
    (
        "annotations cap_add cap_drop cgroup cgroup_parent command cpu_period cpu_quota cpu_rt_period cpu_rt_runtime \
         cpu_shares cpus cpuset device_cgroup_rules devices dns_opt dns_search domainname entrypoint env_file \
         environment expose extends extra_hosts gpus group_add hostname init label_file labels logging mem_limit \
         mem_swappiness memswap_limit oom_kill_disable oom_score_adj pids_limit privileged profiles read_only runtime \
         security_opt shm_size stdin_open stop_grace_period stop_signal storage_opt sysctls tmpfs tty ulimits user \
         userns_mode uts working_dir",
        Used("As in Compose."),
    ),
    ("image pull_policy", Used("The tag is resolved to a digest, which all replicas run.")),
    ("build", Used("The image is built on your computer, and sent to the machines over SSH.")),
    ("platform", Used("It applies to the build and to the first pull.")),
    (
        "healthcheck",
        Used(
            "It is also the service's check in the catalog. A replica without data is restarted if it stays unhealthy.",
        ),
    ),
    ("container_name links networks.*.aliases", Used("These are further names of the service in DNS.")),
    ("dns", Used("If the application has several services, the cluster's resolver is asked first.")),
    ("depends_on", Used("The order holds during a deployment. A dependent service is not restarted.")),
    (
        "restart deploy.restart_policy.condition deploy.restart_policy.delay",
        Used("By default, a container is restarted unless it ends by itself with status 0."),
    ),
    (
        "ports.target ports.published ports.protocol ports.host_ip ports.mode ports.name ports.app_protocol",
        Used(
            "A TCP port without an address opens on every machine. Other ports open on the replica's machine.",
        ),
    ),
    (
        "volumes.type volumes.source volumes.target volumes.read_only volumes.consistency volumes.tmpfs \
         volumes.bind.selinux volumes.bind.propagation volumes.bind.create_host_path volumes.volume.nocopy",
        Used("Data pins the service to its machine. Local files travel with the service."),
    ),
    ("volumes_from", Used("It must name a service of the project.")),
    (
        "secrets configs",
        Used("They travel with the service. `uid`, `gid` and `mode` apply, and the default mode is 0444."),
    ),
    (
        "network_mode",
        Used("`host`, `none`, `bridge`, and the name of a service or container of the project work."),
    ),
    ("ipc pid", Used("A service can join the namespaces of one other service, and stays on its machine.")),
    ("scale deploy.replicas deploy.mode", Used("Replicas are spread over the machines.")),
    (
        "deploy.endpoint_mode",
        Used("With `dnsrr`, the service's names resolve to its containers instead of stable addresses."),
    ),
    ("deploy.placement.constraints", Used("`node.hostname == NAME` and `node.labels.KEY == VALUE` work.")),
    ("deploy.placement.max_replicas_per_node", Used("The only supported value is 1.")),
    (
        "mem_reservation deploy.resources.reservations.memory",
        Used("The machine also needs that much unreserved memory."),
    ),
    (
        "deploy.resources.limits.cpus deploy.resources.limits.memory deploy.resources.limits.pids \
         deploy.resources.reservations.devices",
        Used("As in Compose."),
    ),
    (
        "deploy.update_config.order deploy.update_config.parallelism",
        Used("By default, one new replica starts before an old one stops."),
    ),
    ("deploy.update_config.monitor", Used("An update is undone if a new replica fails within this time.")),
    (
        "deploy.update_config.failure_action",
        Used(
            "After a failed deployment, `rollback` also returns a service whose data has no backups to its old version. With \
             `pause` or `continue`, a service with data keeps the new one.",
        ),
    ),
    (EXTENSIONS, Used("These are corediscover's extensions.")),
    ("attach develop", Ignored("it is for development with `docker compose up`")),
    (
        "deploy.labels deploy.placement.preferences deploy.resources.reservations.cpus",
        Ignored("only Swarm applies it"),
    ),
    (
        "deploy.rollback_config deploy.update_config.delay deploy.update_config.max_failure_ratio",
        Ignored("an update waits for each replica's health, and is undone at the first failure"),
    ),
    (
        "deploy.restart_policy.max_attempts deploy.restart_policy.window",
        Ignored("a failing replica is restarted without a limit"),
    ),
    ("cpu_count cpu_percent credential_spec isolation", Ignored("it is for Windows containers")),
    ("networks.*.priority", Ignored("networks are connected in the order of their names")),
    (
        "networks.*.ipv4_address networks.*.ipv6_address networks.*.link_local_ips networks.*.mac_address",
        Used("The network then exists only on one machine, with all of its services."),
    ),
    (
        "mac_address",
        Refused("Docker has deprecated it", "move the key into the service's entry for one network"),
    ),
    (
        "external_links",
        Refused(
            "the other container may be on another machine",
            "put both services into an external network",
        ),
    ),
    (
        "post_start pre_stop",
        Refused("lifecycle hooks are not supported", "run the command in the entrypoint, or in a job"),
    ),
    (
        "volumes.volume.subpath",
        Refused("Docker before 26 would mount the whole volume", "use a separate volume"),
    ),
    ("blkio_config", Refused("device names differ between machines", REMOVE)),
    ("models provider use_api_socket", Refused("it needs Compose on the machine", REMOVE)),
];

const OTHER_KEYS: &[(&str, Support)] = &[
    ("name version include", Used("As in Compose.")),
    (TOGETHER, Used("It keeps all services on one machine.")),
    (
        "networks.*.name networks.*.external networks.*.driver networks.*.attachable networks.*.internal",
        Used(
            "A network spans the cluster, unless its driver is neither `bridge` nor `overlay`. An external one is then created if necessary.",
        ),
    ),
    (
        "volumes.*.name volumes.*.external volumes.*.driver volumes.*.driver_opts volumes.*.labels",
        Used(
            "A volume on NFS or CIFS, or of another driver than `local`, does not pin its service. The driver and the \
             options of an existing volume cannot change.",
        ),
    ),
    (
        "secrets.*.name secrets.*.file secrets.*.environment configs.*.name configs.*.file configs.*.environment \
         configs.*.content",
        Used("The content is read on your computer."),
    ),
    (
        "networks.*.ipam networks.*.driver_opts networks.*.labels networks.*.enable_ipv4 networks.*.enable_ipv6",
        Ignored("the cluster configures the networks that span it. It applies to a network on one machine"),
    ),
    ("secrets.*.labels configs.*.labels", Ignored("only Swarm applies it")),
    (
        "secrets.*.external configs.*.external",
        Refused("the cluster has no store of Swarm's objects", "use `file:` or `environment:`"),
    ),
];

/// Returns a note for each key that has no effect, and adds a problem for each key that is refused.
pub fn check(project: &Project, problems: &mut Vec<Problem>) -> Vec<String> {
    let services = &project.document["services"];
    let mut walk = Walk { rows: SERVICE_KEYS, services, notes: Vec::new(), problems };
    for (name, service) in entries(services) {
        walk.visit(&format!("services.{name}."), &[], service);
        for (label, _) in entries(&service["labels"]).filter(|(label, _)| is_extension(label)) {
            walk.refuse_extension(&format!("services.{name}.labels.{label}"), label);
        }
    }
    walk.rows = OTHER_KEYS;
    for (key, value) in entries(&project.document).filter(|(key, _)| *key != "services") {
        walk.visit_key("", &[key], value);
    }
    walk.notes.dedup();
    walk.notes
}

fn entries(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

struct Walk<'a> {
    rows: &'static [(&'static str, Support)],
    services: &'a Value,
    notes: Vec<String>,
    problems: &'a mut Vec<Problem>,
}

impl Walk<'_> {
    fn visit(&mut self, root: &str, path: &[&str], value: &Value) {
        for item in value.as_array().into_iter().flatten() {
            self.visit(root, path, item);
        }
        for (key, value) in entries(value) {
            self.visit_key(root, &[path, &[key]].concat(), value);
        }
    }

    fn visit_key(&mut self, root: &str, path: &[&str], value: &Value) {
        // `false` is a choice for our own switches, so a misspelled one is reported too.
        if is_unset(value)
            && !(value.is_boolean() && path.last().is_some_and(|key| key.starts_with("x-")))
            && !has_extension(value)
        {
            return;
        }
        let place = format!("{root}{}", path.join("."));
        let patterns =
            self.rows.iter().flat_map(|(paths, support)| paths.split(' ').map(move |one| (one, *support)));
        let matches = |pattern: &str| {
            pattern.split('.').count() >= path.len()
                && pattern.split('.').zip(path).all(|(wanted, key)| wanted == "*" || wanted == *key)
        };
        let found = patterns.into_iter().find(|(pattern, _)| matches(pattern));
        match found {
            Some((pattern, _)) if pattern.split('.').count() > path.len() => self.visit(root, path, value),
            Some((_, Used(_))) => {}
            Some((_, Ignored(reason))) => self.notes.push(format!("{place} has no effect, because {reason}")),
            Some((_, Refused(reason, fix))) => self.problems.push(Problem::new(place, reason, fix)),
            None if path.last().is_some_and(|key| key.starts_with("x-")) => match path {
                [key] if root.is_empty() && self.is_anchor(key, value) => {}
                _ => self.refuse_extension(&place, path[path.len() - 1]),
            },
            None => self.problems.push(Problem::new(place, "this key is not supported", REMOVE)),
        }
    }

    /// Whether a top-level extension holds a YAML anchor. Compose has resolved it, so only its uses can show that.
    fn is_anchor(&self, key: &str, value: &Value) -> bool {
        let is_merged =
            entries(self.services).any(|(_, service)| service.get(key).is_some_and(Value::is_object));
        match value {
            Value::Bool(_) => false,
            _ if is_merged || contains(self.services, value) => true,
            Value::Object(keys) => keys.keys().any(|key| !BACKUP_KEYS.contains(&key.as_str())),
            _ => !is_extension(key),
        }
    }

    /// A misplaced `x-backup` or `x-schedule` would leave the operator with a false belief.
    fn refuse_extension(&mut self, place: &str, key: &str) {
        let fix = intended_extension(key)
            .map(|meant| format!("write {meant}, or rename the key if it is for another tool"));
        self.problems.extend(fix.map(|fix| Problem::new(place, "the key would have no effect", fix)));
    }
}

fn contains(outer: &Value, wanted: &Value) -> bool {
    let mut inner = entries(outer).map(|(_, value)| value).chain(outer.as_array().into_iter().flatten());
    outer == wanted || inner.any(|value| contains(value, wanted))
}

fn is_extension(key: &str) -> bool {
    EXTENSIONS.split(' ').chain([TOGETHER]).any(|known| known == key)
}

/// Other tools have extensions too, so only one that resembles ours is reported.
fn intended_extension(key: &str) -> Option<String> {
    if let Some(option @ ("allow" | "timeout")) = key.strip_prefix("x-") {
        return Some(format!("`{option}` in an entry of x-routes"));
    }
    let key = if ["x-cron", "x-crontab"].contains(&key) { "x-schedule" } else { key };
    let is_similar = |known: &&str| {
        strsim::osa_distance(known, &key.replace('_', "-")) <= 1
            || (key.len() >= "x-pin".len() && known.starts_with(key))
    };
    Some(match EXTENSIONS.split(' ').chain([TOGETHER]).find(is_similar)? {
        TOGETHER => format!("{TOGETHER} at the top level of the file"),
        similar => format!("{similar} directly in the service"),
    })
}

fn has_extension(value: &Value) -> bool {
    entries(value).any(|(key, inner)| key.starts_with("x-") || has_extension(inner))
}

/// The page `docs/compose-keys.md`.
pub fn reference() -> String {
    let table = |rows: &[(&str, Support)]| -> String {
        let row = |(paths, support): &(&str, Support)| {
            let keys: Vec<String> = paths.split(' ').map(|path| format!("`{path}`")).collect();
            let (status, text) = match support {
                Used(text) => ("used", (*text).to_owned()),
                Ignored(reason) => ("no effect", format!("It has no effect, because {reason}.")),
                Refused(reason, fix) => {
                    ("refused", format!("It is refused, because {reason}. To continue, {fix}."))
                }
            };
            format!("| {} | {status} | {text} |\n", keys.join(", "))
        };
        format!("| Key | Status | Details |\n|---|---|---|\n{}", rows.iter().map(row).collect::<String>())
    };
    format!(
        "# Compose keys\n\nThis page shows how [`corediscover deploy`](applications.md) treats each key of a Compose \
         file.\nA key without effect gets a note. A key that is not listed is refused, unless it begins with `x-` and does not resemble one of ours.\n\n\
         ## Keys of a service\n\n{}\n## Other keys\n\n{}",
        table(SERVICE_KEYS),
        table(OTHER_KEYS)
    )
}
