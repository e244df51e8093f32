//! Opens the registry that the URI names.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use corediscover_bootstrap::{CLAIM_TTL, Etcd, PlainKeys};
use corediscover_catalog::acl::MachineToken;
use corediscover_client::{Address, Client};
use corediscover_host::hint::fault;
use corediscover_registration::Layout;
use corediscover_registrator::{Consul, ConsulKeys, KeyRegistry, KeyStore, Registry, RegistryUri};

use crate::cli::bootstrap::{EtcdApi, EtcdArgs, EtcdUrl, read_tls};
use crate::cli::tls_options::TlsArgs;
use crate::cli::token;

/// Hint for an invalid combination of etcd TLS flags.
const TLS_ADVICE: &str = "give --etcd-ca, and --etcd-cert and --etcd-key together or not at all";

/// Connection flags for registries in etcd.
#[derive(clap::Args)]
#[expect(clippy::struct_field_names, reason = "the flags are named after the fields")]
pub(super) struct EtcdFlags {
    /// Version of the etcd API; `auto` uses v3, or v2 if etcd is older than 3.0
    #[arg(long, value_name = "v2|v3|auto", value_enum, default_value = "auto", hide_possible_values = true)]
    etcd_api: EtcdApi,
    /// CA certificate that signed etcd's certificate (PEM); enables HTTPS
    #[arg(long, value_name = "FILE")]
    etcd_ca: Option<PathBuf>,
    /// Client certificate for etcd (PEM)
    #[arg(long, value_name = "FILE")]
    etcd_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, value_name = "FILE")]
    etcd_key: Option<PathBuf>,
    /// File that contains `USER:PASSWORD` for etcd authentication
    #[arg(long, value_name = "FILE")]
    etcd_user_file: Option<PathBuf>,
}

/// A registry client with its description.
pub(super) struct OpenRegistry {
    pub(super) registry: Arc<dyn Registry>,
    /// Description for the log.
    pub(super) adapter: String,
}

/// Replaces the URI's IP address with the agent's current one. Hostnames and sockets are left unchanged.
pub(super) fn at_agent(uri: RegistryUri, address: Option<IpAddr>) -> RegistryUri {
    if let RegistryUri::Consul(given) = &uri
        && let (Ok(given), Some(address)) = (given.parse::<SocketAddr>(), address)
    {
        return RegistryUri::Consul(SocketAddr::new(address, given.port()).to_string());
    }
    uri
}

/// Opens the registry, which connects on first use. `lifetime` is the TTL of services in etcd.
pub(super) fn open(
    uri: RegistryUri,
    etcd: &EtcdFlags,
    lifetime: Option<Duration>,
) -> anyhow::Result<OpenRegistry> {
    match uri {
        RegistryUri::Consul(address) => Ok(agent("consul", client(&address, false)?)),
        RegistryUri::ConsulTls(address) => Ok(agent("consul-tls", client(&address, true)?)),
        RegistryUri::ConsulKv(address, layout) => {
            let client = client(&address, false)?;
            let adapter = format!("consulkv adapter: {}, {}", client.address(), layout.root());
            let registry = Arc::new(KeyRegistry::new(Arc::new(ConsulKeys::new(client)), layout));
            Ok(OpenRegistry { registry, adapter })
        }
        RegistryUri::Etcd(endpoints, layout) => {
            let layout = layout.with_ttl(lifetime);
            let store = EtcdStore::open(&endpoints, &layout, etcd, lifetime)?;
            let adapter = format!("etcd adapter: {}, {}", store.endpoints, layout.root());
            Ok(OpenRegistry { registry: Arc::new(KeyRegistry::new(Arc::new(store), layout)), adapter })
        }
    }
}

fn agent(scheme: &str, client: Client) -> OpenRegistry {
    let adapter = format!("{scheme} adapter: {}", client.address());
    OpenRegistry { registry: Arc::new(Consul::new(client)), adapter }
}

/// Builds a client for this address. An empty address falls back to `CONSUL_HTTP_ADDR`, then to the local
/// agent.
fn client(address: &str, is_encrypted: bool) -> anyhow::Result<Client> {
    let usual = || std::env::var("CONSUL_HTTP_ADDR").unwrap_or_default();
    let address = if address.is_empty() { usual() } else { address.to_owned() };
    let address = if address.is_empty() { Address::default() } else { address.parse()? };
    let address = if is_encrypted { address.with_tls() } else { address };
    let file = token::file_of_environment();
    let client = TlsArgs::of_environment().client(address, token::of_file(file.as_deref())?)?;
    token::or_unit(client.with_token_file(file.as_deref()), MachineToken::Registrator)
}

/// The registrator's key store, backed by etcd.
struct EtcdStore {
    keys: PlainKeys,
    endpoints: String,
}

impl EtcdStore {
    fn open(
        endpoints: &[String],
        layout: &Layout,
        flags: &EtcdFlags,
        lifetime: Option<Duration>,
    ) -> anyhow::Result<Self> {
        let scheme = if flags.etcd_ca.is_some() { "https" } else { "http" };
        let url = |endpoint: &String| format!("{scheme}://{endpoint}").parse::<EtcdUrl>();
        let urls: Result<Vec<EtcdUrl>, String> = endpoints.iter().map(url).collect();
        let args = EtcdArgs {
            etcd: urls.map_err(|error| fault(error, "use a URI such as etcd://10.0.0.1:2379/services"))?,
            etcd_api: flags.etcd_api,
            etcd_ca: flags.etcd_ca.clone(),
            etcd_cert: flags.etcd_cert.clone(),
            etcd_key: flags.etcd_key.clone(),
            etcd_user_file: flags.etcd_user_file.clone(),
            prefix: layout.root().to_owned(),
        };
        let tls = args.tls_files().map_err(|error| fault(error, TLS_ADVICE))?.map(read_tls).transpose()?;
        let (urls, api) = (args.endpoints(), args.etcd_api.into());
        let time_to_live = lifetime.unwrap_or(CLAIM_TTL);
        let etcd = Etcd::new_as(args.user()?, &urls, &args.prefix, tls, time_to_live, api)?;
        Ok(Self { keys: PlainKeys::new(etcd, lifetime.is_some()), endpoints: urls.join(", ") })
    }
}

#[async_trait]
impl KeyStore for EtcdStore {
    async fn ping(&self) -> anyhow::Result<String> {
        let space = self.keys.space().await?;
        Ok(format!("etcd: {} is reachable, API {space}", self.endpoints))
    }

    async fn below(&self, root: &str) -> anyhow::Result<Vec<(String, String)>> {
        self.keys.below(root).await
    }

    async fn put(&self, key: &str, value: &str) -> anyhow::Result<()> {
        self.keys.put(key, value).await
    }

    async fn delete(&self, key: &str) -> anyhow::Result<()> {
        self.keys.delete(key).await
    }

    async fn renew(&self, pairs: &[(String, String)]) -> anyhow::Result<()> {
        self.keys.renew(pairs).await
    }
}
