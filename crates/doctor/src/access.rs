//! Access to the agent and to etcd. The caller provides it, so that `doctor` uses the same tokens, credentials and
//! certificates as the other commands.

use std::fmt::Debug;
use std::path::Path;

use corediscover_base::secret::Secret;
use corediscover_bootstrap::{Etcd, Tls, User};
use corediscover_client::{Address, Client};

/// Builds clients for the agent.
pub trait AgentAccess: Sync {
    /// Builds a client with the user's token, or else with root's machine token from `data_dir`.
    fn client(&self, address: Address, data_dir: &Path) -> anyhow::Result<Client>;

    /// Builds a client that sends `token`.
    fn client_with(&self, address: Address, token: Secret) -> anyhow::Result<Client>;

    /// The environment variables that give a suggested command the same access. They contain no secrets.
    fn variables(&self) -> Vec<(&'static str, String)>;
}

/// The connection settings of an etcd cluster.
pub trait EtcdAccess: Debug + Send + Sync {
    /// The URLs, with ports and without credentials.
    fn endpoints(&self) -> Vec<String>;

    /// The prefix of the bootstrap keys.
    fn prefix(&self) -> &str;

    fn files(&self) -> EtcdFiles<'_>;

    /// Reads the credentials, if there are any.
    fn user(&self) -> anyhow::Result<Option<User>>;

    /// Returns a lazily connecting client for a subset of [`Self::endpoints`], and its certificates.
    fn connect(&self, endpoints: &[String]) -> anyhow::Result<(Etcd, Option<Tls>)>;
}

/// The files that secure the connection to etcd.
#[derive(Debug, Clone, Copy)]
pub struct EtcdFiles<'a> {
    pub ca: Option<&'a Path>,
    pub cert: Option<&'a Path>,
    pub key: Option<&'a Path>,
    /// The file that contains `USER:PASSWORD`.
    pub user: Option<&'a Path>,
}
