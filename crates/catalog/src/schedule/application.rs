//! The units that `corediscover deploy` generates: their names, and their section `[X-Application]`.
//!
//! Such a unit creates its container through Docker's API, so its commands show neither the image nor the mounts.
//! The section declares them instead, and the unit's signature covers it.

use std::collections::BTreeMap;

use corediscover_base::shell::quote;
use corediscover_base::unit_file::{resolve_specifiers, unit_options};

use super::detail::moved_to;
use super::messages::Health;
use super::overview::{Overview, UnitView};
use super::rows::{Phase, Presence};

pub const SECTION: &str = "X-Application";
/// The prefix of the units that run containers, and of those containers.
pub const PREFIX: &str = "app.";
/// The prefix of the units that never run, and only keep the pin of one volume or directory.
pub const ANCHOR_PREFIX: &str = "app-data.";
/// The prefixes of the instances that run a job, and a command of `app run`.
pub const JOB_PREFIX: &str = "job-";
pub const RUN_PREFIX: &str = "run-";

/// The KV entry with the revisions of an application has this prefix and the application's name.
pub const RECORD_PREFIX: &str = "corediscover/apps/";
/// The number of replicas in one application.
pub const REPLICAS_MAX: u32 = 256;

/// A DNS label has 63 bytes, and the name of a second port adds up to six.
pub const CATALOG_NAME_BYTES_MAX: usize = 57;

/// Each application has a subdirectory for the data of its relative bind mounts.
pub const DATA_DIRECTORY: &str = "/var/lib/apps";
/// Each application has a subdirectory for its bundles, which are sent files that do not fit into the log.
pub const BUNDLE_DIRECTORY: &str = "/var/lib/apps/.bundles";

/// The start of a unit's command that runs our binary. Every way of installing it uses one of these directories.
pub const PROGRAM: &str = "/usr/bin/env PATH=/opt/bin:/usr/local/bin:/usr/bin:/bin corediscover";

/// Begins the rules that differ between the replicas of one version.
pub const RULES_HEADER: &str = "\n# The rules of this replica.\n[X-Fleet]\n";

pub fn without_replica_rules(text: &str) -> &str {
    text.split_once(RULES_HEADER).map_or(text, |(version, _)| version)
}

/// Whether a unit can change from one text to the other while it keeps running.
pub fn is_same_version(name: &str, old: &str, new: &str) -> bool {
    old == new || (name.starts_with(PREFIX) && without_replica_rules(old) == without_replica_rules(new))
}

/// The parts of a unit name of the form `app.APPLICATION.SERVICE@INSTANCE.service`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnitName<'a> {
    pub application: &'a str,
    pub service: &'a str,
    /// `NUMBER` or `VERSION-NUMBER` for a replica, `cron-1` for a scheduled job, and `VERSION` for a stored version, which never runs.
    pub instance: &'a str,
}

impl<'a> UnitName<'a> {
    pub fn parse(name: &'a str) -> Option<Self> {
        let (stem, instance) = name.strip_prefix(PREFIX)?.strip_suffix(".service")?.split_once('@')?;
        // The name of a Compose project has no dots, but that of a service may.
        let (application, service) = stem.split_once('.')?;
        Some(Self { application, service, instance })
    }

    /// The inverse of [`Self::container`].
    pub fn of_container(name: &'a str) -> Option<Self> {
        let (stem, instance) = name.strip_prefix(PREFIX)?.rsplit_once('.')?;
        let (application, service) = stem.split_once('.')?;
        Some(Self { application, service, instance })
    }

    pub fn unit(&self) -> String {
        format!("{PREFIX}{}.{}@{}.service", self.application, self.service, self.instance)
    }

    pub fn container(&self) -> String {
        format!("{PREFIX}{}.{}.{}", self.application, self.service, self.instance)
    }

    /// The name of the service in the catalog.
    pub fn catalog_name(&self) -> String {
        let name = format!("{}-{}", self.application, self.service.replace('.', "-"));
        shortened(&name.to_ascii_lowercase(), CATALOG_NAME_BYTES_MAX)
    }

    /// The version and the number of a replica. The version is empty if updates keep the replica's name.
    pub fn replica(&self) -> Option<(&'a str, u32)> {
        if self.instance.starts_with(JOB_PREFIX) || self.instance.starts_with(RUN_PREFIX) {
            return None;
        }
        let (version, number) = self.instance.rsplit_once('-').unwrap_or(("", self.instance));
        Some((version, number.parse().ok()?))
    }

    /// Whether both are replicas of the same version of a service.
    pub fn is_sibling_of(&self, other: &Self) -> bool {
        (self.application, self.service) == (other.application, other.service)
            && self.replica().zip(other.replica()).is_some_and(|(own, other)| own.0 == other.0)
    }
}

/// Replaces the end of a name that is too long with a digest of the whole name.
pub fn shortened(name: &str, bytes_max: usize) -> String {
    if name.len() <= bytes_max {
        return name.to_owned();
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    let end: String = digest.as_ref()[..4].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{end}", &name[..name.floor_char_boundary(bytes_max.saturating_sub(end.len() + 1))])
}

pub fn bundle_directory(application: &str) -> String {
    format!("{BUNDLE_DIRECTORY}/{application}")
}

/// The file that exists while a machine has all bundles of the version whose attachments have this digest.
pub fn bundle_receipt(application: &str, digest: &str) -> String {
    format!("{}/{digest}.version", bundle_directory(application))
}

/// The command that lets a pinned unit start on whatever data a machine has.
pub fn accept_data_command(unit: &str, node: &str) -> String {
    let Some(name) = UnitName::parse(unit) else {
        return format!("corediscover fleet move --without-data {} {}", quote(unit), quote(node));
    };
    let index = match name.replica() {
        Some((_, number)) if number > 1 => format!(" --index {number}"),
        _ => String::new(),
    };
    let [application, service, node] = [name.application, name.service, node].map(quote);
    format!("corediscover app -p {application} move --without-data{index} {service} {node}")
}

/// The advice for a unit whose machine has only an outdated copy, or `None` for another `reason`. Its command never
/// names that machine, because whoever pastes it would start the unit on the old data.
pub fn outdated_copy_advice(unit: &str, reason: &str) -> Option<String> {
    let node = moved_to(reason)?;
    Some(format!(
        "if {node} still has the current data, run `{}` on your workstation. Otherwise name the machine whose data you \
         want to use",
        accept_data_command(unit, node)
    ))
}

/// The assignments in the section of one unit.
#[derive(Debug, Clone, Default)]
pub struct Declaration(Vec<(String, String)>);

impl Declaration {
    pub const IMAGE: &'static str = "Image";
    /// The digest of an image that no registry is known to have.
    pub const CONTENT: &'static str = "Content";
    /// A volume or path to which the container may write.
    pub const WRITES: &'static str = "Writes";
    /// A volume or path that the container only reads.
    pub const READS: &'static str = "Reads";
    /// Set if the container lasts as long as its version. The units of release 0.4 create one at each start.
    pub const LASTING: &'static str = "Lasting";
    /// Set if the container is restarted when it stays unhealthy.
    pub const RESTARTS_UNHEALTHY: &'static str = "RestartsUnhealthy";
    /// A route or a port that the service is meant to serve.
    pub const EXPOSES: &'static str = "Exposes";
    /// A network, a space, and one of the service's names in that network.
    pub const NAME: &'static str = "Name";
    /// Set if the service's names resolve to stable addresses.
    pub const STABLE: &'static str = "StableAddresses";
    /// A port of the container, a space, and one of the proxy's tags for that port.
    pub const TAG: &'static str = "Tag";
    /// An ability that the executor must report.
    pub const NEEDS: &'static str = "Needs";
    /// Set if the machine must have the version's [`bundle_receipt`].
    pub const BUNDLES: &'static str = "Bundles";
    /// Another service of the application that may write to the same data at the same time.
    pub const SHARES_DATA_WITH: &'static str = "SharesDataWith";
    /// A volume or path that is backed up.
    pub const BACKUP: &'static str = "Backup";

    /// Returns `None` for a unit that `deploy` has not generated.
    pub fn read(name: &str, text: &str) -> Option<Self> {
        if !name.starts_with(PREFIX) && !name.starts_with(ANCHOR_PREFIX) {
            return None;
        }
        let options = unit_options(text).into_iter().filter(|option| option.section == SECTION);
        let pairs: Vec<_> =
            options.map(|option| (option.key, resolve_specifiers(name, &option.value))).collect();
        (!pairs.is_empty()).then_some(Self(pairs))
    }

    pub fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(own, _)| own == key).map(|(_, value)| value.as_str())
    }

    pub fn get<'a>(&'a self, key: &'a str) -> Option<&'a str> {
        self.all(key).last()
    }
}

/// The replicas of one service. A global service has one on each of its machines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub ready: usize,
    pub total: usize,
}

impl Overview {
    /// The units of applications that are meant to run.
    pub fn application_units(&self) -> impl Iterator<Item = (UnitName<'_>, &UnitView)> {
        let launched = self.units.iter().filter(|(_, unit)| unit.desired == Phase::Launched);
        launched.filter_map(|(name, unit)| Some((UnitName::parse(name)?, unit)))
    }

    /// Counts the replicas, by application and service. A scheduled job is listed, but has none.
    pub fn applications(&self) -> BTreeMap<&str, BTreeMap<&str, Tally>> {
        let mut found: BTreeMap<&str, BTreeMap<&str, Tally>> = BTreeMap::new();
        for (name, unit) in self.application_units().filter(|(name, _)| name.replica().is_some()) {
            let is_online =
                |node| self.machines.get(node).is_some_and(|machine| machine.presence == Presence::Online);
            let tally = found.entry(name.application).or_default().entry(name.service).or_default();
            if name.is_scheduled() {
                continue;
            }
            tally.total += unit.current().count().max(1);
            if unit.respreads_from().is_some_and(is_online) {
                tally.ready += 1;
                continue;
            }
            tally.ready += unit
                .current()
                .filter(|(node, copy)| copy.state.health == Health::Ready && is_online(*node))
                .count();
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::{Declaration, UnitName};

    #[test]
    fn only_numbered_instances_are_replicas() {
        for (instance, wanted) in [
            ("2", Some(("", 2))),
            ("v12-3", Some(("v12", 3))),
            ("v12", None),
            ("job-7", None),
            ("run-1", None),
        ] {
            let unit = format!("app.shop.Web.v2@{instance}.service");
            let name = UnitName::parse(&unit).unwrap();
            assert_eq!((name.application, name.service, name.replica()), ("shop", "Web.v2", wanted));
            assert_eq!((name.unit(), name.catalog_name().as_str()), (unit.clone(), "shop-web-v2"));
        }
    }

    #[test]
    fn section_counts_only_in_a_unit_of_an_application() {
        let text = "[X-Application]\nWrites=data-%i\n";
        let declared = Declaration::read("app.shop.db@2.service", text).unwrap();
        assert_eq!(declared.get(Declaration::WRITES), Some("data-2"));
        assert!(Declaration::read("db@2.service", text).is_none());
    }
}
