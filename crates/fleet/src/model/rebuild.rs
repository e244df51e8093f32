//! Prepares a snapshot for blank machines, and explains what its units then wait for.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::shell::quote;
use corediscover_base::unit_name::is_template;
use corediscover_catalog::acl::{ANONYMOUS, Enforcement, SecurityMode};
use corediscover_catalog::acme::Acme;
use corediscover_catalog::backups::Backups;
use corediscover_catalog::network::{self, ContainerNetwork};
use corediscover_catalog::schedule::application::accept_data_command;
use corediscover_catalog::schedule::application::{
    ANCHOR_PREFIX, Declaration, JOB_PREFIX, RUN_PREFIX, UnitName,
};
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::images::named_references;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::{Phase, Role};
use corediscover_catalog::schedule::{Schedule, ScheduleCommand};
use corediscover_catalog::state::tables::acl::{AclEnforcement, AclMachines, AclSecurity, AclTokens};
use corediscover_catalog::state::tables::config_entries::ConfigEntries;
use corediscover_catalog::state::tables::prepared_queries::PreparedQueries;
use corediscover_catalog::state::{
    Catalog, CatalogError, Command, Deregistration, NodeRow, SERF_HEALTH, Table as _, TableCommand,
};
use corediscover_catalog::volume_backups::DeclaredSet;
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::model::volumes::has_undecided_data;

/// The settings of `fleet up` that a snapshot reveals.
pub(crate) struct Features {
    pub(crate) datacenter: Option<String>,
    pub(crate) secure: bool,
    pub(crate) scheduler: bool,
    pub(crate) network: Option<network::Settings>,
    pub(crate) proxy: bool,
    /// Whether the proxy serves only the routes that tags request. In doubt it does, so that nothing becomes public.
    pub(crate) only_routes: bool,
}

impl Features {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let (schedule, acme) = (catalog.table::<Schedule>(), catalog.table::<Acme>());
        let proxy =
            acme.settings.is_on() || schedule.units.keys().any(|name| UnitName::parse(name).is_some());
        let serves_names = !acme.proxies.is_empty()
            && acme
                .proxies
                .values()
                .map(|proxy| &proxy.flags)
                .all(|flags| !flags.only_routes && flags.only_tag.is_none() && flags.domains.is_empty());
        Self {
            datacenter: catalog
                .nodes()
                .filter(|row| is_agent(row))
                .map(|row| row.node.datacenter.clone())
                .next(),
            // Data that any kind of ACLs protected must not end up in an open cluster.
            secure: catalog.table::<AclSecurity>().mode != SecurityMode::Off
                || catalog.table::<AclEnforcement>().policy != Enforcement::default()
                || token_count(catalog) > 0,
            scheduler: !schedule.cluster.is_empty(),
            network: catalog.table::<ContainerNetwork>().topology().settings,
            proxy,
            only_routes: proxy && !serves_names,
        }
    }
}

fn is_agent(row: &NodeRow) -> bool {
    row.checks.iter().any(|check| check.check_id == SERF_HEALTH)
}

/// The number of tokens that operators have created.
pub(crate) fn token_count(catalog: &Catalog) -> usize {
    let machines = catalog.table::<AclMachines>();
    catalog
        .table::<AclTokens>()
        .all()
        .filter(|token| token.accessor_id != ANONYMOUS && !machines.has_token(&token.accessor_id))
        .count()
}

/// Names one kind of data that a restore would replace; `None` if the cluster is blank.
pub(crate) fn own_data(catalog: &Catalog) -> Option<&'static str> {
    let is_external = |row: &NodeRow| !is_agent(row) && row.node.id.is_empty();
    let kinds = [
        ("KV entries", catalog.kv_count() > 0),
        // Executors accept only units that are signed for the first cluster that they see.
        ("a scheduler", !catalog.table::<Schedule>().cluster.is_empty()),
        ("ACL tokens", token_count(catalog) > 0),
        ("external services", catalog.nodes().any(is_external)),
        ("prepared queries", *catalog.table::<PreparedQueries>() != PreparedQueries::default()),
        ("configuration entries", !catalog.table::<ConfigEntries>().is_empty()),
    ];
    kinds.into_iter().find_map(|(kind, exists)| exists.then_some(kind))
}

/// Removes the lost machines with their services and sessions. Otherwise DNS would return their addresses, and the
/// scheduler would take their silence for a network outage. Units with local data are first pinned to those machines,
/// so that they wait instead of starting empty.
pub(crate) fn without_machines(saved: &Catalog) -> Result<Catalog, CatalogError> {
    let table = saved.table::<Schedule>();
    // The next deployment decides whether an unfinished job runs again.
    let is_job = |name: &str| {
        UnitName::parse(name).is_some_and(|name| {
            [JOB_PREFIX, RUN_PREFIX].iter().any(|prefix| name.instance.starts_with(prefix))
        })
    };
    let changes = table.units.iter().filter_map(|(name, unit)| {
        if is_job(name) {
            return Some(ScheduleCommand::Change(vec![Change::Destroy { name: name.clone() }]));
        }
        let can_be_pinned =
            !unit.parsed.rules.global && !is_template(name) && UnitName::parse(name).is_none();
        if !can_be_pinned || table.pin_of(name).is_some() || !has_undecided_data(name, &unit.signed.text) {
            return None;
        }
        // An unloaded unit has no known machine, and a pin to any lost machine makes it wait.
        let home = [Role::Outgoing, Role::Current]
            .into_iter()
            .find_map(|role| table.placements.get(name)?.node(role));
        let node =
            home.into_iter().chain(table.machines.keys()).find(|node| table.machines.contains_key(*node))?;
        Some(ScheduleCommand::Change(vec![
            Change::EnablePins,
            Change::Unpin { name: name.clone(), to: Some(node.clone()) },
        ]))
    });
    let departures = table.machines.keys().map(|node| ScheduleCommand::Leave { node: node.clone() });
    let nodes = saved
        .nodes()
        .filter(|row| is_agent(row))
        .map(|row| Deregistration { node: row.node.node.clone(), ..Deregistration::default() });
    let commands = [Command::Protocol { number: Backups::PROTOCOL }]
        .into_iter()
        .chain(changes.chain(departures).map(|command| Command::Table(TableCommand::Schedule(command))))
        .chain(nodes.map(Command::Deregister));
    let mut catalog = saved.clone();
    for command in commands {
        catalog.apply(catalog.index() + 1, &command).result?;
    }
    Ok(catalog)
}

/// Unloads the units that could run on any machine, and returns their names and states. Otherwise the first executor that
/// starts would receive all of them.
pub(crate) fn hold_units(catalog: &mut Catalog) -> Result<Vec<(String, Phase)>, CatalogError> {
    let table = catalog.table::<Schedule>();
    let movable = table.units.iter().filter(|(name, unit)| {
        unit.desired != Phase::Inactive
            && !unit.parsed.rules.global
            && !is_template(name)
            && table.pin_of(name).is_none()
    });
    let held: Vec<_> = movable.map(|(name, unit)| (name.clone(), unit.desired)).collect();
    if !held.is_empty() {
        let changes =
            held.iter().map(|(name, _)| Change::SetState { name: name.clone(), desired: Phase::Inactive });
        let command = Command::Table(TableCommand::Schedule(ScheduleCommand::Change(changes.collect())));
        catalog.apply(catalog.index() + 1, &command).result?;
    }
    Ok(held)
}

/// The steps that give restored units their data and images. The data comes first, because `deploy` refuses an
/// application whose data is missing.
pub(crate) fn missing_supplies(saved: &Schedule, overview: &Overview) -> Vec<String> {
    let (mut steps, mut images) = (Vec::new(), BTreeMap::<String, BTreeSet<String>>::new());
    let mut others = Vec::new();
    let sets =
        DeclaredSet::all(saved.units.iter().map(|(name, unit)| (name.as_str(), unit.signed.text.as_str())));
    for (name, unit) in overview.units.iter().filter(|(_, unit)| unit.desired != Phase::Inactive) {
        let app = UnitName::parse(name);
        let label =
            app.as_ref().map_or_else(|| name.clone(), |app| format!("{}/{}", app.application, app.service));
        if let Some(pin) = overview.pins.get(name).filter(|pin| pin.problem.is_some()) {
            let by_hand =
                format!("data on one machine, and then run `{}`", accept_data_command(name, "HOST"));
            let remedy = match sets.iter().find(|set| set.units.contains(name)) {
                Some(DeclaredSet { name: set, .. }) => format!(
                    "Choose a backup in `corediscover app -p {0} backups`, and run `corediscover app -p {0} restore {1} --at ID`. \
                     If none is left, restore the {by_hand}",
                    set.application(),
                    set.arguments()
                ),
                None => format!("Restore the {by_hand}"),
            };
            steps.push(format!("{label} waits for its data, which was on {}. {remedy}", pin.node));
        }
        let references =
            saved.units.get(name).map_or_default(|unit| named_references(name, &unit.signed.text));
        let lost: Vec<_> =
            references.into_iter().filter(|reference| overview.is_image_lost(reference)).collect();
        let has_other_cause = lost.is_empty() && !overview.pins.contains_key(name) && unit.copies.is_empty();
        others.extend(
            unit.exclusions().filter(|_| has_other_cause).map(|reasons| format!("{label} waits: {reasons}")),
        );
        for reference in lost {
            let fix = match &app {
                Some(app) => {
                    format!("Run `corediscover deploy -p {}` in the application's directory", app.application)
                }
                None => format!("Run `corediscover fleet push {}`", quote(&reference)),
            };
            images.entry(fix).or_default().insert(label.clone());
        }
    }
    steps.extend(images.into_iter().map(|(fix, labels)| {
        format!("No machine has the pushed image of {}. {fix}", Vec::from_iter(labels).join(", "))
    }));
    steps.extend(others);
    steps
}

/// The steps for the lost data for which no unit waits, such as the volume of a job. Only its anchor records it.
pub(crate) fn unclaimed_data(saved: &Schedule, overview: &Overview) -> Vec<String> {
    let stores = |name: &String| -> Vec<Store> {
        let unit = saved.units.get(name);
        let declared = unit.and_then(|unit| Declaration::read(name, &unit.signed.text)).unwrap_or_default();
        let sources = declared.all(Declaration::WRITES).chain(declared.all(Declaration::READS));
        sources.filter_map(Store::of_source).collect()
    };
    let lost = || overview.pins.iter().filter(|(_, pin)| pin.problem.is_some());
    let waits =
        |name: &&String| overview.units.get(*name).is_some_and(|unit| unit.desired != Phase::Inactive);
    let awaited: BTreeSet<Store> = lost().map(|(name, _)| name).filter(waits).flat_map(stores).collect();
    let steps = lost().filter_map(|(name, pin)| {
        let (application, _) = name.strip_prefix(ANCHOR_PREFIX)?.split_once('@')?;
        let store = stores(name).into_iter().find(|store| !awaited.contains(store))?;
        Some(format!(
            "The application {application} had data in {store} on {}, which only a job or a removed service uses. If you need \
             that data, restore it on one machine. In either case, then run `corediscover fleet unpin {}`",
            pin.node,
            quote(name)
        ))
    });
    steps.collect()
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::schedule::change::Submission;
    use corediscover_catalog::schedule::messages::Report;
    use corediscover_catalog::schedule::rows::SignedUnit;

    use super::*;

    const BACKED_UP: &str = "app.shop.db@1.service";

    /// A snapshot with the machine `old`, to which the units in `pinned` are pinned.
    fn snapshot(units: &[(&str, &str)], pinned: &[&str]) -> Catalog {
        let put = |(name, options): &(&str, &str)| {
            let text = format!("[Service]\nExecStart=/bin/true\n{options}\n");
            let unit = SignedUnit { name: (*name).to_owned(), text, version: 1, ..SignedUnit::default() };
            let desired = if name.starts_with(ANCHOR_PREFIX) { Phase::Inactive } else { Phase::Launched };
            Change::Put(Submission { unit: unit.into(), desired, ..Submission::default() }.into())
        };
        let mut saved = Catalog::default();
        saved.apply(1, &Command::Protocol { number: 12 }).result.unwrap();
        let attend = ScheduleCommand::Attend { node: "old".to_owned(), report: Report::default().into() };
        let pin = |name: &&str| Change::Unpin { name: (*name).to_owned(), to: Some("old".to_owned()) };
        let pins = [Change::EnablePins].into_iter().chain(pinned.iter().map(pin)).collect();
        let commands =
            [attend, ScheduleCommand::Change(units.iter().map(put).collect()), ScheduleCommand::Change(pins)];
        for (index, command) in (2..).zip(commands) {
            saved.apply(index, &Command::Table(TableCommand::Schedule(command))).result.unwrap();
        }
        saved
    }

    #[test]
    fn volume_that_only_a_job_uses_gets_a_step_of_its_own() {
        let [data, reports] = ["shop_data", "shop_reports"]
            .map(|volume| format!("[X-Fleet]\nPinned=true\n[X-Application]\nWrites={volume}"));
        let [first, second] = [1, 2].map(|number| format!("{ANCHOR_PREFIX}shop@{number}.service"));
        let units: [(&str, &str); 4] = [
            (BACKED_UP, &data),
            (&first, &data),
            ("app.shop.report@job-1.service", &reports),
            (&second, &reports),
        ];
        let rebuilt = without_machines(&snapshot(&units, &units.map(|(name, _)| name))).unwrap();
        let table = rebuilt.table::<Schedule>();
        let steps = unclaimed_data(table, &table.overview());
        assert_eq!(steps.len(), 1, "{steps:?}");
        assert!(
            steps[0].starts_with("The application shop had data in docker volume shop_reports on old"),
            "{steps:?}"
        );
        assert!(steps[0].ends_with(&format!("`corediscover fleet unpin {second}`")), "{steps:?}");
    }

    #[test]
    fn units_with_data_wait_even_for_a_machine_of_the_same_name_and_unfinished_jobs_are_dropped() {
        let units = [
            ("web.service", ""),
            ("db.service", "StateDirectory=db\n[X-Fleet]\nMachineMetadata=hostname=old"),
            ("cache.service", "StateDirectory=cache\n[X-Fleet]\nPinned=false"),
            ("app.shop.migrate@job-1.service", ""),
            (BACKED_UP, "[X-Fleet]\nPinned=true\n[X-Application]\nBackup=shop_data\nBackupInterval=900"),
        ];
        let rebuilt = without_machines(&snapshot(&units, &[BACKED_UP])).unwrap();
        let table = rebuilt.table::<Schedule>();
        assert!(table.machines.is_empty());
        assert_eq!(
            table.units.keys().collect::<Vec<_>>(),
            [BACKED_UP, "cache.service", "db.service", "web.service"]
        );
        assert_eq!(table.pins.keys().collect::<Vec<_>>(), [BACKED_UP, "db.service"]);
        let steps = missing_supplies(table, &table.overview());
        assert!(steps[0].contains("`corediscover app -p shop restore db --at ID`"), "{steps:?}");
        assert!(steps[0].ends_with("`corediscover app -p shop move --without-data db HOST`"), "{steps:?}");
        assert!(steps[1].contains("fleet move --without-data db.service HOST"));
    }
}
