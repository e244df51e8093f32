//! `corediscover doctor`: checks a machine for common problems.

mod access;
#[cfg(test)]
mod tests;
mod unit_command;

use std::path::PathBuf;

use corediscover_doctor::diagnose;
use corediscover_doctor::installation::{Installation, Overrides, Parsers};
use corediscover_doctor::model::Level;
use serde_json::json;

use self::access::Credentials;
use super::arguments::path_or_nothing;
use super::bootstrap::EtcdArgs;
use super::tls_options::TlsArgs;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, settings_file};

const PARSERS: Parsers = Parsers { agent_command: unit_command::parse, settings_file: settings_file::read };

/// Arguments of `doctor`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    etcd: EtcdArgs,
    /// File that contains this machine's ID.
    #[arg(long, value_name = "FILE")]
    machine_id_file: Option<PathBuf>,
    /// Address that the agent should advertise, as in `bootstrap --advertise`.
    #[arg(long, value_name = "ADDR|SOURCE")]
    advertise: Option<String>,
    /// The agent's data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The agent's DNS domain.
    #[arg(long)]
    domain: Option<String>,
    /// The agent's DNS port.
    #[arg(long, value_name = "PORT")]
    dns_port: Option<u16>,
    /// Address of the agent: `host:port`, `http://host:port`, `https://host:port` or `unix:///path`.
    #[arg(long, env = "CONSUL_HTTP_ADDR")]
    http_addr: Option<String>,
    #[command(flatten)]
    tls: TlsArgs,
    /// File that contains the ACL token; alternatively, set `CONSUL_HTTP_TOKEN`.
    #[arg(long, env = "CONSUL_HTTP_TOKEN_FILE", value_parser = path_or_nothing())]
    token_file: Option<PathBuf>,
    /// Docker URL [default: from the registrator's unit, or the default socket].
    #[arg(long, value_name = "URL", env = "DOCKER_HOST")]
    docker_host: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the checks. Exits with status 1 on errors, but not on warnings or skipped checks.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let overrides = Overrides {
        etcd: access::of_etcd(args.etcd),
        machine_id_file: args.machine_id_file,
        advertise: args.advertise,
        data_dir: args.data_dir,
        domain: args.domain,
        dns_port: args.dns_port,
        http_addr: args.http_addr,
        docker_host: args.docker_host,
    };
    let installation = Installation::find(overrides, PARSERS)?;
    let credentials = Credentials { tls: args.tls, token_file: args.token_file };
    let diagnosis = block_on(async { Ok(diagnose(&installation, &credentials).await) })?;
    let errors = diagnosis.report.count(Level::Error);
    let text = if args.json {
        let mut document = json!(diagnosis);
        document["errors"] = json!(errors);
        document["warnings"] = json!(diagnosis.report.count(Level::Warning));
        document["summary"] = json!(diagnosis.summary());
        format!("{document:#}\n")
    } else {
        diagnosis.to_string()
    };
    output.data(&text)?;
    Ok(if errors == 0 { EXIT_SUCCESS } else { EXIT_FAILED })
}
