//! `corediscover doctor`: checks a machine for common problems.
//!
//! It changes nothing, and works without an agent, Docker, etcd or systemd. Checks that could not run are
//! reported as skipped. Every call that could hang has a timeout.

mod cluster;
mod machine;
mod missing;
mod names;
mod settings;
mod store;

use std::path::PathBuf;

use serde_json::json;

use super::arguments::path_or_nothing;
use super::bootstrap::EtcdArgs;
use super::tls_options::TlsArgs;
use super::{EXIT_FAILED, EXIT_FINE, Output, block_on};
use crate::model::address::AddressSource;
use crate::model::doctor::{Check, Level, Report, address, clock, docker, files, open_docker, ports, units};
use crate::model::doctor::{cluster as agreement, cluster_key, etcd, identity, keys, resolver};
use crate::model::provision::units::AGENT;
use settings::Settings;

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

/// Runs the checks. Exits with status 1 on errors, but not on warnings.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let as_json = args.json;
    let settings = Settings::find(args)?;
    let mut report = block_on(async { Ok(Box::pin(examine(settings)).await) })?;
    if !is_for_root() {
        report = report.with_sudo();
    }
    let (errors, warnings) = (report.count(Level::Error), report.count(Level::Warning));
    let text = if as_json {
        let document = json!({
            "settings": report.settings, "checks": report.checks, "notes": report.notes, "errors": errors,
            "warnings": warnings,
        });
        format!("{document:#}\n")
    } else {
        report.to_string()
    };
    output.data(&text)?;
    Ok(if errors == 0 { EXIT_FINE } else { EXIT_FAILED })
}

/// Whether the user will run the suggested commands in a root shell. Under sudo, this process runs as root
/// but the user's shell does not.
fn is_for_root() -> bool {
    let is_by_sudo = std::env::var("SUDO_UID").is_ok_and(|user| user != "0");
    rustix::process::geteuid().is_root() && !is_by_sudo
}

/// Gathers the facts, concurrently where possible, and runs all checks on them.
async fn examine(settings: Settings) -> Report {
    let client = settings.client();
    let (agent, store, listeners, resolver, docker, units, disk) = tokio::join!(
        cluster::ask(client),
        store::ask(&settings),
        machine::listeners(),
        names::ask(&settings),
        machine::docker(&settings),
        machine::units(&settings),
        machine::disk(&settings),
    );
    let is_plain = resolver.as_ref().is_ok_and(|found| found.is_plain);
    let (open, inside, clock, library, said, firewall) = tokio::join!(
        machine::open_docker(&listeners),
        names::inside(&settings, &docker, &resolver),
        machine::clock(&store),
        names::library(&settings),
        names::said(&settings, &resolver),
        names::find_firewall(),
    );
    let files = machine::files(&settings).await;
    let answers = !matches!(agent, Err(agreement::AgentUnavailable::Silent(_)));
    let units = match units {
        Ok(found) => units::judge(&units::Facts { agent_answers: answers, ..found }),
        Err(why) => Check::not_checked(units::NAME, why),
    };
    let should_answer = settings.has_unit(AGENT) && units.findings.is_empty();
    let members =
        agent.as_ref().map(|agent| agent.members.clone()).map_err(agreement::AgentUnavailable::in_short);
    let view = store.view();
    let notes = cluster_key::remarks(&cluster_key::Facts {
        gossip: agent.as_ref().ok().map(|agent| agent.gossip.clone()),
        open_etcd: store.open_with_key(),
        user_data: machine::may_expose_user_data(&docker),
    });
    let checks = vec![
        units,
        listeners.as_ref().map_or_else(
            |why| Check::not_checked(ports::NAME, why),
            |listeners| ports::judge(&settings.needed_ports(is_plain), listeners, answers),
        ),
        agreement::judge(&agreement::Facts {
            agent: settings.http.to_string(),
            told: agent.as_ref().map(|agent| agent.told.clone()).map_err(Clone::clone),
            should_answer,
            place: settings.place(),
            here: agent.as_ref().map(|agent| agent.here(firewall.clone())).unwrap_or_default(),
        }),
        judge_address(&settings, &agent),
        with_unread(
            disk.unread.clone(),
            identity::judge(&identity::Facts {
                path: settings.machine_id_file.display().to_string(),
                file: disk.machine_id,
                program: settings.program.clone(),
                data_dir: settings.data_dir.display().to_string(),
                own_disk: disk.incarnation,
                own_addresses: disk.addresses,
                claims: view.clone().map(|view| view.claims),
                members: members.clone(),
            }),
        ),
        etcd::judge(&store.facts()),
        with_unread(
            disk.unread,
            keys::judge(&keys::Facts {
                view,
                members,
                cluster: agent.as_ref().ok().and_then(|agent| agent.cluster.clone()).or(disk.cluster),
                prefix: store.prefix.clone(),
                remove: store.remove(),
            }),
        ),
        match resolver {
            Ok(found) => resolver::judge(&found.facts(&settings, &docker, library, inside, said, firewall)),
            Err(why) => Check::not_checked(resolver::NAME, why),
        },
        docker.as_ref().map_or_else(|why| Check::not_checked(docker::NAME, why), docker::judge),
        open.as_ref().map_or_else(|why| Check::not_checked(open_docker::NAME, why), open_docker::judge),
        clock::judge(&clock),
        files.as_ref().map_or_else(
            |why| Check::not_checked(files::NAME, why),
            |found| files::judge(&found.entries, &found.unread),
        ),
    ];
    Report { settings: settings.sources, checks, notes }
}

/// Notes in a check that some of its input could not be read.
fn with_unread(unread: Option<String>, check: Check) -> Check {
    match unread {
        Some(why) => check.but_not(why),
        None => check,
    }
}

fn judge_address(settings: &Settings, agent: &Result<cluster::Agent, agreement::AgentUnavailable>) -> Check {
    let machine = match crate::host::address::facts() {
        Ok(machine) => machine,
        Err(error) => return Check::not_checked(address::NAME, crate::hint::causes(&error)),
    };
    let advertised = agent.as_ref().map(|agent| agent.address).map_err(agreement::AgentUnavailable::in_short);
    // Without our units the intended address is unknown, so the one that the agent advertises is checked.
    let unsaid = || match advertised {
        Ok(address) => address::Advertise::Fixed(address),
        Err(_) => address::Advertise::Source(AddressSource::Auto),
    };
    let advertise = settings.advertise.clone().unwrap_or_else(unsaid);
    let show = format!("{} address", settings.program);
    let unit = settings.file_of(AGENT).map(|path| path.display().to_string());
    address::judge(&address::Facts { advertise, advertised, machine, unit, show })
}
