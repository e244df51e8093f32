//! The servers of the simulated cluster: one catalog, the planner, and the routes that the operations use.

use std::sync::Arc;

use corediscover_base::names::ClusterId;
use corediscover_base::protocol;
use corediscover_catalog::acl::{Level, SECURITY_PATH, SecurityStatus};
use corediscover_catalog::api::{kv, txn};
use corediscover_catalog::encoding::syntax;
use corediscover_catalog::limits::prepare_changes;
use corediscover_catalog::network::{ContainerNetwork, Join, JoinRequest, NetworkCommand, Settings};
use corediscover_catalog::schedule::messages::Report;
use corediscover_catalog::schedule::overview::{ScheduleQuery, ScheduleRows};
use corediscover_catalog::schedule::{Schedule, ScheduleCommand};
use corediscover_catalog::state::Depth;
use corediscover_catalog::state::tables::restoring::RestorePart;
use corediscover_catalog::state::{
    Catalog, Command, KvQuery, NodeRegistration, Registration, Reply, Service, TableCommand,
};
use corediscover_catalog::strays;
use corediscover_catalog::volume_backups::{
    ACCESS_PATH, AccessQuery, PATH as BACKUPS_PATH, Report as BackupReport, VolumeBackups, VolumeCommand,
};
use corediscover_scheduler::model::liveness::Assessment;
use corediscover_scheduler::model::planner::decide;
use corediscover_scheduler::model::restore::{UnitRestore, changes_for};
use corediscover_scheduler::operations::transport;
use histories::mutants::{self, Mutant};
use serde_json::json;

use crate::model::record::PREFIX;
use crate::relay::{Request, Response};

const KV: &str = "/v1/kv/";
const NETWORKS: &str = "/v1/network/networks/";

#[derive(Clone)]
pub(super) struct Servers {
    pub catalog: Catalog,
    /// In seconds since 1970.
    pub time: i64,
    /// Whether the planner has seen the current table. Planning takes much of the tests' time.
    is_planned: bool,
    assessment: Assessment,
    restores: u64,
}

impl Servers {
    pub(super) fn new() -> Self {
        let mut servers = Self {
            catalog: Catalog::default(),
            time: 0,
            is_planned: false,
            assessment: Assessment::default(),
            restores: 0,
        };
        servers.apply(Command::ClusterBorn { cluster_id: ClusterId::from_random(1) }).unwrap();
        servers.apply(Command::Protocol { number: protocol::CURRENT }).unwrap();
        servers
    }

    pub(super) fn schedule(&self) -> &Schedule {
        self.catalog.table()
    }

    fn apply(&mut self, command: Command) -> anyhow::Result<Reply> {
        Ok(self.catalog.apply(self.catalog.index() + 1, &command).result?)
    }

    fn change_schedule(&mut self, command: ScheduleCommand) -> anyhow::Result<Reply> {
        self.is_planned = false;
        self.apply(Command::Table(TableCommand::Schedule(command)))
    }

    fn change_network(&mut self, command: NetworkCommand) -> anyhow::Result<Response> {
        let reply = self.apply(Command::Table(TableCommand::ContainerNetwork(command)))?;
        Ok(Response { status: 200, body: (reply == Reply::Bool(true)).to_string() })
    }

    /// Returns whether the table has accepted the command.
    pub(super) fn change_backups(&mut self, command: VolumeCommand) -> bool {
        self.apply(Command::Table(TableCommand::VolumeBackups(command))).unwrap() == Reply::Bool(true)
    }

    pub(super) fn backups(&self) -> BackupReport {
        self.catalog.table::<VolumeBackups>().report(self.schedule(), self.catalog.table(), self.time)
    }

    /// Whether the leader lets a container register, so that it gets traffic from the other machines.
    pub(super) fn admits(&self, node: &str, container: &str) -> bool {
        let mut registration = Command::Register(Box::new(Registration {
            node: NodeRegistration { node: node.to_owned(), ..NodeRegistration::default() },
            service: Some(Service { id: format!("{node}:{container}:80"), ..Service::default() }),
            ..Registration::default()
        }));
        mutants::is(Mutant::StrayAdmitted) || strays::admit(&mut registration, self.schedule()).is_ok()
    }

    pub(super) fn join(&mut self, node: &str, report: &Report) {
        let settings = Settings::default();
        let number = u8::try_from(self.schedule().machines.len() + 1).unwrap();
        let join = Join {
            incarnation: report.machine_id.clone(),
            node: node.into(),
            endpoint: ([192, 0, 2, number], settings.port).into(),
            request: JoinRequest { public_key: node.into(), settings, previous_slot: None },
        };
        self.change_network(NetworkCommand::Join(Box::new(join))).unwrap();
        let report = Arc::new(report.clone());
        self.change_schedule(ScheduleCommand::Attend { node: node.into(), report }).unwrap();
    }

    pub(super) fn receive_report(&mut self, node: &str, report: &Report) {
        if self.schedule().is_news(node, report) {
            let report = Arc::new(report.clone());
            self.change_schedule(ScheduleCommand::Report { node: node.into(), report }).unwrap();
        }
    }

    pub(super) fn plan(&mut self, assessment: Assessment) {
        self.is_planned &= std::mem::replace(&mut self.assessment, assessment) == self.assessment;
        if !std::mem::replace(&mut self.is_planned, true)
            && let Some(decision) = decide(self.schedule(), &self.assessment, |_| true, 0)
        {
            self.change_schedule(ScheduleCommand::Decide(decision)).unwrap();
        }
    }

    /// `snapshot restore`
    pub(super) fn restore(&mut self, saved: &Catalog) {
        self.restores += 1;
        self.is_planned = false;
        let bytes = saved.to_bytes(Depth::Full).unwrap().into();
        self.apply(Command::Table(TableCommand::Restoring(RestorePart {
            id: self.restores,
            number: 0,
            last: true,
            bytes,
        })))
        .unwrap();
    }

    /// `snapshot restore -only-units`. Returns the reasons for the skipped units.
    pub(super) fn restore_units(&mut self, saved: &Catalog) -> Vec<String> {
        let plan = UnitRestore::new(self.schedule(), saved.table());
        for submission in plan.submissions {
            self.change_schedule(ScheduleCommand::Change(changes_for(saved.table(), submission))).unwrap();
        }
        plan.skipped.into_values().collect()
    }

    pub(super) fn delete_record(&mut self, application: &str) {
        self.transact(
            &json!([{"KV": {"Verb": "delete", "Key": format!("{PREFIX}{application}")}}]).to_string(),
        )
        .unwrap();
    }

    pub(super) fn serve_scheduler(&mut self, request: &transport::Request) -> anyhow::Result<String> {
        let query = match request {
            transport::Request::State => ScheduleQuery::Overview,
            transport::Request::StateAfter { .. } => anyhow::bail!("the cluster in memory cannot block"),
            transport::Request::Units(names) => ScheduleQuery::Units(names.iter().cloned().collect()),
            transport::Request::Previous(names) => ScheduleQuery::Previous(names.iter().cloned().collect()),
            transport::Request::Salts(names) => ScheduleQuery::Salts(names.iter().cloned().collect()),
            transport::Request::Security => return Ok(security()?.body),
            transport::Request::Changes(changes) => {
                let mut changes = changes.clone();
                prepare_changes(&mut changes).map_err(anyhow::Error::msg)?;
                self.change_schedule(ScheduleCommand::Change(changes))?;
                return Ok("true".to_owned());
            }
        };
        Ok(match self.schedule().query(&query) {
            ScheduleRows::Overview(overview) => serde_json::to_string(&overview)?,
            ScheduleRows::Units(units) => serde_json::to_string(&units)?,
            ScheduleRows::Salts(salts) => serde_json::to_string(&salts)?,
            other => panic!("{query:?} has returned {other:?}"),
        })
    }

    pub(super) fn serve(&mut self, request: &Request) -> anyhow::Result<Response> {
        match request {
            Request::Get { path, query } if path.starts_with(KV) && query.is_empty() => {
                let rows = self.catalog.kv_query(&KvQuery::Get { key: path[KV.len()..].to_owned() }).rows;
                let mut body = Vec::new();
                kv::rows(&mut body, &rows);
                Ok(Response {
                    status: if rows.is_empty() { 404 } else { 200 },
                    body: String::from_utf8(body)?,
                })
            }
            Request::Put { path, body } if path == "/v1/txn" => self.transact(body),
            // The operations search this list only for services that belong to no application.
            Request::Get { path, .. } if path == "/v1/catalog/services" => {
                Ok(Response { status: 200, body: "{}".to_owned() })
            }
            Request::Get { path, .. } if path == "/v1/operator/acme" => {
                Ok(Response { status: 404, body: String::new() })
            }
            Request::Get { path, .. } if path == "/v1/network/topology" => {
                success(&self.catalog.table::<ContainerNetwork>().topology())
            }
            Request::Put { path, .. } if path.starts_with(NETWORKS) => {
                self.change_network(NetworkCommand::Create { name: path[NETWORKS.len()..].to_owned() })
            }
            Request::Delete { path } if path.starts_with(NETWORKS) => {
                self.change_network(NetworkCommand::Delete { name: path[NETWORKS.len()..].to_owned() })
            }
            Request::Get { path, .. } if path == SECURITY_PATH => security(),
            // The scheduler's table knows all simulated machines.
            Request::Get { path, .. } if path == "/v1/agent/members" => success(&json!([])),
            Request::Get { path, .. } if path == BACKUPS_PATH => success(&self.backups()),
            Request::Get { path, query } if path == ACCESS_PATH => {
                let query = AccessQuery::Set(query[0].1.clone().try_into().unwrap());
                success(&self.catalog.table::<VolumeBackups>().access(
                    &query,
                    self.schedule(),
                    self.catalog.table(),
                ))
            }
            Request::Put { path, body } if path == BACKUPS_PATH => {
                success(&self.change_backups(serde_json::from_str(body)?))
            }
            _ => panic!("{request:?} is not simulated"),
        }
    }

    fn transact(&mut self, request: &str) -> anyhow::Result<Response> {
        let transaction = txn::decode_txn(&syntax::parse_first(request.as_bytes())?, "dc1")?;
        let Reply::Txn(result) = self.apply(Command::Txn(transaction.ops))? else {
            panic!("the transaction has no result");
        };
        let mut body = Vec::new();
        txn::answer(&mut body, &result, None);
        Ok(Response {
            status: if result.has_succeeded() { 200 } else { 409 },
            body: String::from_utf8(body)?,
        })
    }
}

fn success(body: &impl serde::Serialize) -> anyhow::Result<Response> {
    Ok(Response { status: 200, body: serde_json::to_string(body)? })
}

fn security() -> anyhow::Result<Response> {
    success(&SecurityStatus { default_policy: Level::Deny, ..SecurityStatus::default() })
}
