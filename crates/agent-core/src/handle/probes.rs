//! The interface between the local state and the component that runs checks.

use std::sync::Arc;

use corediscover_base::secret::Secret;
use corediscover_catalog::health::CheckDefinition;
use corediscover_catalog::state::Status;
use futures_util::future::BoxFuture;
use imbl::OrdMap;
use tokio::sync::watch;

use crate::acl::{Caller, Denied};

/// A check to run repeatedly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeOrder {
    /// Identifies this definition of the check. Results with a different generation belong to an earlier
    /// definition.
    pub generation: u64,
    pub definition: CheckDefinition,
    /// Whether to run the check soon instead of staggering its first run. Set for checks that existed before
    /// the agent started.
    pub soon: bool,
}

/// All checks to run, by check id.
pub type ProbeOrders = Arc<OrdMap<String, Arc<ProbeOrder>>>;

/// The check runner's view of the local state.
pub trait ProbeBoard: Send + Sync {
    /// Watches the set of checks to run, which changes as checks are registered and deregistered.
    fn orders(&self) -> watch::Receiver<ProbeOrders>;

    /// Maximum bytes of output kept, unless the check sets a lower limit.
    fn output_max(&self) -> usize;

    /// Resolves the token of a check. The default is for an implementation without ACLs.
    fn caller<'a>(&'a self, _check_id: &'a str) -> BoxFuture<'a, Result<Caller, Denied>> {
        Box::pin(async { Ok(Caller::anybody(Secret::default())) })
    }

    /// Reports a result. It is ignored if the check has been removed or redefined since.
    fn report(&self, check_id: &str, generation: u64, status: Status, output: &str);
}
