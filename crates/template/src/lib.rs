//! Renders templates into files and keeps them up to date, as consul-template does.
//!
//! A run of a template tells which questions have no answer yet; they are asked, and it runs again when all answers are there.
//! A file is replaced as a whole, after its check has passed: what goes wrong leaves the last good one in place.

mod command;
mod delivery;
mod file;
mod follower;
mod job;
pub mod model;
mod questions;
mod quiet;
mod renderer;
mod settings;
mod world;

pub use self::command::{Command, Environment, PATH_PLACE};
pub use self::file::FileSettings;
pub use self::quiet::Wait;
pub use self::renderer::{Print, Progress, Renderer};
pub use self::settings::{Asking, Preview, Retry, Settings, Source, TemplateSettings};
