//! The agent's configuration, built in three stages: one fragment per source (flags, files), one merged fragment, and
//! validated settings, which the rest of the program uses.

mod acl;
mod addresses;
mod autopilot;
mod check_policy;
mod definition;
mod dialect;
mod encrypt;
mod file;
mod fragment;
mod http;
mod image;
mod keys;
mod log;
mod paths;
mod protection;
mod reloadable;
mod servers;
mod settings;
mod source;
mod telemetry;
#[cfg(test)]
mod tests;
mod tls;
#[cfg(test)]
mod usual_files;
mod watch;

use crate::model::configuration::{item, json};

pub use acl::{Acl, AclFragment};
pub use autopilot::AutopilotFragment;
pub use check_policy::CheckPolicy;
pub use definition::Definition;
pub use dialect::Dialect;
pub use encrypt::{Encrypt, EncryptFragment, GivenKey};
pub use file::parse_file;
pub use fragment::Fragment;
pub use http::{HttpFragment, HttpRules};
pub(crate) use image::ConsulImage;
pub use keys::{KEYS, Support};
pub use log::LogFragment;
pub use paths::read_paths;
pub use protection::{PROTECTION_FILE, remember_acls, remember_protection};
pub use settings::{DnsTtl, HttpAddress, Ports, Settings, Soa};
pub use source::Source;
pub use telemetry::TelemetryFragment;
pub use tls::{CheckTls, RpcTls, Tls, TlsFragment};
pub use watch::{PostSettings, WatchDefinition, WatchHandler};
