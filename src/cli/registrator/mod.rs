//! `corediscover registrator`: registers containers as services, with the flags of gliderlabs/registrator.
//!
//! As in gliderlabs/registrator, options come before the URI, and durations are whole seconds except for
//! `-retry-interval`.

mod log;
mod registry;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::WithHint as _;
use corediscover_host::tasks::Tasks;
use corediscover_provision::model::in_force::VARIABLE;
use corediscover_registration::address::bare_address;
use corediscover_registration::confinement::Trust;
use corediscover_registration::naming::split_tags;
use corediscover_registration::{Compat, Drain};
use corediscover_registrator::{Deregister, RegistryUri, Settings};

use super::arguments::path_or_nothing;
use super::{EXIT_SUCCESS, Output, Usage, settings_file, signals};
use registry::{EtcdFlags, OpenRegistry};

/// The form of the command line, shown in usage errors.
const FORM: &str =
    "corediscover registrator [options] <registry URI>, for example `--ip 10.0.0.1 consul://127.0.0.1:8500`";

/// Arguments of `registrator`.
#[derive(clap::Args)]
#[command(args_override_self = true)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag that the user gives or does not")]
pub(crate) struct Args {
    /// Address under which published ports are registered [default: the agent's own address]
    #[arg(long, value_name = "ADDRESS", default_value = "", hide_default_value = true)]
    ip: String,
    /// Register the containers' own addresses and ports, published or not
    #[arg(long, value_parser = go_bool, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", hide_default_value = true, value_name = "true|false")]
    internal: bool,
    /// Only register containers that set `SERVICE_NAME`
    #[arg(long, value_parser = go_bool, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", hide_default_value = true, value_name = "true|false")]
    explicit: bool,
    /// Exit when the parent process exits.
    #[arg(long, hide = true)]
    end_with_parent: bool,
    /// Take the address from this label of the container
    #[arg(long = "useIpFromLabel", value_name = "LABEL", default_value = "", hide_default_value = true)]
    use_ip_from_label: String,
    /// Tags for every service, separated by commas
    #[arg(long, value_name = "TAGS", default_value = "", hide_default_value = true)]
    tags: String,
    /// TTL of services in etcd, in seconds; in other registries services do not expire
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    ttl: u64,
    /// Interval between TTL refreshes, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    ttl_refresh: u64,
    /// Interval between full resyncs with Docker, in seconds [default: 60]
    #[arg(long, value_name = "SECONDS", default_value_t = 0, hide_default_value = true)]
    resync: u64,
    /// When to deregister the services of an exited container: `always`, or only `on-success`
    #[arg(long, value_name = "WHEN", default_value = "always")]
    deregister: String,
    /// Action to take on a container's services as soon as it begins to stop: `deregister` or `maintenance`
    #[arg(long, value_name = "HOW", default_value = "", hide_default_value = true)]
    drain: String,
    /// Also remove services that gliderlabs/registrator has left behind
    #[arg(long, value_parser = go_bool, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", hide_default_value = true, value_name = "true|false")]
    cleanup: bool,
    /// Number of retries if the registry is unreachable at startup [default: -1, unlimited]
    #[arg(long, value_name = "N", default_value_t = -1, hide_default_value = true, allow_negative_numbers = true)]
    retry_attempts: i64,
    /// Interval between retries, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 2000, allow_negative_numbers = true)]
    retry_interval: i64,
    /// Prefix of every service ID [default: the hostname that Docker reports]
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    hostname: String,
    /// Comma-separated gliderlabs/registrator behaviours to restore: `tags-reversed`, `network-address`
    #[arg(long, value_name = "WHAT", default_value = "", hide_default_value = true)]
    compat: String,
    /// Comma-separated restrictions of secure mode to lift for all containers: `checks` (any URL, redirect or
    /// script), `services` (any ID, name or address)
    #[arg(long, value_name = "WHAT", default_value = "", hide_default_value = true)]
    trust: String,
    #[command(flatten)]
    etcd: EtcdFlags,
    /// This machine's settings file, which provides the agent's address.
    #[arg(long, hide = true, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
    settings: Option<PathBuf>,
    /// Print the version
    #[arg(long)]
    version: bool,
    /// For an agent: `consul://[host:port]`, `consul:` (this machine), `consul-unix:///path/to/socket` or
    /// `consul-tls://host:port`. For a KV store: `consulkv://host:port/prefix`, `etcd://host:port/prefix` or
    /// `skydns2://host:port/domain`
    #[arg(value_name = "registry URI", trailing_var_arg = true)]
    uri: Vec<String>,
}

pub(crate) fn run(args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.version {
        output.data(&format!("v{}\n", env!("CARGO_PKG_VERSION")))?;
        return Ok(EXIT_SUCCESS);
    }
    if args.end_with_parent {
        corediscover_host::end_with_parent()?;
    }
    let mut uri = registry_uri(args)?;
    if let Some(path) = &args.settings {
        uri = registry::at_agent(uri, settings_file::agent_address(&settings_file::read(path)?));
    }
    let settings = settings(args)?;
    let lifetime = (args.ttl > 0).then(|| Duration::from_secs(args.ttl));
    let OpenRegistry { registry, adapter } = registry::open(uri, &args.etcd, lifetime)?;
    log::to_stderr()?;
    tracing::info!("Starting registrator v{} ...", env!("CARGO_PKG_VERSION"));
    if let Some(address) = &settings.address {
        tracing::info!("Forcing host IP to {address}");
    }
    tracing::info!("Using {adapter}");
    super::block_on(async move {
        let engine = corediscover_registrator::engine_with_units(std::env::var("DOCKER_HOST").ok()).await?;
        let tasks = Tasks::default();
        let spawner = tasks.spawner();
        tasks.start("registrator", corediscover_registrator::run(settings, engine, registry, spawner));
        let stop_request = signals::stop_request(signals::ignore_hangup)?;
        tasks.run_until(stop_request).await
    })?;
    Ok(EXIT_SUCCESS)
}

pub(super) fn registry_uri(args: &Args) -> anyhow::Result<RegistryUri> {
    let Some((uri, rest)) = args.uri.split_first() else {
        return Err(anyhow::Error::msg(Usage("Missing required argument for registry URI."))).hint(FORM);
    };
    if !rest.is_empty() {
        return Err(anyhow::Error::msg(Usage("Options should come before the registry URI argument.")))
            .with_context(|| format!("Extra unparsed arguments: {}", rest.join(" ")))
            .hint(FORM);
    }
    uri.parse::<RegistryUri>().hint("use consul://host:port")
}

/// Validates the flags and builds the settings. The error messages match those of gliderlabs/registrator.
pub(super) fn settings(args: &Args) -> anyhow::Result<Settings> {
    anyhow::ensure!(
        (args.ttl == 0) == (args.ttl_refresh == 0),
        "-ttl and -ttl-refresh must be specified together or not at all"
    );
    anyhow::ensure!(args.ttl == 0 || args.ttl > args.ttl_refresh, "-ttl must be greater than -ttl-refresh");
    let deregister = match args.deregister.as_str() {
        "always" => Deregister::Always,
        "on-success" => Deregister::OnSuccess,
        _ => anyhow::bail!("-deregister must be \"always\" or \"on-success\""),
    };
    let drain = match args.drain.trim() {
        "" => None,
        how => Some(Drain::read(how).context("--drain must be \"deregister\" or \"maintenance\"")?),
    };
    let retry_interval = u64::try_from(args.retry_interval)
        .ok()
        .filter(|milliseconds| *milliseconds > 0)
        .context("-retry-interval must be greater than 0")?;
    anyhow::ensure!(!args.tags.contains("{{"), "templates in --tags are not supported; give plain tags");
    let ip = bare_address(&args.ip);
    if ip.contains(char::is_whitespace) {
        return Err(anyhow::anyhow!("--ip {}: expected a single address", args.ip.trim()))
            .hint("give the address at which the other machines reach this one");
    }
    let is_unusable = ip.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_unspecified());
    if is_unusable {
        return Err(anyhow::anyhow!("--ip {}: no other machine can reach this address", args.ip))
            .hint("give the address at which the other machines reach this one");
    }
    let mut compat = Compat::default();
    for what in args.compat.split(',').filter(|what| !what.is_empty()) {
        match what {
            "tags-reversed" => compat.tags_reversed = true,
            "network-address" => compat.network_address = true,
            other => anyhow::bail!(
                "--compat {other}: the possible values are `tags-reversed` and `network-address`"
            ),
        }
    }
    let mut trust = Trust::default();
    for what in args.trust.split(',').filter(|what| !what.is_empty()) {
        match what {
            "checks" => trust.checks = true,
            "services" => trust.services = true,
            other => anyhow::bail!("--trust {other}: the possible values are `checks` and `services`"),
        }
    }
    Ok(Settings {
        hostname: given(&args.hostname),
        address: given(ip),
        internal: args.internal,
        explicit: args.explicit,
        address_label: given(&args.use_ip_from_label),
        tags: split_tags(&args.tags),
        deregister,
        cleanup: args.cleanup,
        resync: (args.resync > 0).then(|| Duration::from_secs(args.resync)),
        // Any negative number means unlimited, as -1 does.
        retry_attempts: (args.retry_attempts >= 0)
            .then(|| u32::try_from(args.retry_attempts).unwrap_or(u32::MAX)),
        retry_interval: Duration::from_millis(retry_interval),
        renewal: (args.ttl_refresh > 0).then(|| Duration::from_secs(args.ttl_refresh)),
        drain,
        compat,
        trust,
    })
}

/// Treats an empty value as unset, as gliderlabs/registrator does, because units contain `--ip ${ADDRESS}`
/// with a variable that may be unset.
fn given(text: &str) -> Option<String> {
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Parses a boolean flag as Go's `strconv.ParseBool` does.
pub(super) fn go_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(format!("`{text}` is neither true nor false")),
    }
}
