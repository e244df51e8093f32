//! The federation of an agent that cannot reach any other datacenter.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use corediscover_base::secret::Secret;
use corediscover_catalog::federation::{Problem, ReplicationStatus, Report};
use corediscover_catalog::state::tables::acl::RowId;
use corediscover_catalog::state::tables::datacenters::Datacenters;
use corediscover_catalog::state::tables::prepared_queries::ServiceQuery;
use futures_util::future::BoxFuture;

use super::messages::{Call, Outcome};
use super::{DatacenterAccess, FailedOver, Failure};

pub(super) struct Standalone;

#[async_trait]
impl DatacenterAccess for Standalone {
    fn table(&self) -> Datacenters {
        Datacenters::default()
    }

    fn max_stale(&self) -> Duration {
        Duration::ZERO
    }

    fn translates(&self) -> bool {
        false
    }

    fn is_requested(&self) -> bool {
        false
    }

    fn has_primary_failed(&self) -> bool {
        false
    }

    fn listener(&self) -> Option<SocketAddr> {
        None
    }

    fn stats(&self) -> Option<BTreeMap<&'static str, String>> {
        None
    }

    fn call<'a>(&'a self, _: &str, _: Call) -> BoxFuture<'a, Outcome> {
        Box::pin(async { Err(Failure::NoPath) })
    }

    async fn owns(&self, _: RowId) -> Result<bool, Failure> {
        Err(Failure::NoPath)
    }

    async fn view(&self) -> Result<Report, Failure> {
        Ok(Report { mode: self.table().mode, ..Report::default() })
    }

    async fn nearest(&self) -> Vec<String> {
        Vec::new()
    }

    async fn join(&self, _: &str) -> Result<(), Failure> {
        Err(Failure::NoPath)
    }

    async fn set_enabled(&self, _: bool) -> Result<(), Failure> {
        Err(Failure::NoPath)
    }

    async fn force_leave(&self, _: &str) -> Result<bool, Failure> {
        Ok(false)
    }

    async fn replication_status(&self) -> Result<ReplicationStatus, Failure> {
        Err(Failure::NoPath)
    }

    async fn replication_problem(&self) -> Option<Problem> {
        None
    }

    fn may_fail_over(&self, _: &ServiceQuery) -> bool {
        false
    }

    async fn fail_over(&self, _: &ServiceQuery, _: &Secret, _: bool) -> FailedOver {
        FailedOver::default()
    }
}
