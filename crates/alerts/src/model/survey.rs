//! Lists the problems that a server's catalog shows at one moment.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::shell::quote;
use corediscover_catalog::acme::{Acme, HostName};
use corediscover_catalog::alerts::{Alerts, Kind, Problem};
use corediscover_catalog::backups::Backups;
use corediscover_catalog::health::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
use corediscover_catalog::schedule::alarms::{explain_command, log_command};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::{Alarm, Overview};
use corediscover_catalog::schedule::rows::{Drain, Presence};
use corediscover_catalog::schedule::{Schedule, detail};
use corediscover_catalog::state::tables::reboot_lock::RebootLock;
use corediscover_catalog::state::{Catalog, NodeRow, SERF_HEALTH, Status};
use corediscover_catalog::sync::{GOSSIP_PORT_CHECK, STORAGE_CHECK};
use corediscover_catalog::volume_backups::VolumeBackups;
use corediscover_catalog::{federation, reboot};

use super::identity::{stable, with_symptom, words};
use super::line;

const ID_BYTES_MAX: usize = 400;
const MESSAGE_BYTES_MAX: usize = 300;
const CAUSE_BYTES_MAX: usize = 500;
const FIX_BYTES_MAX: usize = 300;
/// As in `status`, only the beginning of a check's output is quoted.
const OUTPUT_BYTES_MAX: usize = 100;

/// How soon a problem is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    Normal,
    /// A healthy unit is in this state while it pulls its image and starts.
    Starting,
    /// A healthy deployment or move is in this state until it ends.
    Changing,
    /// A reboot, maintenance or a machine's own problem explains it. It does not start, and if it is open, it does not end.
    Explained,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    pub problem: Problem,
    pub urgency: Urgency,
}

/// The observations by the id of their problem.
pub type Observations = BTreeMap<String, Observation>;

pub(super) fn problem(kind: Kind, id: &str, alarm: &Alarm, since: i64) -> Problem {
    Problem {
        id: line(id, ID_BYTES_MAX),
        kind,
        message: line(&alarm.message, MESSAGE_BYTES_MAX),
        // A unit's log may contain secrets, and stays in the cluster.
        cause: line(detail::cause(&alarm.cause), CAUSE_BYTES_MAX),
        fix: line(&alarm.fix, FIX_BYTES_MAX),
        since,
    }
}

/// The machine that holds the reboot lock, unless its reboot is overdue.
pub fn rebooting(catalog: &Catalog, now: i64) -> Option<&str> {
    let grant = catalog.table::<RebootLock>().grant.as_ref()?;
    reboot::alarm(catalog, grant, now.max(0).unsigned_abs()).is_none().then_some(&grant.node)
}

/// The facts that the leader knows, and the catalog does not.
#[derive(Debug, Clone, Default)]
pub struct LeaderView {
    pub node: String,
    /// The voters that are not alive in gossip. The catalog has no node for one that has left.
    pub absent_voters: Vec<String>,
    pub federation: Vec<federation::Problem>,
}

pub fn survey(catalog: &Catalog, view: &LeaderView, now: i64) -> Observations {
    let overview = catalog.table::<Schedule>().overview();
    let mut survey = Survey { catalog, overview: &overview, now, found: Observations::new() };
    let down = survey.machines(&view.absent_voters);
    for row in catalog.nodes() {
        survey.node(row, down.contains(row.node.node.as_str()));
    }
    survey.units();
    survey.upkeep();
    for federation::Problem { message, cause, fix, .. } in view.federation.iter().cloned() {
        // Some messages begin with the leader's name, and the next leader must recognise the problem.
        let id = format!(
            "datacenter/{}",
            stable(message.strip_prefix(&format!("{} ", view.node)).unwrap_or(&message))
        );
        survey.add(Kind::Datacenter, &id, &Alarm { message, cause, fix }, Urgency::Normal);
    }
    survey.found
}

struct Survey<'a> {
    catalog: &'a Catalog,
    overview: &'a Overview,
    now: i64,
    found: Observations,
}

impl<'a> Survey<'a> {
    fn add(&mut self, kind: Kind, id: &str, alarm: &Alarm, urgency: Urgency) {
        let problem = problem(kind, id, alarm, self.now);
        if self.found.get(&problem.id).is_none_or(|earlier| urgency < earlier.urgency) {
            self.found.insert(problem.id.clone(), Observation { problem, urgency });
        }
    }

    /// Returns the machines that are down.
    fn machines(&mut self, absent_voters: &'a [String]) -> BTreeSet<&'a str> {
        let has_failed = |row: &&NodeRow| {
            row.checks.get(SERF_HEALTH).is_some_and(|check| check.status == Status::Critical)
        };
        let failed = self.catalog.nodes().filter(has_failed).map(|row| &row.node.node);
        let silent = self.overview.machines.iter().filter(|(_, machine)| {
            matches!(machine.presence, Presence::Unreachable | Presence::Dead) && machine.drain == Drain::Off
        });
        let down: BTreeSet<&str> =
            failed.chain(silent.map(|(node, _)| node)).chain(absent_voters).map(String::as_str).collect();
        let rebooting = rebooting(self.catalog, self.now);
        for node in &down {
            let alarm = Alarm {
                message: format!("the machine {node} is down"),
                cause: "its agent does not respond to the other machines".to_owned(),
                fix: format!("systemctl status corediscover-agent # on {node}"),
            };
            let urgency = if rebooting == Some(node) { Urgency::Explained } else { Urgency::Normal };
            self.add(Kind::Machine, &format!("machine/{node}"), &alarm, urgency);
        }
        if let Some(grant) = &self.catalog.table::<RebootLock>().grant
            && let Some(cause) = reboot::alarm(self.catalog, grant, self.now.max(0).unsigned_abs())
        {
            let message = format!("the reboot of {} has not finished", grant.node);
            let alarm = Alarm {
                message,
                cause,
                fix: "corediscover reboot release # only if that machine is lost".to_owned(),
            };
            self.add(Kind::Machine, &format!("reboot/{}", grant.node), &alarm, Urgency::Normal);
        }
        down
    }

    /// Adds the problems that a node's checks show.
    fn node(&mut self, row: &NodeRow, is_down: bool) {
        let node = &row.node.node;
        let doctor = format!("corediscover doctor # on {node}");
        for (check, kind, name, message) in [
            (GOSSIP_PORT_CHECK, Kind::Machine, "gossip", "is cut off from gossip"),
            (STORAGE_CHECK, Kind::Disk, "storage", "cannot write its Raft log"),
        ] {
            if let Some(check) = row.checks.get(check) {
                let alarm = Alarm {
                    message: format!("{node} {message}"),
                    cause: check.output.clone(),
                    fix: doctor.clone(),
                };
                self.add(kind, &format!("{name}/{node}"), &alarm, Urgency::Normal);
            }
        }
        let is_node_explained = is_down
            || row.checks.get(NODE_MAINTENANCE).is_some()
            || rebooting(self.catalog, self.now) == Some(node);
        for check in row.checks.with_status(Some(Status::Critical)) {
            let id = &check.check_id;
            if id == SERF_HEALTH || id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
                continue;
            }
            let maintenance = format!("{SERVICE_MAINTENANCE_PREFIX}{}", check.service_id);
            let service = &check.service_name;
            let urgency = if is_node_explained || row.checks.get(&maintenance).is_some() {
                Urgency::Explained
            } else if self.is_starting(service, node) {
                Urgency::Starting
            } else {
                Urgency::Normal
            };
            let output = line(check.output.lines().next().unwrap_or_default(), OUTPUT_BYTES_MAX);
            let colon = if output.is_empty() { "" } else { ": " };
            let cause = format!("the check {} is critical{colon}{output}", check.name);
            if check.is_node_level() {
                let message = format!("the services of {node} are not in DNS");
                let alarm = Alarm { message, cause, fix: "corediscover explain".to_owned() };
                self.add(Kind::Machine, &format!("node-check/{node}"), &alarm, urgency);
            } else {
                // The id of an instance can change whenever its container is created again.
                let message = format!("the service {service} is failing on {node}");
                let alarm = Alarm { message, cause, fix: explain_command(service) };
                self.add(Kind::Service, &format!("service/{service}/{node}"), &alarm, urgency);
            }
        }
    }

    fn is_starting(&self, service: &str, node: &str) -> bool {
        let units = self.overview.units.values().filter(|unit| unit.services.contains(service));
        units.filter_map(|unit| unit.copies.get(node)).any(|copy| copy.state.health == Health::Pending)
    }

    fn units(&mut self) {
        let rebooting = rebooting(self.catalog, self.now);
        for alarm in &self.overview.alarms {
            let (id, urgency) = classify(alarm, self.overview);
            // The cause of an unplaced unit names every machine, so only its pin shows whether the reboot explains it.
            let first = words(&alarm.message).next().unwrap_or_default();
            let pinned_to = self.overview.pins.get(first).map(|pin| pin.node.as_str());
            let is_explained = words(&alarm.message).chain(pinned_to).any(|word| Some(word) == rebooting);
            self.add(Kind::Unit, &id, alarm, if is_explained { Urgency::Explained } else { urgency });
        }
    }

    fn upkeep(&mut self) {
        let acme = self.catalog.table::<Acme>().report(self.now);
        let hosts: BTreeSet<&str> = acme.certificates.keys().map(HostName::as_str).collect();
        for alarm in &acme.alarms {
            let id = match words(&alarm.message).find(|word| hosts.contains(word)) {
                Some(host) => with_symptom(&format!("certificate/{host}"), &stable(&alarm.message)),
                None => format!("acme/{}", stable(&alarm.message)),
            };
            self.add(Kind::Certificate, &id, alarm, Urgency::Normal);
        }
        for alarm in &self.catalog.table::<Backups>().report(self.now).alarms {
            self.add(Kind::Snapshot, &format!("snapshot/{}", stable(&alarm.message)), alarm, Urgency::Normal);
        }
        let catalog = self.catalog;
        for alarm in
            &catalog.table::<VolumeBackups>().report(catalog.table(), catalog.table(), self.now).alarms
        {
            // Backups that have been failing are not repaired by the loss of their machine.
            let id = match words(&alarm.message).find(|word| word.contains('/')) {
                Some(set) if !alarm.message.contains("have a problem") => {
                    with_symptom(&format!("backup/{set}"), &stable(&alarm.message))
                }
                _ => format!("backup/{}", stable(&alarm.message)),
            };
            self.add(Kind::Backup, &id, alarm, Urgency::Normal);
        }
        let alerts = self.catalog.table::<Alerts>();
        if let Some(alarm) = alerts.heartbeat_alarm(self.now) {
            self.add(Kind::Heartbeat, "heartbeat", &alarm, Urgency::Normal);
        }
        for (node, disks) in &alerts.disks {
            for disk in disks {
                let [message, cause] = disk.describe(node);
                let flag = if disk.inode_percent > disk.space_percent { "-i" } else { "-h" };
                let fix = format!("df {flag} {} # on {node}", quote(&disk.mount_point));
                let id = format!("disk/{node}{}", disk.mount_point);
                self.add(Kind::Disk, &id, &Alarm { message, cause, fix }, Urgency::Normal);
            }
        }
    }
}

/// The id and the urgency of an alarm of the scheduler. An alarm about a unit begins with the unit's name.
pub(super) fn classify(alarm: &Alarm, overview: &Overview) -> (String, Urgency) {
    let name = words(&alarm.message).next().unwrap_or_default();
    let Some(unit) = overview.units.get(name) else {
        let urgency = if alarm.may_be_intended() { Urgency::Changing } else { Urgency::Normal };
        return (format!("scheduler/{}", stable(&alarm.message)), urgency);
    };
    // The copies of a global unit fail and recover independently.
    let node = words(&alarm.message).last().unwrap_or_default();
    let copy = unit.copies.get(node);
    let subject =
        if unit.global && copy.is_some() { format!("unit/{name}/{node}") } else { format!("unit/{name}") };
    if let Some(copy) = copy.filter(|_| alarm.fix == log_command(name, node)) {
        // A unit that keeps crashing alternates between not being ready, being unhealthy and having failed.
        let urgency = if copy.state.health == Health::Failed { Urgency::Normal } else { Urgency::Starting };
        return (with_symptom(&subject, "failing"), urgency);
    }
    let urgency = if overview.transfer_of(name).is_some() || alarm.message.ends_with(" runs in two versions")
    {
        Urgency::Changing
    } else if unit.excluded.is_none() && alarm.message.ends_with(" is not running") {
        // The unit has a machine to go to, and waits for its previous copy to stop.
        Urgency::Starting
    } else {
        Urgency::Normal
    };
    (with_symptom(&subject, &stable(alarm.message.strip_prefix(name).unwrap_or(&alarm.message))), urgency)
}
