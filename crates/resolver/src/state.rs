//! Reads the current settings, and tests whether names of the domain are resolved through the agent.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use corediscover_base::dns::Rcode;
use corediscover_host::files::read_if_there;
use corediscover_host::hint::causes;

use super::{docker, link, probe, system};
use crate::model::{
    CONTAINERS, DELEGATE, DROP_IN, LINK, LINK_ADDRESS, Mode, STANDARD_PORT, Target, container_addresses,
};

/// First version of systemd with `resolvectl`.
const RESOLVECTL_SINCE: u32 = 239;
/// The address at which the resolver answers programs.
const STUB: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 53);

/// Result of a lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// The name has an address.
    Found,
    /// The name has no address.
    Unknown,
    /// The server returned an error, or the query could not be sent.
    Failed(String),
    /// The query got no answer, for this reason.
    Silent(String),
}

/// The resolver's settings and the results of test lookups.
#[derive(Debug)]
pub struct Status {
    /// systemd's version number.
    pub systemd: u32,
    /// Whether systemd-resolved is running.
    pub resolves: bool,
    /// How it is configured; `None` if `apply` is not in effect.
    pub mode: Option<Mode>,
    /// The settings found, as pairs of location and value.
    pub settings: Vec<(String, String)>,
    /// The addresses at which it answers containers.
    pub containers: Vec<IpAddr>,
    /// Whether Docker gives the first of these addresses to containers.
    pub docker: bool,
    /// The name used for the test lookups.
    pub name: String,
    /// The agent's answer.
    pub agent: Lookup,
    /// The result for programs on this machine.
    pub machine: Lookup,
    /// The result for containers, if they are served.
    pub container: Option<Lookup>,
}

impl Status {
    /// Whether the domain resolves on the machine and, if they are served, in containers.
    pub fn works(&self) -> bool {
        self.mode.is_some()
            && self.machine == Lookup::Found
            && self.container.as_ref().is_none_or(|lookup| *lookup == Lookup::Found)
    }
}

/// Reads the files and link settings, and looks up the cluster's servers, which every agent can resolve.
///
/// # Errors
/// If systemd is missing, or something cannot be read.
pub fn status(target: &Target) -> anyhow::Result<Status> {
    let systemd = system::version()?;
    let resolves = system::resolves()?;
    let mut settings = Vec::new();
    let mut mode = None;
    if resolves && link::exists() {
        let (server, domain) = (link::read("dns")?, link::read("domain")?);
        if !domain.is_empty() {
            mode = Some(Mode::Link);
            settings.push((format!("dns of {LINK}"), server));
            settings.push((format!("domain of {LINK}"), domain));
        }
    }
    for path in [DELEGATE, DROP_IN] {
        let Some(text) = text_of(path)? else { continue };
        mode = Some(match path {
            DELEGATE => Mode::Delegate,
            _ if has_port(&text) => Mode::DropIn,
            _ => Mode::Plain,
        });
        settings.push((path.to_owned(), text.lines().skip(1).collect::<Vec<_>>().join(", ")));
    }
    let containers = text_of(CONTAINERS)?.map_or(Vec::new(), |text| container_addresses(&text));
    let name = format!("consul.service.{}", target.domain);
    Ok(Status {
        systemd,
        resolves,
        mode,
        settings,
        docker: docker::is_configured()?,
        agent: query_agent(target.agent, &name),
        machine: if resolves {
            query_resolver(&name, systemd)?
        } else {
            Lookup::Failed("systemd-resolved is not running".to_owned())
        },
        container: (!containers.is_empty()).then(|| query((LINK_ADDRESS, STANDARD_PORT).into(), &name)),
        containers,
        name,
    })
}

/// Whether the drop-in's server has a port.
fn has_port(text: &str) -> bool {
    let server = text.lines().find_map(|line| line.strip_prefix("DNS=")).unwrap_or_default();
    server.parse::<IpAddr>().is_err()
}

fn text_of(path: &str) -> anyhow::Result<Option<String>> {
    Ok(read_if_there(Path::new(path))?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

pub(super) fn query(server: SocketAddr, name: &str) -> Lookup {
    outcome(server, probe::query(server, name))
}

/// Queries the agent. SERVFAIL means that it is running but has no copy of the catalog yet, so the name
/// counts as unknown.
fn query_agent(agent: SocketAddr, name: &str) -> Lookup {
    match probe::query(agent, name) {
        Ok(answer) if answer.rcode == Rcode::ServFail as u8 => Lookup::Unknown,
        answer => outcome(agent, answer),
    }
}

fn outcome(server: SocketAddr, answer: anyhow::Result<probe::DnsAnswer>) -> Lookup {
    match answer {
        Ok(answer) if answer.rcode == 0 && answer.records > 0 => Lookup::Found,
        // Success, or "no such name".
        Ok(answer) if answer.rcode == 0 || answer.rcode == 3 => Lookup::Unknown,
        Ok(answer) => Lookup::Failed(format!("{server} answered with DNS response code {}", answer.rcode)),
        Err(error) => Lookup::Silent(causes(&error)),
    }
}

/// Looks up a name as programs on this machine do.
pub(super) fn query_resolver(name: &str, version: u32) -> anyhow::Result<Lookup> {
    if version < RESOLVECTL_SINCE {
        return Ok(query((STUB, STANDARD_PORT).into(), name));
    }
    let output = system::output("resolvectl", &["--legend=no", "query", name])?;
    if output.status.success() {
        return Ok(Lookup::Found);
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Ok(if stderr.ends_with("not found") { Lookup::Unknown } else { Lookup::Failed(stderr) })
}
