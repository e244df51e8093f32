//! `corediscover agent`: runs the discovery agent, with Consul's flags.

use std::path::PathBuf;
use std::sync::Arc;

use clap::ArgAction;
use corediscover_agent::{Agent, Birth};
use corediscover_agent_config::{
    AclFragment, ConsulImage, Dialect, EncryptFragment, Fragment, GivenKey, HttpFragment, LogFragment,
    Settings, Source, parse_file, read_paths,
};
use corediscover_base::duration;
use corediscover_doctor::installation::CONFIG_DIR_VARIABLE;
use corediscover_host::hint::advise_if_none;
use corediscover_host::{log, timers};
use corediscover_provision::model::in_force::VARIABLE;

use super::arguments::path_or_nothing;
use super::consul_flags::ConsulFlags;
use super::wan_flags::WanFlags;
use super::{EXIT_SUCCESS, Output, Usage, block_on, settings_file, signals};

/// Fallback hint for configuration errors that have no hint of their own.
const CONFIGURATION_ADVICE: &str = "`corediscover agent --help` lists the flags; configuration files are HCL or JSON \
    (docs/configuration-keys.md), and the agent's user must be able to read them";

/// Flags of `agent`, accepted with one dash or two.
#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct Args {
    /// Address to advertise to other machines, or how to detect it: `auto`, `private`, `public`,
    /// `interface:NAME` or a template such as `{{ GetPrivateIP }}`.
    #[arg(long)]
    advertise: Option<String>,
    /// Address that gossip and RPC listen on; may be a template.
    #[arg(long)]
    bind: Option<String>,
    /// Space-separated addresses that HTTP and DNS listen on; may contain templates.
    #[arg(long)]
    client: Option<String>,
    /// Bootstrap a single-server cluster immediately.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    bootstrap: Option<bool>,
    /// Bootstrap the cluster once this many servers have joined.
    #[arg(long, allow_hyphen_values = true)]
    bootstrap_expect: Option<i64>,
    /// Directory of `*.json` and `*.hcl` configuration files; may be repeated.
    #[arg(long, env = CONFIG_DIR_VARIABLE, value_parser = path_or_nothing())]
    config_dir: Vec<PathBuf>,
    /// Configuration file; may be repeated.
    #[arg(long)]
    config_file: Vec<PathBuf>,
    /// Format of the files given with --config-file, regardless of their extension.
    #[arg(long, value_name = "hcl|json", value_enum, hide_possible_values = true)]
    config_format: Option<ConfigFormat>,
    /// Inline HCL configuration, which overrides the files; may be repeated.
    #[arg(long, value_name = "HCL")]
    hcl: Vec<String>,
    /// Maximum size of the output stored for a check.
    #[arg(long = "check_output_max_size", value_name = "BYTES")]
    check_output_max_size: Option<i64>,
    /// Directory in which the agent stores its state.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Name of the datacenter.
    #[arg(long, alias = "dc")]
    datacenter: Option<String>,
    /// Development mode: a single server that writes nothing to disk.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    dev: Option<bool>,
    /// DNS port; -1 disables DNS.
    #[arg(long, allow_hyphen_values = true)]
    dns_port: Option<i64>,
    /// DNS domain to serve.
    #[arg(long)]
    domain: Option<String>,
    /// Additional DNS domain to serve.
    #[arg(long)]
    alt_domain: Option<String>,
    /// Cluster key from `keygen`. Other users of this machine can see command lines, so prefer --encrypt-file.
    #[arg(long, value_name = "KEY")]
    encrypt: Option<GivenKey>,
    /// File that contains the cluster key.
    #[arg(long, value_name = "FILE")]
    encrypt_file: Option<PathBuf>,
    /// Keep the encryption keys in memory only; they must then be supplied at every start.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    disable_keyring_file: Option<bool>,
    /// Allow script checks, including those registered through the HTTP API.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_script_checks: Option<bool>,
    /// Allow script checks from configuration files only.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_local_script_checks: Option<bool>,
    /// HTTP port; -1 disables HTTP.
    #[arg(long, allow_hyphen_values = true)]
    http_port: Option<i64>,
    /// HTTPS port; disabled by default.
    #[arg(long, allow_hyphen_values = true)]
    https_port: Option<i64>,
    /// Address of another agent to join, retried until it responds; may be repeated.
    #[arg(long)]
    join: Vec<String>,
    /// Same as --join.
    #[arg(long)]
    retry_join: Vec<String>,
    /// Interval between join attempts.
    #[arg(long)]
    retry_interval: Option<String>,
    /// Timeout of blocking queries that do not set `wait`; 5m by default.
    #[arg(long, value_name = "DURATION")]
    default_query_time: Option<String>,
    /// Maximum timeout of blocking queries; 10m by default.
    #[arg(long, value_name = "DURATION")]
    max_query_time: Option<String>,
    /// Accept HTTP writes only from this network, such as 10.0.0.0/8; may be repeated.
    #[arg(long, value_name = "NETWORK")]
    allow_write_http_from: Vec<String>,
    /// Log level: `trace`, `debug`, `info`, `warn` or `error`.
    #[arg(long)]
    log_level: Option<String>,
    /// Write the log as JSON.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    log_json: Option<bool>,
    /// Also write the log to this file, or to `consul.log` in this directory.
    #[arg(long, value_name = "PATH")]
    log_file: Option<PathBuf>,
    /// Rotate the log file when it reaches this size.
    #[arg(long, value_name = "BYTES")]
    log_rotate_bytes: Option<i64>,
    /// Rotate the log file when it reaches this age; 24h by default.
    #[arg(long, value_name = "DURATION")]
    log_rotate_duration: Option<String>,
    /// Number of rotated log files to keep; 0 keeps all, -1 keeps none.
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    log_rotate_max_files: Option<i64>,
    /// Also send the log to the machine's syslog daemon.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    syslog: Option<bool>,
    /// Name of this node. By default it keeps its last name, and a new node takes the host name.
    #[arg(long)]
    node: Option<String>,
    /// UUID of this node.
    #[arg(long)]
    node_id: Option<String>,
    /// Metadata of this node as key:value; may be repeated.
    #[arg(long)]
    node_meta: Vec<String>,
    /// File to write the process ID to.
    #[arg(long)]
    pid_file: Option<PathBuf>,
    /// Upstream DNS server for names outside the cluster's domain; may be repeated.
    #[arg(long)]
    recursor: Vec<String>,
    /// Require a cluster key, and a token for everything except DNS and reading services and nodes. The agent
    /// creates tokens for root and for this machine's units.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    secure: Option<bool>,
    /// Gossip port.
    #[arg(long)]
    serf_lan_port: Option<i64>,
    /// Run as a server.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    server: Option<bool>,
    /// Run as a server if this machine has this address or name, otherwise as a client; may be repeated.
    #[arg(long, value_name = "ADDRESS")]
    server_at: Vec<String>,
    /// Server RPC port.
    #[arg(long)]
    server_port: Option<i64>,
    /// File that sets this machine's domain, DNS port and client addresses, overriding the other flags.
    /// `corediscover fleet apply` writes it.
    #[arg(long, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
    settings: Option<PathBuf>,
    /// How to handle dead servers: `auto` (replace them), `propose` (suggest a replacement) or `off`.
    #[arg(long)]
    replace: Option<String>,
    /// How long a server must have been dead before it is replaced.
    #[arg(long)]
    replace_after: Option<String>,
    /// Serve the web UI on all HTTP API addresses. By default it is served to this machine only; `--ui=false`
    /// disables it.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    ui: Option<bool>,
    /// Same as `-ui`. In Consul, this is the directory of the legacy UI.
    #[arg(long, hide = true)]
    ui_dir: Option<PathBuf>,
    #[command(flatten)]
    wan: WanFlags,
    #[command(flatten)]
    consuls: ConsulFlags,
    /// Stay in the cluster after SIGINT, which the systemd unit sends for a restart. The unit sets the variable,
    /// because an earlier release would reject the flag.
    #[arg(long, hide = true, env = "COREDISCOVER_SKIP_LEAVE_ON_INTERRUPT", value_parser = clap::builder::FalseyValueParser::new())]
    skip_leave_on_interrupt: bool,
    /// Exit when the parent process exits.
    #[arg(long, hide = true, action = ArgAction::SetTrue)]
    end_with_parent: bool,
}

impl Args {
    fn fragment(self) -> anyhow::Result<Fragment> {
        let mut node_meta = std::collections::BTreeMap::new();
        for pair in self.node_meta {
            let (key, value) = pair
                .split_once(':')
                .ok_or_else(|| anyhow::anyhow!("--node-meta {pair}: expected key:value"))?;
            node_meta.insert(key.to_owned(), value.to_owned());
        }
        let span = |flag: &str, text: Option<String>| {
            let parse = |text: String| duration::parse_positive(&text);
            text.map(parse).transpose().map_err(|error| anyhow::anyhow!("{flag}: {error}"))
        };
        let retry_interval = span("--retry-interval", self.retry_interval)?;
        let replace_after = span("--replace-after", self.replace_after)?;
        let warnings = self.consuls.warning()?.into_iter().collect();
        Ok(Fragment {
            acl: AclFragment { secure: self.secure, ..AclFragment::default() },
            encrypt: EncryptFragment {
                encrypt: self.encrypt,
                encrypt_file: self.encrypt_file,
                disable_keyring_file: self.disable_keyring_file,
                ..EncryptFragment::default()
            },
            http: HttpFragment {
                allow_write_http_from: self.allow_write_http_from,
                default_query_time: span("--default-query-time", self.default_query_time)?,
                max_query_time: span("--max-query-time", self.max_query_time)?,
                ..HttpFragment::default()
            },
            log: LogFragment {
                json: self.log_json,
                file: self.log_file,
                rotate_bytes: self.log_rotate_bytes,
                rotate_duration: span("--log-rotate-duration", self.log_rotate_duration)?,
                rotate_max_files: self.log_rotate_max_files,
                enable_syslog: self.syslog,
                syslog_facility: None,
            },
            replace: self.replace,
            replace_after,
            node_name: self.node,
            node_id: self.node_id,
            node_meta,
            datacenter: self.datacenter,
            domain: self.domain,
            alt_domain: self.alt_domain,
            data_dir: self.data_dir,
            server: self.server,
            server_at: self.server_at,
            dev: self.dev,
            bootstrap: self.bootstrap,
            bootstrap_expect: self.bootstrap_expect,
            bind_addr: self.bind,
            advertise_addr: self.advertise,
            client_addr: self.client,
            port_dns: self.dns_port,
            port_http: self.http_port,
            port_https: self.https_port,
            port_server: self.server_port,
            port_serf_lan: self.serf_lan_port,
            retry_join: self.join.into_iter().chain(self.retry_join).collect(),
            retry_interval,
            recursors: self.recursor,
            check_output_max_size: self.check_output_max_size,
            enable_script_checks: self.enable_script_checks,
            enable_local_script_checks: self.enable_local_script_checks,
            log_level: self.log_level,
            pid_file: self.pid_file,
            skip_leave_on_interrupt: self.skip_leave_on_interrupt.then_some(true),
            ui: self.ui.or(self.ui_dir.map(|_| true)),
            warnings,
            ..Fragment::default()
        })
    }

    /// Makes the process exit with its parent if `--end-with-parent` is set.
    pub(super) fn follow_parent(&self) -> anyhow::Result<()> {
        if self.end_with_parent { corediscover_host::end_with_parent() } else { Ok(()) }
    }

    /// Merges and validates the settings. In increasing order of precedence, the sources are configuration
    /// files, configuration directories in the given order, flags, the machine's settings file, and
    /// `decided`, which holds the values that `bootstrap` sets.
    pub(super) fn settings(self, decided: Fragment) -> anyhow::Result<Settings> {
        // A container cannot unset a variable that its image sets, so an empty value means "unset".
        let dirs = self.config_dir.iter().filter(|dir| !dir.as_os_str().is_empty());
        let paths: Vec<PathBuf> = self.config_file.iter().chain(dirs).cloned().collect();
        let wan = self.wan.clone();
        let read = || {
            let dialect = self.config_format.map(Dialect::from);
            let mut hcl = Fragment::default();
            for text in &self.hcl {
                hcl = hcl.merge(parse_file("--hcl", Dialect::Hcl, text)?);
            }
            let merged = match ConsulImage::detect()? {
                Some(image) => {
                    let has_data_flag = self.data_dir.is_some() || decided.data_dir.is_some();
                    image.read(&paths, dialect, hcl, has_data_flag)?
                }
                None => read_paths(&paths, dialect)?.merge(hcl),
            };
            let merged = wan.merge_into(merged)?;
            let of_machine = self.settings.as_deref().map(settings_file::for_agent).transpose()?;
            let merged = merged.merge(self.fragment()?).merge(of_machine.unwrap_or_default()).merge(decided);
            let dns_on_port_53 = ConsulImage::is_active() && merged.port_dns.is_none();
            Ok(Settings { dns_on_port_53, ..Settings::check(merged, &corediscover_host::name()?)? })
        };
        read().map_err(|error| advise_if_none(wan.explain(error), CONFIGURATION_ADVICE))
    }
}

/// The value of `--config-format`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum ConfigFormat {
    Hcl,
    Json,
}

impl From<ConfigFormat> for Dialect {
    fn from(format: ConfigFormat) -> Self {
        match format {
            ConfigFormat::Hcl => Self::Hcl,
            ConfigFormat::Json => Self::Json,
        }
    }
}

/// Runs the agent until a signal or the API stops it.
pub(crate) fn run(args: Args, _output: &mut Output) -> anyhow::Result<u8> {
    args.follow_parent()?;
    let settings = args
        .clone()
        .settings(Fragment::default())
        .map_err(|error| error.context(Usage("the agent's configuration is not valid")))?;
    let level = log::start(&settings.log_level, &settings.log)?;
    let read = move || args.clone().settings(Fragment::default());
    let source =
        Arc::new(Source::new(settings.clone(), read, move |settings| level.set(&settings.log_level)));
    timers::begin();
    block_on(async {
        let hangup = source.clone();
        let stop = signals::stop_request(move || hangup.ask())?;
        Box::pin(Agent::start(settings, Birth::ByGossip, source)).await?.run_until(stop).await
    })?;
    Ok(EXIT_SUCCESS)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{Args, Fragment};

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn empty_config_dir_is_ignored() {
        let line = Line::try_parse_from(["agent", "--dev", "--config-dir="]).unwrap();
        line.args.settings(Fragment::default()).unwrap();
    }
}
