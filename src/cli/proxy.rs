//! `corediscover proxy`: runs HAProxy as a reverse proxy for all services.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use corediscover_base::domain::{Domain, DomainError};
use corediscover_catalog::acl::MachineToken;
use corediscover_host::hint::WithHint as _;
use corediscover_host::process::successor_can_take_over;
use corediscover_host::tasks::{StopRequest, Tasks};
use corediscover_provision::model::in_force::VARIABLE;
use corediscover_provision::model::proxy::{HAND_OVER_VARIABLE, IPV6_VARIABLE, ONLY_ROUTES_VARIABLE};
use corediscover_proxy::{Routing, Settings};
use tokio::sync::Notify;

use super::acme_flags::ClusterAcmeFlags;
use super::arguments::path_or_nothing;
use super::connection::LocalConnectionArgs;
use super::{EXIT_SUCCESS, block_on, logging, settings_file, signals};

/// Length of the random directory name. It is short because socket paths are limited in length.
const NAME_DIGITS: usize = 8;

/// Arguments of `proxy`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: LocalConnectionArgs,
    /// Serve `http://SERVICE.DOMAIN/` only for these domains [default: any domain].
    #[arg(long, value_name = "DOMAIN,…", value_delimiter = ',', env = "HAPROXY_DOMAIN", value_parser = domain_or_nothing)]
    domain: Vec<Option<Domain>>,
    /// Serve only instances with this tag.
    #[arg(long, value_name = "TAG")]
    only_tag: Option<String>,
    /// Derive no routes from the names of services, so that a service is private unless a tag requests a route.
    #[arg(long, env = ONLY_ROUTES_VARIABLE)]
    only_routes: bool,
    /// Addresses to listen on; `::` also accepts IPv4.
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',', default_value = "0.0.0.0")]
    bind: Vec<IpAddr>,
    /// Also listen on IPv6, unless --bind is set or the KV entry service/haproxy/ipv6 is `false`.
    #[arg(long, env = IPV6_VARIABLE)]
    ipv6: bool,
    /// Port for HTTP, and HTTP/2 without TLS.
    #[arg(long, value_name = "PORT", default_value_t = 80, value_parser = clap::value_parser!(u16).range(1..))]
    http_port: u16,
    /// Port for HTTPS.
    #[arg(long, value_name = "PORT", default_value_t = 443, value_parser = clap::value_parser!(u16).range(1..))]
    https_port: u16,
    /// Also serve HTTPS, using this PEM file (certificate and key) or directory of such files. Send SIGHUP to
    /// reload them.
    #[arg(long, value_name = "PATH")]
    certificate: Option<PathBuf>,
    #[command(flatten)]
    acme: ClusterAcmeFlags,
    /// Redirect HTTP to HTTPS.
    #[arg(long, requires = "certificate")]
    only_https: bool,
    /// Expect the PROXY protocol from an upstream load balancer, and take client addresses from it.
    #[arg(long)]
    accept_proxy: bool,
    /// Do not retry a GET on another instance if the first one fails mid-request. Saves a tenth of HAProxy's
    /// CPU time.
    #[arg(long)]
    no_resend: bool,
    /// Address of HAProxy's statistics: a web page at `/` and Prometheus metrics at `/metrics`.
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:1936")]
    stats: SocketAddr,
    /// Run HAProxy from this image with Docker [default: this machine's HAProxy, else the image haproxy:lts].
    #[arg(long, value_name = "NAME")]
    image: Option<String>,
    /// Directory for HAProxy's configuration and sockets [default: a temporary one].
    #[arg(long, value_name = "DIR")]
    run_dir: Option<PathBuf>,
    /// This machine's settings file, which provides the agent's address.
    #[arg(long, hide = true, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
    settings: Option<PathBuf>,
    /// At SIGINT, which the unit's restart sends, leave HAProxy running for the next process.
    #[arg(long, hide = true, env = HAND_OVER_VARIABLE)]
    hand_over: bool,
    /// Exit when the parent process exits.
    #[arg(long, hide = true)]
    end_with_parent: bool,
}

pub(crate) fn run(mut args: Args) -> anyhow::Result<u8> {
    if args.end_with_parent {
        corediscover_host::end_with_parent()?;
    }
    args.connection.http_addr = settings_file::at_agent(args.connection.http_addr, args.settings.as_deref())?;
    let client = args.connection.unit_client(MachineToken::Proxy)?;
    let options = args.connection.query().into_iter();
    let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let site = corediscover_proxy::model::Settings {
        certificate: args.certificate.as_deref().map(absolute).transpose()?,
        domains: args.domain.into_iter().flatten().collect(),
        only_tag: args.only_tag,
        bind: args.bind,
        http_port: args.http_port,
        https_port: args.https_port,
        only_https: args.only_https,
        accept_proxy: args.accept_proxy,
        resends: !args.no_resend,
        stats: args.stats,
    };
    let acme = args.acme.into_change()?;
    logging::start("info")?;
    let (dir, is_temporary) = match args.run_dir {
        Some(dir) => (dir, false),
        None => (temporary_directory()?, true),
    };
    let hands_over = args.hand_over && !is_temporary;
    let launcher = if hands_over { Vec::new() } else { corediscover_lock::ending_with_us() };
    let is_restarting = Arc::<AtomicBool>::default();
    let settings = Settings {
        site,
        image: args.image,
        folder: dir.clone(),
        launcher,
        options,
        routing: if args.only_routes { Routing::OnlyTags } else { Routing::NamesAndTags },
        acme,
        ipv6: args.ipv6,
        is_restarting: is_restarting.clone(),
    };
    let ended = block_on(async {
        let tasks = Tasks::default();
        let reread = Arc::new(Notify::new());
        let hangup = Arc::clone(&reread);
        let stop_request = signals::stop_request(move || hangup.notify_one())?;
        tasks.start("proxy", corediscover_proxy::run(settings, client, reread, tasks.spawner()));
        let stop = async {
            if stop_request.await == StopRequest::Interrupt && hands_over {
                is_restarting.store(successor_can_take_over().await, Ordering::SeqCst);
            }
        };
        tasks.run_until(stop).await
    });
    if is_temporary && let Err(error) = std::fs::remove_dir_all(&dir) {
        tracing::warn!("cannot remove {}: {error}", dir.display());
    }
    ended?;
    Ok(EXIT_SUCCESS)
}

/// Parses a domain that may be empty, like [`path_or_nothing`] for paths.
fn domain_or_nothing(text: &str) -> Result<Option<Domain>, DomainError> {
    if text.is_empty() { Ok(None) } else { text.parse().map(Some) }
}

/// Returns the certificate's absolute path, which Docker requires.
fn absolute(path: &Path) -> anyhow::Result<String> {
    let path = std::path::absolute(path).with_context(|| format!("cannot use {}", path.display()))?;
    std::fs::metadata(&path)
        .with_context(|| format!("cannot read the certificate {}", path.display()))
        .hint(
            "--certificate takes a PEM file with the certificate and its key, or a directory of such files",
        )?;
    path.into_os_string().into_string().map_err(|path| anyhow::anyhow!("{} is not UTF-8", path.display()))
}

/// Creates a directory that only this user can read.
fn temporary_directory() -> anyhow::Result<PathBuf> {
    let name = uuid::Uuid::new_v4().simple().to_string();
    let path = std::env::temp_dir().join(format!("corediscover-proxy-{}", &name[..NAME_DIGITS]));
    // It must not exist yet, so that no other user can have prepared it.
    std::fs::DirBuilder::new()
        .mode(0o700)
        .create(&path)
        .with_context(|| format!("cannot create {}", path.display()))
        .hint("choose another directory with --run-dir")?;
    Ok(path)
}
