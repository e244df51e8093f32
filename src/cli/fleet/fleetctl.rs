//! The global flags of the original fleetctl. They are hidden from the help, and `docs/fleet.md` lists them.

use std::path::PathBuf;

use corediscover_host::hint::fault;

use crate::cli::arguments::path_or_nothing;
use crate::cli::registrator::go_bool;
use crate::cli::sourced::Sourced;
use crate::cli::tls_options::TlsArgs;
use crate::cli::{Output, Usage};

pub(super) const TUNNEL_VARIABLE: &str = "FLEETCTL_TUNNEL";

#[derive(Clone, clap::Args)]
pub(super) struct FleetctlArgs {
    /// A jump host, which is also the default for --machines.
    #[arg(long, hide = true, global = true, env = TUNNEL_VARIABLE)]
    pub(super) tunnel: Option<Sourced>,
    /// fleetctl's form of --user.
    #[arg(long, hide = true, global = true, env = "FLEETCTL_SSH_USERNAME")]
    pub(super) ssh_username: Option<String>,
    /// fleetctl's form of --timeout, in seconds.
    #[arg(long, hide = true, global = true, env = "FLEETCTL_SSH_TIMEOUT")]
    pub(super) ssh_timeout: Option<String>,
    /// The SSH port of the machines whose addresses come from the scheduler.
    #[arg(long, hide = true, global = true)]
    pub(super) ssh_port: Option<u16>,
    /// fleetctl's form of --known-hosts.
    #[arg(long, hide = true, global = true, env = "FLEETCTL_KNOWN_HOSTS_FILE", value_parser = path_or_nothing())]
    pub(super) known_hosts_file: Option<PathBuf>,
    /// With `false`, fleetctl's form of --accept-new.
    #[arg(long, hide = true, global = true, env = "FLEETCTL_STRICT_HOST_KEY_CHECKING", num_args = 0..=1, require_equals = true)]
    strict_host_key_checking: Option<String>,
    /// fleetctl's form of --verbose.
    #[arg(long, hide = true, global = true)]
    pub(super) debug: bool,
    /// The CA certificate for --endpoint.
    #[arg(long, hide = true, global = true, alias = "etcd-cafile")]
    ca_file: Option<PathBuf>,
    /// The client certificate for --endpoint.
    #[arg(long, hide = true, global = true, alias = "etcd-certfile")]
    cert_file: Option<PathBuf>,
    /// The key of that certificate. It must precede the subcommand, because `up` has a flag with the same name.
    #[arg(long = "key-file", hide = true, alias = "etcd-keyfile")]
    client_key: Option<PathBuf>,
    /// Only `API` is supported.
    #[arg(long, hide = true, global = true)]
    driver: Option<String>,
    /// Has no effect.
    #[arg(long, hide = true, global = true)]
    request_timeout: Option<f64>,
    /// Has no effect.
    #[arg(long, hide = true, global = true)]
    etcd_key_prefix: Option<String>,
    /// Has no effect.
    #[arg(long, hide = true, global = true)]
    experimental_api: bool,
}

impl FleetctlArgs {
    /// Rejects the flags that cannot work, and reports those that have no effect.
    pub(super) fn check(&self, output: &mut Output) -> anyhow::Result<()> {
        if self.driver.as_ref().is_some_and(|driver| !driver.eq_ignore_ascii_case("API")) {
            let error = fault(
                "the only driver is API, because units are not stored in etcd",
                "omit --driver, and pass the HTTP address of an agent to --endpoint",
            );
            return Err(error.context(Usage("invalid value of --driver")));
        }
        // A misplaced cluster key must not be dropped, or `up` would generate another one.
        if self.client_key.is_some() && self.cert_file.is_none() {
            let error = fault(
                "before the subcommand, --key-file is the key of a client certificate",
                "add --cert-file, or write `up --key-file FILE` for the cluster key",
            );
            return Err(error.context(Usage("--key-file needs --cert-file")));
        }
        for (flag, is_given) in [
            ("--request-timeout", self.request_timeout.is_some()),
            ("--etcd-key-prefix", self.etcd_key_prefix.is_some()),
            ("--experimental-api", self.experimental_api),
        ] {
            if is_given {
                output.note(&format!("note: {flag} has no effect"));
            }
        }
        Ok(())
    }

    pub(super) fn is_strict(&self) -> anyhow::Result<bool> {
        let value = self.strict_host_key_checking.as_deref().filter(|value| !value.is_empty());
        go_bool(value.unwrap_or("true")).map_err(|reason| {
            fault(reason, "use true or false").context(Usage("invalid value of --strict-host-key-checking"))
        })
    }

    /// The TLS settings for an agent. The flags take precedence over `defaults`.
    pub(super) fn tls(&self, defaults: TlsArgs) -> TlsArgs {
        TlsArgs {
            ca_file: self.ca_file.clone().or(defaults.ca_file),
            client_cert: self.cert_file.clone().or(defaults.client_cert),
            client_key: self.client_key.clone().or(defaults.client_key),
            ..defaults
        }
    }
}
