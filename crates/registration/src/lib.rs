//! Derives services from containers and systemd units, and computes the commands that register them.
//!
//! The registrator talks to Docker and the agent, and executes the commands. Names, IDs and `SERVICE_*` keys
//! are those of gliderlabs/registrator, so that existing labels keep working. The intended differences are:
//!
//! * tags keep the order in which they were written ([`Compat::tags_reversed`] restores the reversed order);
//! * `SERVICE_IGNORE=false` does not ignore the port, and other boolean keys can be set to `false` as well;
//! * whitespace and quotes around values are stripped, and numbers without a unit are seconds;
//! * if a port has several bindings, the first that other machines can reach is registered;
//! * if the image is specified by ID, the service is named after the Compose service or the image's tag;
//! * a service without an address that other machines can reach is not registered, and the reason is logged;
//! * a port published from a user-defined network is registered with the host's address, as on the default bridge
//!   ([`Compat::network_address`] restores the container's address with the host's port);
//! * `check_*` keys are not added to the metadata.
//!
//! systemd units are treated as containers on the host network ([`corediscover_base::container::unit`]).
//! Containers in the cluster's networks are registered with their own addresses ([`network`]).
//! The containers of `corediscover deploy` have their own rules ([`application`]), and [`directory`] resolves their names.
//! In secure mode, [`confinement`] restricts the services and checks that a container may register.
//!
//! This crate is pure: it uses no async code, I/O, clock, environment, random source or log. Time, randomness and
//! the order of events are passed in as values.

pub mod address;
pub mod application;
pub mod check_keys;
pub mod checks;
pub mod confinement;
pub mod diff;
pub mod directory;
pub mod drain;
pub mod keys;
pub mod metadata;
pub mod mistake;
pub mod naming;
pub mod network;
pub mod ownership;
pub mod registered;
pub mod remark;
pub mod rules;
pub mod service;
pub mod survey;
#[cfg(test)]
mod unit_tests;
pub mod violation;

pub use self::diff::{Command, diff};
pub use self::drain::{Drain, Hidden};
pub use self::keys::Layout;
pub use self::naming::{Reading, read};
pub use self::ownership::Ownership;
pub use self::registered::{Registered, RegisteredCheck, RegisteredService};
pub use self::remark::Remark;
pub use self::rules::{Compat, Rules};
pub use self::service::{DesiredService, Service};
pub use self::survey::Survey;
