//! Keeps traffic from a pinned replica on any other machine than that of its pin.
//!
//! A machine that was cut off during a restore still runs the old copy when it returns, and its agent is back before its
//! executor has stopped that copy. Proxies, names and stable addresses all come from the catalog, so the leader removes such
//! a replica from it, and does not let it register again.

use std::collections::BTreeSet;

use crate::schedule::Schedule;
use crate::schedule::application::UnitName;
use crate::state::{Catalog, Command, Deregistration};

/// The registrator's ids end with `:CONTAINER:PORT`.
fn replica_of(service_id: &str) -> Option<UnitName<'_>> {
    UnitName::of_container(service_id.rsplit(':').nth(1)?)
}

fn is_stray(schedule: &Schedule, node: &str, service_id: &str) -> bool {
    let pin = replica_of(service_id).and_then(|name| schedule.pin_of(&name.unit()));
    pin.is_some_and(|pin| !pin.node.eq_ignore_ascii_case(node))
}

/// The commands that remove all stray replicas from the catalog.
pub fn deregistrations(catalog: &Catalog) -> Vec<Command> {
    let schedule: &Schedule = catalog.table();
    let names: BTreeSet<String> =
        schedule.pins.keys().filter_map(|unit| Some(UnitName::parse(unit)?.catalog_name())).collect();
    let mut nodes = BTreeSet::new();
    for instance in names.iter().flat_map(|name| catalog.instances(name)) {
        let node = &instance.node().node;
        nodes.extend(is_stray(schedule, node, &instance.service.id).then_some(node));
    }
    let mut commands = Vec::new();
    for row in nodes.into_iter().filter_map(|node| catalog.node(node)) {
        let node = &row.node.node;
        commands.extend(row.services.keys().filter(|id| is_stray(schedule, node, id)).map(|id| {
            Command::Deregister(Deregistration {
                node: node.clone(),
                service_id: Some(id.to_string()),
                check_id: None,
            })
        }));
    }
    commands
}

/// Whether [`admit`] has to check the command.
pub fn registers_replica(command: &Command) -> bool {
    match command {
        Command::Register(one) => {
            one.service.as_ref().is_some_and(|service| replica_of(&service.id).is_some())
        }
        Command::Batch(commands) => commands.iter().any(registers_replica),
        Command::Authorized(_, inner) | Command::Guarded(_, inner) => registers_replica(inner),
        _ => false,
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{service_id} is pinned to another machine, so it must get no traffic here")]
pub struct Stray {
    service_id: String,
}

/// Refuses the registration of a stray replica. A batch only loses that part, so that the machine's other services stay up
/// to date.
pub fn admit(command: &mut Command, schedule: &Schedule) -> Result<(), Stray> {
    match command {
        Command::Register(one) => match &one.service {
            Some(service) if is_stray(schedule, &one.node.node, &service.id) => {
                return Err(Stray { service_id: service.id.clone() });
            }
            _ => {}
        },
        Command::Batch(commands) => commands.retain_mut(|part| admit(part, schedule).is_ok()),
        Command::Authorized(_, inner) | Command::Guarded(_, inner) => return admit(inner, schedule),
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{admit, deregistrations};
    use crate::schedule::ScheduleCommand;
    use crate::schedule::change::{Change, Submission};
    use crate::schedule::rows::SignedUnit;
    use crate::state::{Catalog, Command, NodeRegistration, Registration, Service, TableCommand};

    const DB: &str = "app.shop.db@1.service";

    fn register(node: &str, id: &str, name: &str) -> Command {
        Command::Register(Box::new(Registration {
            node: NodeRegistration {
                node: node.to_owned(),
                address: "192.0.2.1".to_owned(),
                ..Default::default()
            },
            service: Some(Service {
                id: format!("{node}:{id}"),
                name: name.to_owned(),
                ..Service::default()
            }),
            ..Registration::default()
        }))
    }

    #[test]
    fn replica_is_removed_from_the_machine_that_has_lost_its_pin_and_cannot_return() {
        let unit = Arc::new(SignedUnit { name: DB.to_owned(), ..SignedUnit::default() });
        let schedule = [
            ScheduleCommand::Attend { node: "new".to_owned(), report: Arc::default() },
            ScheduleCommand::Change(vec![
                Change::Put(Box::new(Submission { unit, ..Submission::default() })),
                Change::Unpin { name: DB.to_owned(), to: Some("new".to_owned()) },
            ]),
        ];
        let mut catalog = Catalog::after_commands(schedule.map(TableCommand::Schedule));
        let apply = |catalog: &mut Catalog, command: &Command| {
            catalog.apply(catalog.index() + 1, command).result.unwrap();
            let services = catalog.nodes().flat_map(|row| row.services.keys());
            services.map(ToString::to_string).collect::<Vec<_>>()
        };
        let mut all = Command::Batch(vec![
            register("new", "app.shop.db.1:5432", "shop-db"),
            register("old", "app.shop.db.1:5432", "shop-db"),
            register("old", "shop_default:app.shop.db.1:0", "shop_default-names"),
            register("old", "app.shop.web.v1-1:80", "shop-web"),
        ]);
        assert_eq!(apply(&mut catalog, &all).len(), 4);
        let (removal, wanted) = (
            Command::Batch(deregistrations(&catalog)),
            ["new:app.shop.db.1:5432", "old:app.shop.web.v1-1:80"],
        );
        assert_eq!(apply(&mut catalog, &removal), wanted);

        admit(&mut all, catalog.table()).unwrap();
        assert_eq!(apply(&mut catalog, &all), wanted);
        admit(&mut register("old", "app.shop.db.1:5432", "shop-db"), catalog.table()).unwrap_err();
    }
}
