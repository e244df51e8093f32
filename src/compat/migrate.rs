//! The released paths below `corediscover::migrate`.

pub use corediscover_migrate::{
    Cluster, Comparison, DnsServer, Migration, StateFile, follow, hold, remove_copies,
};
pub mod model {
    pub use corediscover_migrate::model::{
        Baseline, Counts, HOLD_MAX, Kind, Listing, Mirror, Options, Plan, Problem, Side, Step,
    };
}
