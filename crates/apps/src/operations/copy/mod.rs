//! `app cp`. It uses `docker cp` on the machines, so it also works with stopped containers.

mod transfer;

use std::path::PathBuf;

use corediscover_base::shell::quote;
use corediscover_catalog::schedule::jobs::is_scheduled;
use corediscover_fleet::Machine;
use corediscover_host::console::{Console, EXIT_SUCCESS, Usage};
use corediscover_host::hint::fault;
use corediscover_scheduler::fleetctl::scheduled::is_online;

use super::Access;
use super::connection::not_connected;
use super::remote::Remote;
use super::ssh::connect;
use super::stopping::without_replicas;
use crate::model::restart::STAND_IN;
use crate::model::snapshot::Snapshot;
use crate::model::summary::{is_outdated, label};

/// The side of a copy that is on the workstation.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Local {
    Path(PathBuf),
    /// A tar archive on standard input or output.
    Stream,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    ToContainer,
    FromContainer,
}

/// The two arguments of the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    direction: Direction,
    service: String,
    /// The path in the container.
    path: String,
    local: Local,
}

/// The command's help describes the flags with the same names.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    pub index: Option<u32>,
    pub archive: bool,
    pub follow_link: bool,
}

/// As in Compose, a local path with a colon has to begin with `/` or `.`.
fn split_service(argument: &str) -> Option<(&str, &str)> {
    argument.split_once(':').filter(|_| !argument.starts_with(['/', '.']))
}

impl Request {
    pub fn parse(source: &str, destination: &str) -> anyhow::Result<Self> {
        let invalid = |reason: &str| {
            let advice = "write one of them as SERVICE:PATH, and the other as a local path or `-`";
            fault(reason, advice).context(Usage("invalid source or destination"))
        };
        let (direction, (service, path), local) = match (split_service(source), split_service(destination)) {
            (Some(remote), None) => (Direction::FromContainer, remote, destination),
            (None, Some(remote)) => (Direction::ToContainer, remote, source),
            (Some(_), Some(_)) => return Err(invalid("copying between services is not supported")),
            (None, None) => return Err(invalid("neither argument names a service")),
        };
        if [service, path, local].contains(&"") {
            return Err(invalid("a service or a path is empty"));
        }
        let local = if local == "-" { Local::Stream } else { Local::Path(local.into()) };
        Ok(Self { direction, service: service.to_owned(), path: path.to_owned(), local })
    }
}

/// A replica on one machine.
struct Replica {
    number: u32,
    unit: String,
    container: String,
    node: String,
}

/// A path in the container of a replica.
struct Endpoint<'a> {
    /// The replica and its machine, for messages.
    place: String,
    machine: &'a Machine,
    /// `CONTAINER:PATH`.
    argument: String,
}

/// As in Compose, a copy goes to all replicas of a service, and comes from the first.
pub fn run(
    access: &Access,
    application: &str,
    request: &Request,
    options: Options,
    console: &mut dyn Console,
) -> anyhow::Result<u8> {
    let session = connect(access, console)?;
    let snapshot = Remote::new(&session)?.existing(application, std::slice::from_ref(&request.service))?;
    let mut replicas = replicas(application, &request.service, options.index, &snapshot)?;
    if request.direction == Direction::FromContainer {
        // Only the copies of a global service have the same number, and any working one will do.
        replicas.sort_by_key(|replica| (replica.number, !is_online(&snapshot.overview, &replica.node)));
        replicas.truncate(1);
    } else if replicas.iter().any(|replica| is_scheduled(&replica.unit)) {
        let reason =
            format!("{} gets a new container for each run, which would lack the copy", request.service);
        return Err(fault(reason, "mount the files in the Compose file, and run `corediscover deploy`"));
    }
    let endpoint = |Replica { unit, container, node, .. }: &Replica| {
        Ok(Endpoint {
            place: format!("{} on {node}", label(unit)),
            machine: session.machine(&snapshot.overview, node).ok_or_else(|| not_connected(node))?,
            argument: format!("{container}:{}", request.path),
        })
    };
    let endpoints = replicas.iter().map(endpoint).collect::<anyhow::Result<Vec<_>>>()?;
    match request.direction {
        Direction::ToContainer => transfer::upload(&request.local, &endpoints, options, console)?,
        Direction::FromContainer => transfer::download(&endpoints[0], request, options, console)?,
    }
    Ok(EXIT_SUCCESS)
}

/// Returns at least one replica. During an update, those of the new version come first.
fn replicas(
    application: &str,
    service: &str,
    index: Option<u32>,
    snapshot: &Snapshot,
) -> anyhow::Result<Vec<Replica>> {
    let (overview, mut replicas) = (&snapshot.overview, Vec::new());
    let mut has_replicas = false;
    for (name, _) in snapshot.replicas(application).filter(|(name, _)| name.service == service) {
        has_replicas = true;
        let number = name.replica().map_or(STAND_IN, |(_, number)| number);
        if number != STAND_IN && index.is_none_or(|index| index == number) {
            let replica = |(node, _): (&String, _)| Replica {
                number,
                unit: name.unit(),
                container: name.container(),
                node: node.clone(),
            };
            replicas.extend(overview.units[&name.unit()].current().map(replica));
        }
    }
    if !has_replicas {
        return Err(without_replicas(application, service, snapshot));
    }
    if replicas.is_empty() {
        let which = index.map_or_default(|index| format!(" with the number {index}"));
        let advice = format!("see `corediscover app ps {}`", quote(service));
        return Err(fault(format!("{service} has no container{which}"), advice));
    }
    replicas.sort_by_key(|replica| (is_outdated(overview, &replica.unit), replica.number));
    Ok(replicas)
}

#[cfg(test)]
mod tests {
    use super::{Direction, Local, Request};

    #[test]
    fn exactly_one_argument_names_a_service() {
        let request = Request::parse("./a:b", "web:/c:d").unwrap();
        assert_eq!((request.direction, request.path.as_str()), (Direction::ToContainer, "/c:d"));
        assert_eq!(request.local, Local::Path("./a:b".into()));
        assert_eq!(Request::parse("web:etc", "-").unwrap().local, Local::Stream);
        for (source, destination) in
            [("a", "b"), ("a:/x", "b:/y"), ("web:", "."), (":/x", "."), ("", "web:/")]
        {
            assert!(Request::parse(source, destination).is_err(), "{source} {destination}");
        }
    }
}
