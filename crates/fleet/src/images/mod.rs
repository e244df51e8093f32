//! Copies container images between the engines of the workstation and of machines.

mod archive;
mod engine;

pub(crate) use self::archive::Archive;
pub(crate) use self::engine::{Engine, Lookup};
