//! Keeps the Rust paths of earlier releases compiling.
//!
//! Each item is listed by name. A released item therefore cannot disappear unnoticed, and a new public item of a crate
//! does not become part of this library. If an item moves or is renamed, change its line here. Our own code names the
//! crates directly.
//!
//! A module that was released under two paths lists its items once, and the other path re-exports that module.

pub mod agent;
pub mod bootstrap;
pub mod fleet;
pub mod host;
pub mod migrate;
pub mod model;
mod provision_functions;
pub mod provision_server;
pub mod proxy;
pub mod registrator;
pub mod render;
pub mod resolved;
pub mod scheduler;

pub use self::host::{hint, tasks};
