//! The released paths below `corediscover::proxy`.

pub use corediscover_proxy::{Settings, run};

pub use super::model::proxy as model;
