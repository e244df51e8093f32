//! Copies container images between the engines of the workstation and of machines.

mod archive;
mod engine;
mod saved;

pub(crate) use self::archive::Archive;
pub(crate) use self::engine::{Engine, Lookup};
pub(crate) use self::saved::SavedImage;
