//! Offers the methods of [`WanFederation`] to the agent's other components.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use corediscover_agent_core::federation::messages::{Call, Outcome};
use corediscover_agent_core::federation::{DatacenterAccess, FailedOver, Failure};
use corediscover_base::secret::Secret;
use corediscover_catalog::federation::{Problem, ReplicationStatus, Report};
use corediscover_catalog::state::tables::acl::RowId;
use corediscover_catalog::state::tables::datacenters::Datacenters;
use corediscover_catalog::state::tables::prepared_queries::ServiceQuery;
use futures_util::future::BoxFuture;

use super::WanFederation;

#[async_trait]
impl DatacenterAccess for WanFederation {
    fn table(&self) -> Datacenters {
        Self::table(self)
    }

    fn max_stale(&self) -> Duration {
        Self::max_stale(self)
    }

    fn translates(&self) -> bool {
        Self::translates(self)
    }

    fn is_requested(&self) -> bool {
        Self::is_requested(self)
    }

    fn has_primary_failed(&self) -> bool {
        Self::has_primary_failed(self)
    }

    fn listener(&self) -> Option<SocketAddr> {
        Self::listener(self)
    }

    fn stats(&self) -> Option<BTreeMap<&'static str, String>> {
        Self::stats(self)
    }

    fn call<'a>(&'a self, datacenter: &str, call: Call) -> BoxFuture<'a, Outcome> {
        Self::call(self, datacenter, call)
    }

    async fn owns(&self, id: RowId) -> Result<bool, Failure> {
        Self::owns(self, id).await
    }

    async fn view(&self) -> Result<Report, Failure> {
        Self::view(self).await
    }

    async fn nearest(&self) -> Vec<String> {
        Self::nearest(self).await
    }

    async fn join(&self, address: &str) -> Result<(), Failure> {
        Self::join(self, address).await
    }

    async fn set_enabled(&self, is_enabled: bool) -> Result<(), Failure> {
        Self::set_enabled(self, is_enabled).await
    }

    async fn force_leave(&self, name: &str) -> Result<bool, Failure> {
        Self::force_leave(self, name).await
    }

    async fn replication_status(&self) -> Result<ReplicationStatus, Failure> {
        Self::replication_status(self).await
    }

    async fn replication_problem(&self) -> Option<Problem> {
        Self::replication_problem(self).await
    }

    fn may_fail_over(&self, query: &ServiceQuery) -> bool {
        Self::may_fail_over(self, query)
    }

    async fn fail_over(&self, query: &ServiceQuery, token: &Secret, with_checks: bool) -> FailedOver {
        Self::fail_over(self, query, token, with_checks).await
    }
}
