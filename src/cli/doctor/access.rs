//! Gives `doctor` access to the agent and to etcd, as the flags and the environment specify.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use corediscover_base::installation::DATA_DIR_VARIABLE;
use corediscover_base::secret::Secret;
use corediscover_bootstrap::{Etcd, Tls, User};
use corediscover_catalog::acl::MachineToken;
use corediscover_client::{Address, Client, MachineTokenSource};
use corediscover_doctor::access::{AgentAccess, EtcdAccess, EtcdFiles};
use rustix::process::geteuid;

use crate::cli::bootstrap::{EtcdArgs, etcd};
use crate::cli::tls_options::TlsArgs;
use crate::cli::token;

/// The user's certificates and token for the agent.
pub(super) struct Credentials {
    pub(super) tls: TlsArgs,
    pub(super) token_file: Option<PathBuf>,
}

impl AgentAccess for Credentials {
    fn client(&self, address: Address, data_dir: &Path) -> anyhow::Result<Client> {
        let client = self.tls.client(address, token::of_file(self.token_file.as_deref())?)?;
        if !geteuid().is_root() || std::env::var_os(DATA_DIR_VARIABLE).is_some() {
            return token::or_root(client);
        }
        // Unlike other commands, `doctor` knows the data directory from the agent's unit.
        let data_dir = data_dir.to_owned();
        let source =
            MachineTokenSource { token: MachineToken::Root, data_dir, has_copy: false, is_required: false };
        Ok(client.or_machine_token(source)?)
    }

    fn client_with(&self, address: Address, token: Secret) -> anyhow::Result<Client> {
        self.tls.client(address, token)
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        // A fix may run in another directory, and cannot read a pipe again.
        let lasting = |path: Option<&Path>| {
            let path = path.filter(|path| path.is_file() || path.is_dir())?;
            Some(std::path::absolute(path).ok()?.display().to_string())
        };
        let tls = &self.tls;
        [
            ("CONSUL_HTTP_TOKEN_FILE", lasting(self.token_file.as_deref())),
            ("CONSUL_CACERT", lasting(tls.ca_file.as_deref())),
            ("CONSUL_CAPATH", lasting(tls.ca_path.as_deref())),
            ("CONSUL_CLIENT_CERT", lasting(tls.client_cert.as_deref())),
            ("CONSUL_CLIENT_KEY", lasting(tls.client_key.as_deref())),
            ("CONSUL_TLS_SERVER_NAME", tls.tls_server_name.clone()),
            ("CONSUL_HTTP_SSL", std::env::var("CONSUL_HTTP_SSL").ok()),
            ("CONSUL_HTTP_SSL_VERIFY", std::env::var("CONSUL_HTTP_SSL_VERIFY").ok()),
        ]
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
    }
}

impl EtcdAccess for EtcdArgs {
    fn endpoints(&self) -> Vec<String> {
        EtcdArgs::endpoints(self)
    }

    fn prefix(&self) -> &str {
        &self.prefix
    }

    fn files(&self) -> EtcdFiles<'_> {
        EtcdFiles {
            ca: self.etcd_ca.as_deref(),
            cert: self.etcd_cert.as_deref(),
            key: self.etcd_key.as_deref(),
            user: self.etcd_user_file.as_deref(),
        }
    }

    fn user(&self) -> anyhow::Result<Option<User>> {
        EtcdArgs::user(self)
    }

    fn connect(&self, endpoints: &[String]) -> anyhow::Result<(Etcd, Option<Tls>)> {
        let mut args = self.clone();
        args.etcd.retain(|url| endpoints.contains(&url.to_string()));
        etcd(&args)
    }
}

/// Returns `None` if the flags name no etcd.
pub(super) fn of_etcd(args: EtcdArgs) -> Option<Arc<dyn EtcdAccess>> {
    if args.etcd.is_empty() { None } else { Some(Arc::new(args)) }
}
