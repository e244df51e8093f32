//! The interface between the local state and the component that runs checks.

use std::sync::Arc;

use corediscover_model::catalog::Status;
use corediscover_model::health::CheckDefinition;
use imbl::OrdMap;
use tokio::sync::watch;

/// A check to run repeatedly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeOrder {
    /// Unique number. Results with another one belong to an earlier definition of the check.
    pub generation: u64,
    /// The check's definition.
    pub definition: CheckDefinition,
    /// Run it soon instead of spreading the first run: the check existed before the agent started.
    pub soon: bool,
}

/// All checks to run, by check id.
pub type ProbeOrders = Arc<OrdMap<String, Arc<ProbeOrder>>>;

/// The check runner's view of the local state.
pub trait ProbeBoard: Send + Sync {
    /// The checks to run; changes with the registrations.
    fn orders(&self) -> watch::Receiver<ProbeOrders>;

    /// Maximum bytes of output kept, unless the check sets a lower limit.
    fn output_max(&self) -> usize;

    /// Reports a result. It is ignored if the check has been removed or redefined since.
    fn report(&self, check_id: &str, generation: u64, status: Status, output: &str);
}
