//! The released paths below `corediscover::scheduler`.

pub use corediscover_scheduler::{
    remove_markers, remove_units, run, stop_exclusive_units, units_with_local_data,
};
pub mod signing {
    pub use corediscover_scheduler::signing::{SigningKey, signing_keys};
}
