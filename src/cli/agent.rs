//! `corediscover agent`: the discovery agent, with Consul's flags.

use std::path::PathBuf;
use std::sync::Arc;

use clap::ArgAction;

use super::arguments::path_or_nothing;
use super::consul_flags::ConsulFlags;
use super::{EXIT_FINE, Output, Usage, block_on, settings_file, signals};
use crate::agent::config::{
    ConsulImage, Dialect, EncryptFragment, Fragment, GivenKey, HttpFragment, LogFragment, Settings, Source,
    parse_file, read_paths,
};
use crate::agent::{Agent, Birth};
use crate::hint::advise_if_none;
use crate::host::{log, timers};
use crate::model::duration;
use crate::model::provision::in_force::VARIABLE;

/// Advice for errors in flags or files that bring none of their own.
const CONFIGURATION_ADVICE: &str =
    "`corediscover agent --help` lists the flags; configuration files are JSON objects with Consul's keys";

/// Variable that names a folder of configuration files, as drop-ins and the container image do.
pub(super) const CONFIG_DIR_VARIABLE: &str = "COREDISCOVER_CONFIG_DIR";

/// Flags of `agent`; one dash or two.
#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct Args {
    /// Address at which other machines reach this one, or where to look for it: `auto`, `private`, `public`,
    /// `interface:NAME` or a template such as `{{ GetPrivateIP }}`.
    #[arg(long)]
    advertise: Option<String>,
    /// Address that gossip and RPC listen on, or a template that gives one.
    #[arg(long)]
    bind: Option<String>,
    /// Addresses that HTTP and DNS listen on, separated by blanks; may contain templates.
    #[arg(long)]
    client: Option<String>,
    /// Create a cluster of this server alone, at once.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    bootstrap: Option<bool>,
    /// Create a cluster when this many servers see each other.
    #[arg(long, allow_hyphen_values = true)]
    bootstrap_expect: Option<i64>,
    /// Folder of `*.json` and `*.hcl` configuration files; may be repeated.
    #[arg(long, env = CONFIG_DIR_VARIABLE, value_parser = path_or_nothing())]
    config_dir: Vec<PathBuf>,
    /// Configuration file; may be repeated.
    #[arg(long)]
    config_file: Vec<PathBuf>,
    /// Format of the files given with -config-file, whatever their names end in.
    #[arg(long, value_name = "hcl|json", value_enum, hide_possible_values = true)]
    config_format: Option<ConfigFormat>,
    /// Configuration as HCL text; overrides the files; may be repeated.
    #[arg(long, value_name = "HCL")]
    hcl: Vec<String>,
    /// Most bytes of output kept for a check.
    #[arg(long = "check_output_max_size", value_name = "BYTES")]
    check_output_max_size: Option<i64>,
    /// Folder for state.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Datacenter.
    #[arg(long, alias = "dc")]
    datacenter: Option<String>,
    /// Development mode: one server, nothing on disk.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    dev: Option<bool>,
    /// DNS port; -1 for none.
    #[arg(long, allow_hyphen_values = true)]
    dns_port: Option<i64>,
    /// DNS zone.
    #[arg(long)]
    domain: Option<String>,
    /// Second DNS zone.
    #[arg(long)]
    alt_domain: Option<String>,
    /// The cluster key, as `keygen` prints it. Everybody on this machine can read it there: -encrypt-file hides it.
    #[arg(long, value_name = "KEY")]
    encrypt: Option<GivenKey>,
    /// File with the cluster key.
    #[arg(long, value_name = "FILE")]
    encrypt_file: Option<PathBuf>,
    /// Keep the cluster's keys in memory only, so that they are needed at each start.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    disable_keyring_file: Option<bool>,
    /// Run checks with commands, also those that clients of the HTTP API register.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_script_checks: Option<bool>,
    /// Run checks with commands from configuration files alone.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_local_script_checks: Option<bool>,
    /// HTTP port; -1 for none.
    #[arg(long, allow_hyphen_values = true)]
    http_port: Option<i64>,
    /// HTTPS port; none by default.
    #[arg(long, allow_hyphen_values = true)]
    https_port: Option<i64>,
    /// Address of another agent to join; retried until it answers; may be repeated.
    #[arg(long)]
    join: Vec<String>,
    /// Same as -join.
    #[arg(long)]
    retry_join: Vec<String>,
    /// Time between two attempts to join.
    #[arg(long)]
    retry_interval: Option<String>,
    /// How long a blocking query waits when the client does not say; 5m by default.
    #[arg(long, value_name = "DURATION")]
    default_query_time: Option<String>,
    /// How long a blocking query waits at most; 10m by default.
    #[arg(long, value_name = "DURATION")]
    max_query_time: Option<String>,
    /// Accept requests that change anything only from this network, such as 10.0.0.0/8; may be repeated.
    #[arg(long, value_name = "NETWORK")]
    allow_write_http_from: Vec<String>,
    /// `trace`, `debug`, `info`, `warn` or `error`.
    #[arg(long)]
    log_level: Option<String>,
    /// Write the log as JSON.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    log_json: Option<bool>,
    /// Also write the log to this file, or to `consul.log` in this folder.
    #[arg(long, value_name = "PATH")]
    log_file: Option<PathBuf>,
    /// Replace the log file when it has this size.
    #[arg(long, value_name = "BYTES")]
    log_rotate_bytes: Option<i64>,
    /// Replace the log file when it is so old; 24h by default.
    #[arg(long, value_name = "DURATION")]
    log_rotate_duration: Option<String>,
    /// Keep so many replaced log files; 0 for all, -1 for none.
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    log_rotate_max_files: Option<i64>,
    /// Also send the log to the machine's syslog daemon.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    syslog: Option<bool>,
    /// Name of this node; the host's name by default.
    #[arg(long)]
    node: Option<String>,
    /// UUID of this node.
    #[arg(long)]
    node_id: Option<String>,
    /// Metadata of this node as key:value; may be repeated.
    #[arg(long)]
    node_meta: Vec<String>,
    /// File for the process id.
    #[arg(long)]
    pid_file: Option<PathBuf>,
    /// DNS server for names of other zones; may be repeated.
    #[arg(long)]
    recursor: Vec<String>,
    /// Port of gossip.
    #[arg(long)]
    serf_lan_port: Option<i64>,
    /// Run as a server.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    server: Option<bool>,
    /// Run as a server if this machine has this address or name, else as a client; may be repeated.
    #[arg(long, value_name = "ADDRESS")]
    server_at: Vec<String>,
    /// Port of RPC.
    #[arg(long)]
    server_port: Option<i64>,
    /// File with the domain, the DNS port and the client addresses of this machine, in the format of a spec file; overrides
    /// the other flags. `corediscover fleet apply` writes it.
    #[arg(long, value_name = "FILE", env = VARIABLE, value_parser = path_or_nothing())]
    settings: Option<PathBuf>,
    /// What to do about dead servers: `auto` (replace them), `propose` (suggest a replacement) or `off`.
    #[arg(long)]
    replace: Option<String>,
    /// How long a server must have been dead before it is replaced.
    #[arg(long)]
    replace_after: Option<String>,
    /// Serve the web interface at all addresses of the HTTP API; by default only this machine gets it, and with `-ui=false` nobody.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    ui: Option<bool>,
    /// As `-ui`: it names the files of Consul's old interface.
    #[arg(long, hide = true)]
    ui_dir: Option<PathBuf>,
    #[command(flatten)]
    consuls: ConsulFlags,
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
                .ok_or_else(|| anyhow::anyhow!("-node-meta {pair}: key:value is expected"))?;
            node_meta.insert(key.to_owned(), value.to_owned());
        }
        let span = |flag: &str, text: Option<String>| {
            let parse = |text: String| duration::parse_positive(&text);
            text.map(parse).transpose().map_err(|error| anyhow::anyhow!("{flag}: {error}"))
        };
        let retry_interval = span("-retry-interval", self.retry_interval)?;
        let replace_after = span("-replace-after", self.replace_after)?;
        let warnings = self.consuls.warning()?.into_iter().collect();
        Ok(Fragment {
            encrypt: EncryptFragment {
                encrypt: self.encrypt,
                encrypt_file: self.encrypt_file,
                disable_keyring_file: self.disable_keyring_file,
                ..EncryptFragment::default()
            },
            http: HttpFragment {
                allow_write_http_from: self.allow_write_http_from,
                default_query_time: span("-default-query-time", self.default_query_time)?,
                max_query_time: span("-max-query-time", self.max_query_time)?,
                ..HttpFragment::default()
            },
            log: LogFragment {
                json: self.log_json,
                file: self.log_file,
                rotate_bytes: self.log_rotate_bytes,
                rotate_duration: span("-log-rotate-duration", self.log_rotate_duration)?,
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
            ui: self.ui.or(self.ui_dir.map(|_| true)),
            warnings,
            ..Fragment::default()
        })
    }

    /// Ends with the parent process, if that was asked.
    pub(super) fn follow_parent(&self) -> anyhow::Result<()> {
        if self.end_with_parent { crate::host::end_with_parent() } else { Ok(()) }
    }

    /// Merges the settings. From weakest to strongest: files, folders in the given order, flags, the machine's settings
    /// file, `decided`.
    pub(super) fn settings(self, decided: Fragment) -> anyhow::Result<Settings> {
        // A container can only set the image's variable to nothing, not remove it.
        let folders = self.config_dir.iter().filter(|folder| !folder.as_os_str().is_empty());
        let paths: Vec<PathBuf> = self.config_file.iter().chain(folders).cloned().collect();
        let read = || {
            let dialect = self.config_format.map(Dialect::from);
            let mut hcl = Fragment::default();
            for text in &self.hcl {
                hcl = hcl.merge(parse_file("-hcl", Dialect::Hcl, text)?);
            }
            let merged = match ConsulImage::detect()? {
                Some(image) => {
                    let has_data_flag = self.data_dir.is_some() || decided.data_dir.is_some();
                    image.read(&paths, dialect, hcl, has_data_flag)?
                }
                None => read_paths(&paths, dialect)?.merge(hcl),
            };
            let of_machine = self.settings.as_deref().map(settings_file::for_agent).transpose()?;
            let merged = merged.merge(self.fragment()?).merge(of_machine.unwrap_or_default()).merge(decided);
            Settings::check(merged, &crate::host::name()?)
        };
        read().map_err(|error| advise_if_none(error, CONFIGURATION_ADVICE))
    }
}

/// The value of `-config-format`.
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
    Ok(EXIT_FINE)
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
    fn an_empty_name_of_a_folder_names_none() {
        let line = Line::try_parse_from(["agent", "--dev", "--config-dir="]).unwrap();
        line.args.settings(Fragment::default()).unwrap();
    }
}
