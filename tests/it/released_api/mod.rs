//! Small programs that use the library as each release offered it.
//!
//! `public_paths.rs` checks that names exist. These programs also depend on signatures, fields, variants and trait
//! methods. If one stops compiling, repair the library and leave the program unchanged. The changes that cannot be
//! avoided are listed in `docs/upgrading.md`.

mod v0_2;
mod v0_3;
mod v0_4;

use std::time::Duration;

/// A generous timeout, which only a test that hangs reaches.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The configuration of an agent that serves HTTP on port 8500 of `host`. The library does not report which ports it
/// has bound, so each test uses its own loopback address.
fn agent_config(host: &str) -> String {
    let ports = serde_json::json!({ "http": 8500, "dns": -1, "server": 0, "serf_lan": 0, "serf_wan": -1 });
    serde_json::json!({ "bind_addr": host, "client_addr": host, "ports": ports }).to_string()
}
