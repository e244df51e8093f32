//! Compatibility tests with programs written for Consul: py-consul's test suite, a Patroni failover, Nomad, Vault, and
//! HAProxy, Prometheus and Traefik while services are registered and deregistered.

mod calls;
mod haproxy;
mod isolated;
mod nomad;
mod patroni;
mod prometheus;
mod py_consul;
mod traefik;
mod vault;
mod vault_migration;
mod vault_paths;
mod vault_templates;

use std::path::Path;

/// The path of a program from conda-forge.
pub(crate) fn conda_program(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/clients/bin").join(name);
    assert!(path.exists(), "{} is missing: `make test-all` installs it and runs this test", path.display());
    path.display().to_string()
}
