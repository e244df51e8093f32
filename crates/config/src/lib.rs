//! The agent's configuration, built in three stages: one fragment per source (flags, files), one merged fragment, and
//! validated settings, which the rest of the program uses.

mod acl;
mod addresses;
mod autopilot;
mod check_policy;
mod connect;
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
mod secure;
mod servers;
mod settings;
mod source;
mod telemetry;
#[cfg(test)]
mod tests;
mod tls;
#[cfg(test)]
mod usual_files;
mod wan;
mod watch;

use corediscover_model::configuration::{item, json};

pub use self::acl::{Acl, AclFragment};
pub use self::autopilot::AutopilotFragment;
pub use self::check_policy::CheckPolicy;
pub use self::connect::{Connect, ConnectFragment};
pub use self::definition::Definition;
pub use self::dialect::Dialect;
pub use self::encrypt::{Encrypt, EncryptFragment, GivenKey};
pub use self::file::parse_file;
pub use self::fragment::Fragment;
pub use self::http::{HttpFragment, HttpRules};
pub use self::image::ConsulImage;
pub use self::keys::{KEYS, Support};
pub use self::log::LogFragment;
pub use self::paths::read_paths;
pub use self::protection::{PROTECTION_FILE, remember_acls, remember_protection};
pub use self::settings::{DnsTtl, HttpAddress, Ports, Settings, Soa};
pub use self::source::Source;
pub use self::telemetry::TelemetryFragment;
pub use self::tls::{CheckTls, RpcTls, Tls, TlsFragment};
pub use self::wan::{Wan, WanFragment};
pub use self::watch::{PostSettings, WatchDefinition, WatchHandler};
