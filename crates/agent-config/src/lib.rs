//! The agent's configuration: reads flags and files, and validates them into settings.
//!
//! There are three stages: one [`Fragment`] per source (flags, files), one merged fragment, and the validated
//! [`Settings`], which the rest of the program uses. A group of related keys has its own file, such as `log.rs`.
//!
//! The configuration is a separate crate, so that `doctor` can read it without waiting for the agent to compile.
//!
//! # Adding a configuration key
//!
//! List it in `keys.rs`. To implement it, change `file.rs` and `fragment.rs` (or its group's file), `settings/mod.rs`
//! and `settings/reloadable.rs`. Describe it in `keys.yaml`, and run `make regenerate` to update the manual.

mod acl;
mod addresses;
mod autopilot;
mod check_policy;
mod connect;
mod data_files;
mod definition;
mod dialect;
mod encrypt;
mod file;
mod fragment;
mod http;
mod image;
mod keys;
mod log;
mod machine;
pub mod node_name;
mod paths;
mod secure;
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

pub use self::acl::{Acl, AclFragment};
pub use self::autopilot::AutopilotFragment;
pub use self::check_policy::CheckPolicy;
pub use self::connect::{Connect, ConnectFragment};
pub use self::data_files::{GOSSIP_BIRTH_FILE, GOSSIP_BIRTH_FORMAT, PEERS_FILE, PEERS_FORMAT};
pub use self::definition::Definition;
pub use self::dialect::Dialect;
pub use self::encrypt::{Encrypt, EncryptFragment, GivenKey};
pub use self::file::parse_file;
pub use self::fragment::Fragment;
pub use self::http::{HttpFragment, HttpRules};
pub use self::image::ConsulImage;
pub use self::keys::KEYS;
pub use self::log::LogFragment;
pub use self::machine::HttpAddress;
pub use self::paths::read_paths;
pub use self::settings::{
    DnsTtl, MissingDataDir, PROTECTION_FILE, Ports, Settings, Soa, remember_protection,
};
pub use self::source::Source;
pub use self::telemetry::TelemetryFragment;
pub use self::tls::{CheckTls, RpcTls, Tls, TlsFragment};
pub use self::wan::{ClosedWanPort, Wan, WanFragment};
pub use self::watch::{PostSettings, WatchDefinition, WatchHandler};
