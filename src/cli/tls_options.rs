//! The options and environment variables for agents that serve HTTPS, as in Consul.

use std::path::PathBuf;

use anyhow::Context as _;
use corediscover_base::secret::Secret;
use corediscover_client::{Address, Client};
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::tls::{self, Authorities, Identity, Trust};

use super::arguments::path_or_nothing;
use super::registrator::go_bool;

/// Options for `https://` addresses.
#[derive(clap::Args, Debug, Clone, Default)]
pub(super) struct TlsArgs {
    /// CA certificate that signed the agent's certificate (PEM file).
    #[arg(long, env = "CONSUL_CACERT", value_name = "FILE", value_parser = path_or_nothing())]
    pub(super) ca_file: Option<PathBuf>,
    /// Directory of CA certificates.
    #[arg(long, env = "CONSUL_CAPATH", value_name = "DIR", value_parser = path_or_nothing())]
    pub(super) ca_path: Option<PathBuf>,
    /// Client certificate, for agents that require one (PEM file).
    #[arg(long, env = "CONSUL_CLIENT_CERT", value_name = "FILE", value_parser = path_or_nothing())]
    pub(super) client_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM file).
    #[arg(long, env = "CONSUL_CLIENT_KEY", value_name = "FILE", value_parser = path_or_nothing())]
    pub(super) client_key: Option<PathBuf>,
    /// Server name to expect in the agent's certificate, if it differs from the host in the address.
    #[arg(long, env = "CONSUL_TLS_SERVER_NAME", value_name = "NAME")]
    pub(super) tls_server_name: Option<String>,
}

impl TlsArgs {
    /// Reads the options from the environment, for commands that lack these flags.
    pub(super) fn of_environment() -> Self {
        let path = |name: &str| std::env::var_os(name).map(PathBuf::from);
        Self {
            ca_file: path("CONSUL_CACERT"),
            ca_path: path("CONSUL_CAPATH"),
            client_cert: path("CONSUL_CLIENT_CERT"),
            client_key: path("CONSUL_CLIENT_KEY"),
            tls_server_name: std::env::var("CONSUL_TLS_SERVER_NAME").ok(),
        }
    }

    /// Builds a client for this address, using TLS if the address or `CONSUL_HTTP_SSL` requires it.
    /// `CONSUL_HTTP_AUTH` supplies credentials for a proxy in front of the agent.
    pub(super) fn client(&self, address: Address, token: Secret) -> anyhow::Result<Client> {
        let address = if switch("CONSUL_HTTP_SSL")?.unwrap_or(false) { address.with_tls() } else { address };
        let is_encrypted = matches!(address, Address::Https { .. });
        let verifies = !is_encrypted || switch("CONSUL_HTTP_SSL_VERIFY")?.unwrap_or(true);
        let client = self.client_at(address, token, verifies)?;
        let login = std::env::var("CONSUL_HTTP_AUTH").unwrap_or_default();
        let (name, password) = login.split_once(':').unwrap_or((&login, ""));
        Ok(if name.is_empty() { client } else { client.with_login(name, password) })
    }

    /// Builds a client for this address. `verifies` enables verification of the agent's certificate.
    pub(super) fn client_at(
        &self,
        address: Address,
        token: Secret,
        verifies: bool,
    ) -> anyhow::Result<Client> {
        if !matches!(address, Address::Https { .. }) {
            return Ok(Client::new(address, token)?);
        }
        // Unit files unset a variable by setting it to the empty string.
        let given = |path: &Option<PathBuf>| path.clone().filter(|path| !path.as_os_str().is_empty());
        let authorities: Vec<PathBuf> =
            given(&self.ca_file).into_iter().chain(given(&self.ca_path)).collect();
        let trust = match (verifies, authorities.is_empty()) {
            (false, _) => Trust::Anybody,
            (true, true) => Trust::Machine,
            (true, false) => Trust::Authorities(Authorities::read(&authorities)?),
        };
        let identity = match (given(&self.client_cert), given(&self.client_key)) {
            (Some(certificate), Some(key)) => Some(Identity::read(&certificate, &key)?),
            (None, None) => None,
            _ => {
                return Err(fault(
                    "--client-cert and --client-key must be given together",
                    "pass both flags, or set CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY",
                ));
            }
        };
        let name = self.tls_server_name.as_deref().filter(|name| !name.is_empty());
        Ok(Client::with_tls(address, token, tls::client(trust, identity)?, name)?)
    }
}

/// Reads a boolean environment variable; `None` if it is not set.
fn switch(name: &str) -> anyhow::Result<Option<bool>> {
    let Some(text) = std::env::var_os(name).filter(|text| !text.is_empty()) else { return Ok(None) };
    let text = text.to_string_lossy().into_owned();
    let read = go_bool(&text).map_err(anyhow::Error::msg);
    read.with_context(|| format!("invalid value of {name}")).hint("use true or false").map(Some)
}
