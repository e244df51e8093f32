//! `corediscover bootstrap`: agrees with the other machines on which of them are servers, then runs the agent
//! as a server or client.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use corediscover_agent_config::Fragment;
use corediscover_base::address::{AddressSource, Choice, interface_name};
use corediscover_base::names::MachineId;
use corediscover_bootstrap::version::Space;
use corediscover_bootstrap::{Api, CLAIM_TTL, ClaimStore, Embedded, Etcd, Settings, Tls, User, keys};
use corediscover_catalog::sync::servers::SERVERS_MAX;
use corediscover_election::store_bootstrap::BootstrapTimeouts;
use corediscover_host::hint::fault;
use corediscover_host::tasks::Tasks;
use corediscover_host::{address, bounded, log, machine_id, timers};
use corediscover_provision::model::endpoint;
use corediscover_provision::model::endpoint::{Endpoint, TlsError, TlsFiles};

use super::local_agent::{CheckedFlags, LocalAgent};
use super::{EXIT_SUCCESS, Output, Usage, block_on, signals};

/// Flags for connecting to etcd.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct EtcdArgs {
    /// Comma-separated etcd URLs.
    #[arg(long, value_name = "URL", value_delimiter = ',', group = "store")]
    pub(super) etcd: Vec<EtcdUrl>,
    /// Version of the etcd API; must be the same on all machines. `auto` uses v3, or v2 if etcd is older than
    /// 3.0.
    #[arg(long, value_name = "v2|v3|auto", value_enum, default_value = "auto", hide_possible_values = true)]
    pub(super) etcd_api: EtcdApi,
    /// CA certificate that signed etcd's certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "etcd")]
    pub(super) etcd_ca: Option<PathBuf>,
    /// Client certificate for etcd (PEM).
    #[arg(long, value_name = "FILE", requires = "etcd_key")]
    pub(super) etcd_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    pub(super) etcd_key: Option<PathBuf>,
    /// File that contains `USER:PASSWORD` for etcd authentication.
    #[arg(long, value_name = "FILE", requires = "etcd")]
    pub(super) etcd_user_file: Option<PathBuf>,
    /// Prefix of the etcd keys through which the machines discover each other.
    #[arg(long, value_name = "PREFIX", default_value = keys::DEFAULT_PREFIX)]
    pub(super) prefix: String,
}

impl EtcdArgs {
    /// Returns the URLs with ports and without credentials.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.etcd.iter().map(ToString::to_string).collect()
    }

    /// Returns the TLS files, or `None` if the URLs do not use TLS.
    pub(super) fn tls_files(&self) -> Result<Option<endpoint::Tls<&PathBuf>>, TlsError> {
        let given = TlsFiles {
            ca: self.etcd_ca.as_ref(),
            cert: self.etcd_cert.as_ref(),
            key: self.etcd_key.as_ref(),
        };
        let urls: Vec<Endpoint> = self.etcd.iter().map(|url| url.endpoint.clone()).collect();
        given.for_endpoints(&urls)
    }

    /// Returns the credentials from the user file, or else from the first URL that has any.
    pub(super) fn user(&self) -> anyhow::Result<Option<User>> {
        match &self.etcd_user_file {
            Some(file) => User::read(file).map(Some),
            None => Ok(self.etcd.iter().find_map(|url| url.user.clone())),
        }
    }
}

/// An etcd URL with optional credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EtcdUrl {
    endpoint: Endpoint,
    user: Option<User>,
}

impl std::fmt::Display for EtcdUrl {
    /// Omits the credentials, because the result appears in messages.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.endpoint.fmt(f)
    }
}

impl std::str::FromStr for EtcdUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let Some((given, host)) = rest.rsplit_once('@') else {
            let endpoint = text.parse::<Endpoint>().map_err(|error| error.to_string())?;
            return Ok(Self { endpoint, user: None });
        };
        let user = User::of_url(given).ok_or(
            "expected USER:PASSWORD before `@`; percent-encode special characters, such as `%40` for `@`",
        )?;
        let endpoint = format!("{scheme}://{host}").parse::<Endpoint>().map_err(|error| error.to_string())?;
        Ok(Self { endpoint, user: Some(user) })
    }
}

/// Time that a stopping agent gets to leave the cluster. The general shutdown timeout for all tasks starts
/// afterwards, and the two together must be less than the units' `TimeoutStopSec`.
const LEAVE_WAIT: Duration = Duration::from_secs(20);

/// Arguments of `bootstrap`.
#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("store").required(true)), group(clap::ArgGroup::new("id").required(true)))]
pub(crate) struct Args {
    #[command(flatten)]
    pub(super) etcd: EtcdArgs,
    /// Use this file instead of etcd, for a cluster whose machines are all processes on this host.
    #[arg(long, value_name = "FILE", group = "store")]
    embedded: Option<PathBuf>,
    /// This machine's ID.
    #[arg(long, value_name = "ID", group = "id")]
    pub(super) machine_id: Option<MachineId>,
    /// File that contains this machine's ID, such as /etc/machine-id.
    #[arg(long, value_name = "FILE", group = "id")]
    pub(super) machine_id_file: Option<PathBuf>,
    /// Address to advertise to other machines, or how to detect it: `auto`, `private`, `public`,
    /// `interface:NAME` or a template such as `{{ GetInterfaceIP "eth0" }}`. Use `corediscover address` to
    /// preview the result.
    #[arg(long, value_name = "ADDR|SOURCE", required_unless_present = "interface")]
    pub(super) advertise: Option<String>,
    /// Advertise the first usable address of this interface; same as `--advertise interface:NAME`.
    #[arg(long, value_name = "NAME", conflicts_with = "advertise")]
    pub(super) interface: Option<String>,
    /// Number of initial servers: 3 or 5.
    #[arg(long, value_name = "N")]
    expect: usize,
    /// Directory in which the machine's state is stored.
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: PathBuf,
    /// Flags for the agent, after `--`. They include the flags for federation: --retry-join-wan, --join-wan,
    /// --retry-interval-wan, --advertise-wan, --serf-wan-bind and --serf-wan-port. See `corediscover help agent`.
    #[arg(last = true, value_name = "AGENT FLAGS")]
    pub(super) agent_flags: Vec<String>,
}

/// The value of `--etcd-api`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum EtcdApi {
    V2,
    V3,
    Auto,
}

impl From<EtcdApi> for Api {
    fn from(api: EtcdApi) -> Self {
        match api {
            EtcdApi::V2 => Self::Only(Space::V2),
            EtcdApi::V3 => Self::Only(Space::V3),
            EtcdApi::Auto => Self::Auto,
        }
    }
}

pub(crate) fn run(args: Args, _output: &mut Output) -> anyhow::Result<u8> {
    let AdvertisedAddress { address, choice } = advertised(&args)?;
    let decided = Fragment {
        data_dir: Some(args.data_dir.clone()),
        advertise_addr: Some(address.to_string()),
        ..Fragment::default()
    };
    let checked = CheckedFlags::new(&args.agent_flags, decided)
        .map_err(|error| error.context(Usage("invalid arguments for bootstrap")))?;
    let level = log::start(&checked.settings.log_level, &checked.settings.log)?;
    if let Some(choice) = choice {
        tracing::info!("advertising the address {address}: {}", choice.reason);
        choice.warning.iter().for_each(|warning| tracing::warn!("{warning}"));
    }
    let mut settings = settings(&args, address, checked.settings.node_name.clone())?;
    settings.key.clone_from(&checked.settings.encrypt.key);
    let runner = LocalAgent::new(checked, level);
    let store = store(&args)?;
    timers::begin();
    block_on(async move {
        let (source, signal) = (runner.source(), runner.signal.clone());
        let stop_request = signals::stop_request(move || source.ask())?;
        let tasks = Tasks::default();
        let group = tasks.spawner().child();
        let (stop_agent, stop) = (group.stop_token(), tasks.stop_token());
        tasks.start("bootstrap", async move {
            let ended = corediscover_bootstrap::run(settings, store, Arc::new(runner), &group).await;
            if ended.is_ok() {
                // A signal or an operator stopped the agent, so the process exits successfully.
                stop.cancel();
            }
            ended
        });
        let stopped = async move {
            let request = stop_request.await;
            signal.get_or_init(|| request);
            stop_agent.cancel();
            tokio::time::sleep(LEAVE_WAIT).await;
        };
        tasks.run_until(stopped).await
    })?;
    Ok(EXIT_SUCCESS)
}

fn settings(args: &Args, address: IpAddr, name: String) -> anyhow::Result<Settings> {
    let machine_id = match (&args.machine_id, &args.machine_id_file) {
        (Some(machine_id), _) => machine_id.clone(),
        (None, Some(file)) => machine_id::read(file)?,
        (None, None) => bail!("no machine-id was given"),
    };
    if !(1..=usize::from(SERVERS_MAX)).contains(&args.expect) {
        return Err(usage(
            format!("--expect {} is not between 1 and {SERVERS_MAX}", args.expect),
            "use 3 servers to tolerate one failure, or 5 to tolerate two",
        ));
    }
    if args.expect.is_multiple_of(2) {
        tracing::warn!(
            "--expect {} tolerates no more failures than {}: use an odd number of servers",
            args.expect,
            args.expect - 1
        );
    }
    Ok(Settings {
        machine_id,
        address: address.to_string(),
        name,
        expect: args.expect,
        data_dir: args.data_dir.clone(),
        patience: BootstrapTimeouts::default(),
        key: None,
    })
}

/// The advertised address. `choice` explains how it was detected, and is `None` for an explicit address.
struct AdvertisedAddress {
    address: IpAddr,
    choice: Option<Choice>,
}

fn advertised(args: &Args) -> anyhow::Result<AdvertisedAddress> {
    let source = match (&args.advertise, &args.interface) {
        (Some(text), _) => match text.parse::<IpAddr>() {
            Ok(address) if !address.is_unspecified() && !address.is_multicast() => {
                return Ok(AdvertisedAddress { address, choice: None });
            }
            Ok(_) => {
                return Err(usage(
                    format!("--advertise {text} is not an address that other machines can reach"),
                    "give an IP address of this machine, or `auto`",
                ));
            }
            Err(_) => text.parse::<AddressSource>().map_err(|error| {
                usage(format!("--advertise: {error}"), "alternatively, give an IP address of this machine")
            })?,
        },
        (None, Some(name)) => {
            AddressSource::Interface(interface_name(name).map_err(|error| {
                usage(format!("--interface: {error}"), "`ip address` lists the interfaces")
            })?)
        }
        (None, None) => AddressSource::Auto,
    };
    let choice = address::resolve(&source)?;
    Ok(AdvertisedAddress { address: choice.address, choice: Some(choice) })
}

fn store(args: &Args) -> anyhow::Result<Arc<dyn ClaimStore>> {
    if let Some(file) = &args.embedded {
        // All processes of the machine share its wall clock.
        let clock = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
        return Ok(Arc::new(Embedded::in_file(file, Arc::new(clock), CLAIM_TTL).store()));
    }
    if args.etcd.etcd.iter().any(|url| url.user.is_some()) {
        tracing::warn!(
            "the etcd password is on the command line, where every user of this machine can read it: put \
             USER:PASSWORD in a file and pass it with --etcd-user-file"
        );
    }
    Ok(Arc::new(etcd(&args.etcd)?.0))
}

/// Returns a lazily connecting etcd client, and its certificates.
pub(super) fn etcd(args: &EtcdArgs) -> anyhow::Result<(Etcd, Option<Tls>)> {
    if !args.prefix.starts_with('/') || args.prefix.trim_end_matches('/').is_empty() {
        return Err(usage(
            format!("--prefix {} is not a valid etcd key path", args.prefix),
            format!("use an absolute path such as `{}`", keys::DEFAULT_PREFIX),
        ));
    }
    let files = args.tls_files().map_err(|error| usage(error, error.advice()))?;
    let tls = files.map(read_tls).transpose()?;
    let endpoints = args.endpoints();
    let (user, api) = (args.user()?, args.etcd_api.into());
    let etcd = Etcd::new_as(user, &endpoints, &args.prefix, tls.clone(), CLAIM_TTL, api)?;
    Ok((etcd, tls))
}

/// Loads the certificates and the key from these files.
pub(super) fn read_tls(files: endpoint::Tls<&PathBuf>) -> anyhow::Result<Tls> {
    let authority = read_pem(files.ca)?;
    let identity = match files.identity {
        Some((certificate, key)) => Some((read_pem(certificate)?, read_pem(key)?)),
        None => None,
    };
    Ok(Tls { authority, identity })
}

fn read_pem(path: &Path) -> anyhow::Result<Vec<u8>> {
    bounded::read(path).with_context(|| format!("cannot read {}", path.display()))
}

fn usage(message: impl std::fmt::Display, advice: impl std::fmt::Display) -> anyhow::Error {
    fault(message, advice).context(Usage("invalid arguments for bootstrap"))
}

#[cfg(test)]
mod tests {
    use super::EtcdUrl;

    #[test]
    fn etcd_url_credentials_are_parsed_but_never_displayed() {
        for (text, shown, user) in [
            ("http://10.0.0.1", "http://10.0.0.1:2379", None),
            ("https://me:p%40ss@etcd:4001/", "https://etcd:4001", Some(("me", "p@ss"))),
        ] {
            let url = text.parse::<EtcdUrl>().unwrap();
            assert_eq!(url.to_string(), shown);
            let found = url.user.as_ref().map(|user| (user.name.as_str(), user.password.as_str()));
            assert_eq!(found, user);
        }
        for wrong in ["me:secret@host", "http://secret@host", "http://me:secret@a b", "10.0.0.1:2379"] {
            let error = wrong.parse::<EtcdUrl>().unwrap_err();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
