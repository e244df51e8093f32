//! Writes a [`Description`] as a unit file, and reads it back.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use corediscover_base::unit_file::unit_options;
use corediscover_catalog::schedule::STOP_TIMEOUT;
use corediscover_catalog::schedule::application::{Declaration, PROGRAM, SECTION, UnitName};
use corediscover_catalog::schedule::attachments::DIGEST_KEY;
use corediscover_catalog::schedule::jobs::SCHEDULE_KEY;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::volume_backups::Policy;

use super::replica_rules::SERVED_PORT_KEY;
use super::{Description, EXIT_STOPPED, Mount, Sharing, Supervision, without_replica_rules};
use crate::model::exposure::Exposure;
use crate::model::image::Image;
use crate::model::local::Remembered;
use crate::model::resources::Resource;

/// The time for Docker to kill and remove a container after its grace period.
const STOP_MARGIN_SECONDS: u64 = 20;

#[derive(Default)]
struct Lines(Vec<String>);

impl Lines {
    fn add(&mut self, key: &str, values: impl IntoIterator<Item: std::fmt::Display>) {
        self.0.extend(values.into_iter().map(|value| format!("{key}={value}")));
    }

    fn switch(&mut self, key: &str, is_set: bool) {
        self.add(key, is_set.then_some(true));
    }
}

impl Description {
    pub fn render(&self, application: &str, service: &str, supervision: &Supervision) -> String {
        let mut lines = vec![
            "# Written by `corediscover deploy`, which replaces it. Change the Compose file instead."
                .to_owned(),
            format!("[Unit]\nDescription=Service {service} of the application {application}"),
        ];
        // With `Wants=`, every restart of the unit would start a Docker that the operator has stopped.
        lines.push("After=docker.service corediscover-network.service\nStartLimitIntervalSec=0".to_owned());
        let leader =
            self.follows.as_deref().map(|service| UnitName { application, service, instance: "1" }.unit());
        // `BindsTo=` would stop this unit for good when the other one crashes, instead of restarting both.
        lines.extend(leader.iter().map(|unit| format!("PartOf={unit}\nAfter={unit}")));
        lines.push("\n[Service]".to_owned());
        let Supervision { restart, restart_seconds, stop_seconds } = supervision;
        lines.push(if self.is_job {
            "Type=oneshot\nRemainAfterExit=yes".to_owned()
        } else if self.schedule.is_some() {
            // The executor adds the timer, which starts the unit only while it is inactive.
            "Type=oneshot".to_owned()
        } else {
            // The start may include a pull.
            format!("Restart={restart}\nRestartSec={restart_seconds}\nTimeoutStartSec=1h")
        });
        if !self.runs_to_completion() {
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
        lines.push(format!("ExecStart={PROGRAM} app run-container %n"));
        lines.push(format!("ExecStopPost=-{PROGRAM} app stop-container %n"));
        lines.push(format!("\n[{SECTION}]"));
        lines.extend(self.declarations());
        lines.push("\n[X-Fleet]".to_owned());
        lines.extend(leader.map(|unit| format!("MachineOf={unit}")));
        lines.extend(self.placement());
        lines.join("\n") + "\n"
    }

    fn declarations(&self) -> Vec<String> {
        let Image { source, reference, content, volumes, login } = &self.image;
        let mut lines = Lines::default();
        lines.add("Source", [source]);
        lines.add(Declaration::IMAGE, [reference]);
        lines.add(Declaration::CONTENT, content);
        lines.add("ImageVolume", volumes);
        lines.add("Login", login);
        for Mount { source, is_writable } in &self.mounts {
            lines.add(if *is_writable { Declaration::WRITES } else { Declaration::READS }, [source]);
        }
        lines.add("External", &self.external);
        lines.0.extend(self.remembered.lines());
        lines.add("Resource", self.resources.iter().map(Resource::encode));
        for (network, sharing) in &self.networks {
            lines.add(if *sharing == Sharing::Shared { "SharedNetwork" } else { "Network" }, [network]);
        }
        lines.add("AdoptedNetwork", &self.adopted_networks);
        lines.add("Colocation", &self.colocations);
        lines.add(Declaration::NEEDS, &self.needs);
        lines.add(Declaration::EXPOSES, self.exposures.iter().map(Exposure::encode));
        lines.add("Follows", &self.follows);
        lines.add("Shared", &self.shared);
        for (network, names) in &self.names {
            lines.add(Declaration::NAME, names.iter().map(|name| format!("{network} {name}")));
        }
        for (port, tags) in &self.tags {
            lines.add(Declaration::TAG, tags.iter().map(|tag| format!("{port} {tag}")));
        }
        lines.add("Drain", Some(self.drain_seconds).filter(|seconds| *seconds > 0));
        lines.add(SCHEDULE_KEY, &self.schedule);
        lines.switch(Declaration::STABLE, self.has_stable_addresses);
        lines.switch("Job", self.is_job);
        lines.switch("InPlace", self.is_in_place);
        lines.switch("OnePerMachine", self.is_one_per_machine);
        lines.switch(Declaration::LASTING, true);
        lines.switch("MayFinish", self.may_finish);
        lines.switch(Declaration::RESTARTS_UNHEALTHY, self.restarts_unhealthy);
        lines.switch("Stateless", self.is_stateless);
        lines.switch(Declaration::BUNDLES, self.has_bundles);
        lines.0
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

    /// The inverse of [`Self::render`]. It also reads anchors, and the units of release 0.4.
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
                content: last(Declaration::CONTENT),
                volumes: all("ImageVolume").collect(),
                login: last("Login"),
            },
            is_job: last("Job").is_some(),
            schedule: last(SCHEDULE_KEY).and_then(|expression| expression.parse().ok()),
            mounts: mounts
                .map(|option| Mount {
                    source: option.value.clone(),
                    is_writable: option.key == Declaration::WRITES,
                })
                .collect(),
            external: all("External").collect(),
            remembered: Remembered::parse(|key| all(key).collect()),
            resources: all("Resource").filter_map(|text| Resource::decode(&text)).collect(),
            networks: all("Network")
                .map(|name| (name, Sharing::Private))
                .chain(all("SharedNetwork").map(|name| (name, Sharing::Shared)))
                .collect(),
            adopted_networks: all("AdoptedNetwork").collect(),
            colocations: all("Colocation").collect(),
            is_stateless: last("Stateless").is_some(),
            needs: all(Declaration::NEEDS).collect(),
            has_bundles: last(Declaration::BUNDLES).is_some(),
            exposures: all(Declaration::EXPOSES).filter_map(|text| Exposure::decode(&text)).collect(),
            is_in_place: last("InPlace").is_some(),
            is_one_per_machine: last("OnePerMachine").is_some(),
            follows: last("Follows"),
            may_finish: last("MayFinish").is_some(),
            restarts_unhealthy: last(Declaration::RESTARTS_UNHEALTHY).is_some(),
            shared: all("Shared").collect(),
            names: by_first_word(all(Declaration::NAME)),
            has_stable_addresses: last(Declaration::STABLE).is_some(),
            tags: by_first_word(all(Declaration::TAG)),
            drain_seconds: last("Drain").and_then(|seconds| seconds.parse().ok()).unwrap_or_default(),
            backup: Policy::parse(|key| all(key).collect()),
            login_digest: options
                .iter()
                .filter(|option| option.key == DIGEST_KEY)
                .nth(1)
                .map(|option| option.value.clone()),
            served_port: last(SERVED_PORT_KEY).and_then(|port| port.parse().ok()),
            rules: Requirements::read("app.service", without_replica_rules(text)).unwrap_or_default(),
        }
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
