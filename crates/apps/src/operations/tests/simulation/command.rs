//! The commands that an operator can run against the simulated cluster.

use std::path::Path;
use std::time::Duration;

use corediscover_fleet::commands::scheduled::MoveRequest;
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_scheduler::model::relocation::NamedData;
use corediscover_scheduler::operations::relocation::Mover;
use serde_json::{Value, json};

use super::connection::{MemoryConnection, NoImages};
use super::moves::MemoryHosts;
use super::terminal::Terminal;
use crate::model::backups::Moment;
use crate::model::compose::Project;
use crate::operations::Reporter;
use crate::operations::backups::{ReplaceRequest, RestoreRequest, replace, restore};
use crate::operations::connection::Connection as _;
use crate::operations::control::Controller;
use crate::operations::deploy::{Options, Source, deploy};
use crate::operations::removal::remove;

const COMMIT: &str = "0123456789ab";
const TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Debug, Clone)]
pub(crate) enum Command {
    /// The services in the form that `docker compose config` prints. They may use the volumes `data` and `other`, and
    /// `bound`, which is `data` with driver options.
    Deploy(Value),
    /// A deployment with `--yes`, and optionally `--without-data`.
    DeployConfirmed {
        services: Value,
        without_data: Option<&'static str>,
    },
    /// A deployment of only this service.
    DeployService {
        services: Value,
        service: &'static str,
    },
    /// With `--yes`.
    Rollback(Option<u64>),
    UnconfirmedRollback,
    Restore {
        service: &'static str,
        moment: Moment,
    },
    CancelRestore {
        service: &'static str,
    },
    /// `fleet replace`, without the removal of the machine.
    Replace {
        node: &'static str,
    },
    Scale {
        service: &'static str,
        replicas: u32,
    },
    Restart {
        service: &'static str,
    },
    /// Without services, these two apply to all.
    Stop(&'static [&'static str]),
    Start(&'static [&'static str]),
    StopWithin {
        seconds: u32,
    },
    Move {
        service: &'static str,
        kind: MoveKind,
    },
    Remove,
    RemoveWithVolumes,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum MoveKind {
    WithData(&'static str),
    WithoutData(&'static str),
    Cancel,
}

impl Command {
    pub(super) fn execute(&self, terminal: &Terminal<'_>, reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
        let (connection, application) = (&MemoryConnection::new(terminal), terminal.application);
        let controller = Controller { connection, application, timeout: TIMEOUT };
        match *self {
            Self::Deploy(ref services) => run_deploy(terminal, services, options(), reporter),
            Self::DeployConfirmed { ref services, without_data } => {
                let without_data = without_data.into_iter().map(str::to_owned).collect();
                run_deploy(terminal, services, Options { yes: true, without_data, ..options() }, reporter)
            }
            Self::DeployService { ref services, service } => run_deploy(
                terminal,
                services,
                Options { services: [service.to_owned()].into(), ..options() },
                reporter,
            ),
            Self::Rollback(number) => controller.rollback(number, true, reporter),
            Self::UnconfirmedRollback => controller.rollback(None, false, reporter),
            Self::Restore { service, ref moment } => {
                let request = RestoreRequest { moment: moment.clone(), ..restore_request(service) };
                restore::run(connection, application, &request, reporter)
            }
            Self::CancelRestore { service } => {
                let request = RestoreRequest { cancel: true, ..restore_request(service) };
                restore::run(connection, application, &request, reporter)
            }
            Self::Replace { node } => {
                let request =
                    ReplaceRequest { old: node.to_owned(), timeout: TIMEOUT, ..ReplaceRequest::default() };
                replace::require_none(&replace::recover(connection, &request, reporter)?.waiting)
                    .map(|()| EXIT_SUCCESS)
            }
            Self::Scale { service, replicas } => {
                controller.scale(&[(service.to_owned(), replicas)], reporter)
            }
            Self::Restart { service } => controller.restart(&[service.to_owned()], reporter),
            Self::Stop(services) => controller.stop(&owned(services), None, reporter),
            Self::Start(services) => controller.start(&owned(services), reporter),
            Self::StopWithin { seconds } => controller.stop(&[], Some(seconds), reporter),
            Self::Move { service, kind } => {
                let move_unit = |unit: &str, request: &MoveRequest, output: &mut dyn Console| {
                    let (cluster, hosts) = (&connection.cluster(), &mut MemoryHosts::new(terminal));
                    let mut mover = Mover { cluster, hosts, wait: TIMEOUT, output };
                    match request {
                        MoveRequest::WithData { host, named } => mover.move_unit(unit, host, named),
                        MoveRequest::WithoutData { host } => mover.move_without_data(unit, host),
                        MoveRequest::Cancel => mover.cancel(unit),
                    }
                };
                let request = match kind {
                    MoveKind::WithData(node) => {
                        MoveRequest::WithData { host: node.to_owned(), named: NamedData::default() }
                    }
                    MoveKind::WithoutData(node) => MoveRequest::WithoutData { host: node.to_owned() },
                    MoveKind::Cancel => MoveRequest::Cancel,
                };
                controller.move_service(service, 1, &request, move_unit, reporter)
            }
            Self::Remove => remove(connection, application, false, TIMEOUT, reporter),
            Self::RemoveWithVolumes => remove(connection, application, true, TIMEOUT, reporter),
        }
    }
}

fn owned(services: &[&str]) -> Vec<String> {
    services.iter().map(|service| (*service).to_owned()).collect()
}

fn restore_request(service: &str) -> RestoreRequest {
    RestoreRequest { service: service.to_owned(), index: 1, timeout: TIMEOUT, ..RestoreRequest::default() }
}

fn options() -> Options {
    Options { timeout: TIMEOUT, ..Options::default() }
}

fn run_deploy(
    terminal: &Terminal<'_>,
    services: &Value,
    options: Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let application = terminal.application;
    let data = format!("{application}_data");
    let model = json!({
        "name": application,
        "services": services,
        "networks": {"default": {"name": format!("{application}_default")}},
        "volumes": {
            "data": {"name": data},
            "other": {"name": format!("{application}_other")},
            "bound": {"name": data, "driver_opts": {"type": "none", "o": "bind", "device": "/srv/2"}},
        },
    });
    terminal.cluster.world().oracle.deploy();
    let project = Project::new(Path::new("/project"), model, &Value::Null).unwrap();
    let source = Source { project, variables: [].into(), commit: Some(COMMIT.to_owned()) };
    deploy(&mut MemoryConnection::new(terminal), &NoImages, source, &options, reporter)
}
