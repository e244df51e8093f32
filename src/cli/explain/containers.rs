//! Adds facts from the local Docker and registrator to an explanation, if the agent runs on this machine.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser as _;
use corediscover_client::{Address, Client};
use corediscover_dns::explain::containers::{self, Machine};
use corediscover_dns::explain::{Explanation, Kind};
use corediscover_host::{docker_socket, interfaces, sockets};
use corediscover_registrator::{
    Consul, DockerEngine, RegistryUri, SOCKET_DEFAULT, Settings, survey, with_units,
};

use crate::cli::{Command, CommandLine, arguments, registrator as command};

/// Total timeout for all requests to Docker and the agent.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Process name of the Docker daemon.
const ENGINE: &str = "dockerd";

/// Adds the containers that are relevant to the name. Fails if they cannot be inspected.
pub(super) async fn add(
    explanation: &mut Explanation,
    client: &Client,
    docker_host: Option<&str>,
) -> anyhow::Result<()> {
    let host = docker_host.filter(|host| !host.is_empty());
    if explanation.kind == Kind::Everything || !(host.is_some() || is_running()?) {
        return Ok(());
    }
    let own = client.agent_self().await.context("cannot get the agent's node name and address")?;
    let (node, address) = (own["Config"]["NodeName"].as_str(), own["Member"]["Addr"].as_str());
    if !client.address().is_here() && !is_of_this_machine(address.unwrap_or_default())? {
        return Ok(());
    }
    let settings = of_agent(client.address())?;
    let has_registrator = settings.is_some();
    let settings = settings.unwrap_or_default();
    let looking = async {
        let engine = with_units(Arc::new(DockerEngine::connect(host).await?));
        survey(&settings, &*engine, &Consul::new(client.clone())).await
    };
    let survey = tokio::time::timeout(RESPONSE_TIMEOUT, looking)
        .await
        .with_context(|| format!("Docker did not respond within {RESPONSE_TIMEOUT:?}"))??;
    containers::add(
        explanation,
        &Machine { node: node.unwrap_or_default(), survey: &survey, has_registrator },
    );
    Ok(())
}

/// Whether Docker or Podman is serving the default socket. Does not connect, because socket activation would
/// start Docker.
fn is_running() -> anyhow::Result<bool> {
    let socket = docker_socket::file(SOCKET_DEFAULT)?;
    Ok(match socket {
        // Podman's service runs only while it handles requests.
        Some(socket) => socket.podman || sockets::runs(ENGINE)?,
        None => false,
    })
}

fn is_of_this_machine(address: &str) -> anyhow::Result<bool> {
    let own = interfaces::addresses()?;
    Ok(address.parse::<IpAddr>().is_ok_and(|address| own.iter().any(|(_, own)| *own == address)))
}

/// Returns the settings of the running registrator that uses this agent. Falls back to a registrator that
/// uses the default address, because an agent may listen on several.
fn of_agent(agent: &Address) -> anyhow::Result<Option<Settings>> {
    let running = sockets::command_lines()?.into_iter().filter_map(registrator);
    let mut running: Vec<(Address, Settings)> = running.collect();
    let usual = Address::default();
    let at = |address: &Address| running.iter().position(|(registry, _)| registry == address);
    let found = at(agent).or_else(|| at(&usual));
    Ok(found.map(|position| running.swap_remove(position).1))
}

/// Parses a registrator's command line into its agent address and settings. Returns `None` for other commands.
fn registrator(words: Vec<String>) -> Option<(Address, Settings)> {
    let program = Path::new(words.first()?).file_name()?;
    if program != "registrator" && words.get(1)? != "registrator" {
        return None;
    }
    let words = arguments::normalise(words.into_iter().map(OsString::from).collect()).ok()?;
    let Command::Registrator(args) = CommandLine::try_parse_from(words).ok()?.command else { return None };
    let (address, is_encrypted) = match command::registry_uri(&args).ok()? {
        RegistryUri::Consul(address) => (address, false),
        RegistryUri::ConsulTls(address) => (address, true),
        RegistryUri::ConsulKv(..) | RegistryUri::Etcd(..) => return None,
    };
    let address = if address.is_empty() { Address::default() } else { address.parse().ok()? };
    let address = if is_encrypted { address.with_tls() } else { address };
    Some((address, command::settings(&args).ok()?))
}

#[cfg(test)]
mod tests {
    use super::registrator;

    #[test]
    fn recognises_a_registrator_by_its_command_line() {
        let read = |line: &str| registrator(line.split(' ').map(str::to_owned).collect());
        let (address, settings) =
            read("/opt/bin/corediscover registrator -explicit -ip 10.0.0.1 consul://10.0.0.1:8500").unwrap();
        assert_eq!(address.to_string(), "http://10.0.0.1:8500");
        assert_eq!((settings.explicit, settings.address.as_deref()), (true, Some("10.0.0.1")));
        assert!(read("/bin/registrator -internal consul:").unwrap().1.internal);
        for other in ["vim registrator", "/usr/bin/docker run registrator", "/bin/registrator", "bash"] {
            assert!(read(other).is_none(), "{other}");
        }
    }
}
