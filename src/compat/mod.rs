//! Keeps the Rust paths of earlier releases compiling.
//!
//! Each item is listed by name. A released item therefore cannot disappear unnoticed, and a new public item of a crate
//! does not become part of this library. If an item moves or is renamed, change its line here. Our own code names the
//! crates directly.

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

pub mod hint {
    pub use corediscover_host::hint::{
        HINT_PREFIX, WithHint, advise, advise_if_none, answer, causes, fault, report, split_answer,
    };
}
pub mod tasks {
    pub use corediscover_host::tasks::{Ended, STOP_DEADLINE, Spawner, StopRequest, Task, Tasks};
}
