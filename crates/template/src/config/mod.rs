//! Reads consul-template's configuration from the environment, files and flags.

mod agent;
mod block;
mod diagnostics;
mod draft;
mod keys;
mod process;
mod values;
mod vault;

pub use self::agent::{AgentConnection, AgentTls};
pub(crate) use self::draft::Draft;
#[cfg(any(test, feature = "testing"))]
pub use self::draft::fuzz_template_config;
pub use self::draft::{CONFIG_FLAG, FlagValue, LocateAgent};
pub(crate) use self::process::{Process, Reload};
