//! The I/O-free logic of `fleet`: parses the state of machines, plans changes to them, places units by `[X-Fleet]`
//! and formats tables. The rest of the crate executes its decisions.

pub mod addresses;
pub(crate) mod container_network;
pub mod coverage;
pub mod departure;
pub mod examination;
pub mod failed_units;
pub mod formation;
pub(crate) mod image;
pub mod journal;
pub(crate) mod layers;
pub(crate) mod membership;
pub mod networks;
pub mod overview;
pub mod placement;
mod probe;
pub(crate) mod proof;
pub mod purge;
pub(crate) mod rebuild;
pub mod release;
pub mod schedule;
pub mod securing;
pub mod settings;
pub(crate) mod software;
pub mod survey;
pub(crate) mod ufw;
pub(crate) mod unit_container;
pub mod waiting_proxy;
