//! Writes the unit file of a service's version, and reads it back.
//!
//! The text contains no value that could be secret, and no user's text in a command.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use corediscover_base::unit_file::unit_options;
use corediscover_catalog::schedule::STOP_TIMEOUT;
use corediscover_catalog::schedule::application::{
    ANCHOR_PREFIX, Declaration, PREFIX, PROGRAM, SECTION, UnitName,
};
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_scheduler::model::unit_data::Store;

use super::exposure::Exposure;
use super::image::Image;
use super::short_digest;

/// The time for Docker to kill and remove a container after its grace period.
const STOP_MARGIN_SECONDS: u64 = 20;
/// Begins the rules that differ between the replicas of one version.
const REPLICA_RULES: &str = "\n# The rules of this replica.\n[X-Fleet]\n";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mount {
    /// A volume or an absolute path. `%i` stands for the number of the replica.
    pub source: String,
    pub is_writable: bool,
}

/// The exit status (`EX_TEMPFAIL`) of a unit's main process whose container was stopped. With status 0, systemd would
/// take the container for a finished one.
pub const EXIT_STOPPED: u8 = 75;

/// The facts about a version that plans need. They are all in the unit's signed text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Description {
    pub image: Image,
    pub is_job: bool,
    /// The data on the machine.
    pub mounts: Vec<Mount>,
    /// The volumes that must exist already, and are never deleted.
    pub external: BTreeSet<String>,
    /// The local paths for which the operator has chosen `--files`.
    pub sent: BTreeSet<String>,
    /// The cluster's networks, each with whether other applications may join it.
    pub networks: BTreeMap<String, bool>,
    pub exposures: Vec<Exposure>,
    /// Whether an update keeps the name of each replica, and stops it first.
    pub is_in_place: bool,
    /// Whether no machine may have two replicas.
    pub is_one_per_machine: bool,
    /// The service whose network namespace the container joins.
    pub follows: Option<String>,
    pub rules: Requirements,
    /// Whether the container lasts as long as its version. Release 0.4 creates one at each start.
    pub is_lasting: bool,
    /// Whether a container that ends by itself with status 0 has finished.
    pub may_finish: bool,
    pub restarts_unhealthy: bool,
    /// The paths to which other applications may write too.
    pub shared: BTreeSet<String>,
    /// The service's names in each of its networks.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// Whether those names resolve to stable addresses.
    pub has_stable_addresses: bool,
    /// The proxy's tags for each port of the container.
    pub tags: BTreeMap<u16, BTreeSet<String>>,
    /// How long a replica that is being stopped may take to finish its requests.
    pub drain_seconds: u64,
}

/// The settings for systemd.
#[derive(Debug, Clone, Default)]
pub struct Supervision {
    /// A value of `Restart=`.
    pub restart: &'static str,
    pub restart_seconds: u64,
    pub stop_seconds: u64,
}

impl Description {
    pub fn render(&self, application: &str, service: &str, supervision: &Supervision) -> String {
        let mut lines = vec![
            "# Written by `corediscover deploy`, which replaces it. Change the Compose file instead."
                .to_owned(),
            format!("[Unit]\nDescription=Service {service} of the application {application}"),
        ];
        // With this dependency, every restart of the unit would start a Docker that the operator has stopped.
        lines.extend((!self.is_lasting).then(|| "Wants=docker.service".to_owned()));
        lines.push("After=docker.service corediscover-network.service\nStartLimitIntervalSec=0".to_owned());
        let leader =
            self.follows.as_deref().map(|service| UnitName { application, service, instance: "1" }.unit());
        // `BindsTo=` would stop this unit for good when the other one crashes, instead of restarting both.
        lines.extend(leader.iter().map(|unit| format!("PartOf={unit}\nAfter={unit}")));
        lines.push("\n[Service]".to_owned());
        let Supervision { restart, restart_seconds, stop_seconds } = supervision;
        lines.push(if self.is_job {
            "Type=oneshot\nRemainAfterExit=yes".to_owned()
        } else {
            // The start may include a pull.
            format!("Restart={restart}\nRestartSec={restart_seconds}\nTimeoutStartSec=1h")
        });
        if self.is_lasting && !self.is_job {
            lines.push(format!("SuccessExitStatus={EXIT_STOPPED}"));
            lines
                .extend((*restart == "on-failure").then(|| format!("RestartForceExitStatus={EXIT_STOPPED}")));
        }
        // systemd's SIGTERM would otherwise also reach the programs that the main process starts in order to drain.
        lines.extend((self.drain_seconds > 0).then(|| "KillMode=mixed".to_owned()));
        let timeout = if self.rules.exclusive {
            STOP_TIMEOUT.as_secs()
        } else {
            self.drain_seconds + stop_seconds + STOP_MARGIN_SECONDS
        };
        lines.push(format!("TimeoutStopSec={timeout}\nSyslogIdentifier={service}"));
        lines.extend(self.commands(application, service));
        lines.push(format!("\n[{SECTION}]"));
        lines.extend(self.declarations().into_iter().map(|(key, value)| format!("{key}={value}")));
        lines.push("\n[X-Fleet]".to_owned());
        lines.extend(leader.map(|unit| format!("MachineOf={unit}")));
        lines.extend(self.placement());
        lines.join("\n") + "\n"
    }

    fn commands(&self, application: &str, service: &str) -> Vec<String> {
        if self.is_lasting {
            return vec![
                format!("ExecStart={PROGRAM} app run-container %n"),
                format!("ExecStopPost=-{PROGRAM} app stop-container %n"),
            ];
        }
        let mut commands = vec![
            format!("ExecStartPre={PROGRAM} app create-container %n"),
            format!("ExecStart=/usr/bin/env docker start --attach {PREFIX}{application}.{service}.%i"),
            format!("ExecStopPost=-{PROGRAM} app remove-container %n"),
        ];
        // Without this command, systemd would signal only Docker's client, which does not know the stop signal.
        commands.extend((!self.is_job).then(|| format!("ExecStop=-{PROGRAM} app remove-container %n")));
        commands
    }

    fn declarations(&self) -> Vec<(&'static str, String)> {
        let Image { source, reference, content, volumes, login } = &self.image;
        let mut pairs = vec![("Source", source.clone()), (Declaration::IMAGE, reference.clone())];
        pairs.extend(content.iter().map(|digest| ("Content", digest.clone())));
        pairs.extend(volumes.iter().map(|path| ("ImageVolume", path.clone())));
        pairs.extend(login.iter().map(|registry| ("Login", registry.clone())));
        for Mount { source, is_writable } in &self.mounts {
            pairs.push((if *is_writable { Declaration::WRITES } else { Declaration::READS }, source.clone()));
        }
        pairs.extend(self.external.iter().map(|volume| ("External", volume.clone())));
        pairs.extend(self.sent.iter().map(|path| ("Sends", path.clone())));
        for (network, is_shared) in &self.networks {
            pairs.push((if *is_shared { "SharedNetwork" } else { "Network" }, network.clone()));
        }
        pairs.extend(self.exposures.iter().map(|exposure| (Declaration::EXPOSES, exposure.encode())));
        pairs.extend(self.follows.iter().map(|service| ("Follows", service.clone())));
        pairs.extend(self.shared.iter().map(|path| ("Shared", path.clone())));
        for (network, names) in &self.names {
            pairs.extend(names.iter().map(|name| (Declaration::NAME, format!("{network} {name}"))));
        }
        for (port, tags) in &self.tags {
            pairs.extend(tags.iter().map(|tag| (Declaration::TAG, format!("{port} {tag}"))));
        }
        pairs.extend((self.drain_seconds > 0).then(|| ("Drain", self.drain_seconds.to_string())));
        let flags = [
            (Declaration::STABLE, self.has_stable_addresses),
            ("Job", self.is_job),
            ("InPlace", self.is_in_place),
            ("OnePerMachine", self.is_one_per_machine),
            (Declaration::LASTING, self.is_lasting),
            ("MayFinish", self.may_finish),
            (Declaration::RESTARTS_UNHEALTHY, self.restarts_unhealthy),
        ];
        pairs
            .extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| (key, "true".to_owned())));
        pairs
    }

    fn placement(&self) -> Vec<String> {
        let Requirements { global, exclusive, pinned, memory, metadata, .. } = &self.rules;
        let mut lines = vec![if *global { "Global=true".to_owned() } else { format!("Pinned={pinned}") }];
        lines.extend(exclusive.then(|| "Exclusive=true".to_owned()));
        lines.extend(memory.map(|bytes| format!("ReserveMemory={bytes}")));
        for (key, values) in metadata {
            lines.extend(values.iter().map(|value| format!("MachineMetadata=\"{key}={value}\"")));
        }
        lines
    }

    /// The inverse of [`Self::render`]. It also reads anchors.
    pub fn parse(text: &str) -> Self {
        let options = unit_options(text);
        let all = |key: &'static str| {
            let own = options.iter().filter(move |option| option.section == SECTION && option.key == key);
            own.map(|option| option.value.clone())
        };
        let last = |key: &'static str| all(key).next_back();
        let mounts = options.iter().filter(|option| {
            option.section == SECTION
                && [Declaration::WRITES, Declaration::READS].contains(&option.key.as_str())
        });
        Self {
            image: Image {
                source: last("Source").unwrap_or_default(),
                reference: last(Declaration::IMAGE).unwrap_or_default(),
                content: last("Content"),
                volumes: all("ImageVolume").collect(),
                login: last("Login"),
            },
            is_job: last("Job").is_some(),
            mounts: mounts
                .map(|option| Mount {
                    source: option.value.clone(),
                    is_writable: option.key == Declaration::WRITES,
                })
                .collect(),
            external: all("External").collect(),
            sent: all("Sends").collect(),
            networks: all("Network")
                .map(|name| (name, false))
                .chain(all("SharedNetwork").map(|name| (name, true)))
                .collect(),
            exposures: all(Declaration::EXPOSES).filter_map(|text| Exposure::decode(&text)).collect(),
            is_in_place: last("InPlace").is_some(),
            is_one_per_machine: last("OnePerMachine").is_some(),
            follows: last("Follows"),
            is_lasting: last(Declaration::LASTING).is_some(),
            may_finish: last("MayFinish").is_some(),
            restarts_unhealthy: last(Declaration::RESTARTS_UNHEALTHY).is_some(),
            shared: all("Shared").collect(),
            names: by_first_word(all(Declaration::NAME)),
            has_stable_addresses: last(Declaration::STABLE).is_some(),
            tags: by_first_word(all(Declaration::TAG)),
            drain_seconds: last("Drain").and_then(|seconds| seconds.parse().ok()).unwrap_or_default(),
            rules: Requirements::read("app.service", text).unwrap_or_default(),
        }
    }

    /// Whether a new version may change data in a way that an older one cannot read.
    pub fn keeps_data(&self) -> bool {
        self.rules.pinned
            || self.rules.exclusive
            || (self.rules.global && self.mounts.iter().any(|mount| mount.is_writable))
    }

    /// Whether two replicas would write to the same files.
    pub fn shares_data(&self) -> bool {
        self.rules.exclusive
            || self.mounts.iter().any(|mount| mount.is_writable && !mount.source.contains("%i"))
    }

    /// The data to which one instance writes.
    pub fn written<'a>(&'a self, instance: &'a str) -> impl Iterator<Item = Store> + 'a {
        self.stores(instance).filter_map(|(store, is_writable)| is_writable.then_some(store))
    }

    /// The data of one instance, each with whether the instance writes it.
    pub fn stores<'a>(&'a self, instance: &'a str) -> impl Iterator<Item = (Store, bool)> + 'a {
        self.mounts.iter().filter_map(move |Mount { source, is_writable }| {
            Some((Store::of_source(&source.replace("%i", instance))?, *is_writable))
        })
    }
}

fn by_first_word<K: FromStr + Ord>(values: impl Iterator<Item = String>) -> BTreeMap<K, BTreeSet<String>> {
    let mut groups: BTreeMap<K, BTreeSet<String>> = BTreeMap::new();
    for value in values {
        if let Some((word, rest)) = value.split_once(' ')
            && let Ok(key) = word.parse()
        {
            groups.entry(key).or_default().insert(rest.to_owned());
        }
    }
    groups
}

/// The name of the version with this sealed text.
pub fn version_of(text: &str) -> String {
    format!("v{}", short_digest(without_replica_rules(text), 10))
}

/// The rules that depend on other services. They are no part of a version, so a new service restarts no other.
#[derive(Debug, Clone, Default)]
pub struct ReplicaRules {
    /// The patterns of the units that cannot be on the same machine.
    pub conflicts: BTreeSet<String>,
    /// The services that write to the same data.
    pub shares_data_with: BTreeSet<String>,
}

impl ReplicaRules {
    pub fn append_to(&self, text: &str) -> String {
        let Self { conflicts, shares_data_with } = self;
        if conflicts.is_empty() && shares_data_with.is_empty() {
            return text.to_owned();
        }
        let mut lines: Vec<String> =
            conflicts.iter().map(|pattern| format!("Conflicts={pattern}\n")).collect();
        lines.extend((!shares_data_with.is_empty()).then(|| format!("[{SECTION}]\n")));
        lines.extend(
            shares_data_with.iter().map(|service| format!("{}={service}\n", Declaration::SHARES_DATA_WITH)),
        );
        format!("{text}{REPLICA_RULES}{}", lines.concat())
    }
}

pub fn without_replica_rules(text: &str) -> &str {
    text.split_once(REPLICA_RULES).map_or(text, |(version, _)| version)
}

/// The name and the text of the unit whose pin records the machine of a store.
pub fn anchor(application: &str, store: &Store, is_external: bool) -> (String, String) {
    let source = store.source();
    let external = if is_external { format!("External={source}\n") } else { String::new() };
    let text = format!(
        "# Written by `corediscover deploy`. This unit never runs. Its pin records where the data is.\n\
         [Unit]\nDescription={store} of the application {application}\n\n[Service]\nExecStart=/bin/true\n\n\
         [{SECTION}]\n{}={source}\n{external}\n[X-Fleet]\nPinned=true\n",
        Declaration::WRITES
    );
    (format!("{ANCHOR_PREFIX}{application}@{}.service", short_digest(source, 12)), text)
}

/// The application to which a unit or an anchor belongs.
pub fn application_of(name: &str) -> Option<&str> {
    let anchor = || Some(name.strip_prefix(ANCHOR_PREFIX)?.split_once('@')?.0);
    UnitName::parse(name).map(|name| name.application).or_else(anchor)
}

/// Whether systemd and the scheduler's parser both read a value exactly as it is written.
pub fn is_literal(value: &str) -> bool {
    value.len() <= 1000
        && value.trim() == value
        && !value.contains(|one: char| one.is_control() || "%$`\\\"".contains(one))
}
