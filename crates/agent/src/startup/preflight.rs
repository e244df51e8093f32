//! Runs the steps of a start that can reject valid settings, without binding a socket or writing a file.

use std::fs::{File, read_dir};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use corediscover_agent_config::{HttpAddress, Settings};
use corediscover_agent_core::handle::ClusterKeys;
use corediscover_host::data_dir::refuse_consul_server;
use corediscover_host::disk::HostDisk;
use corediscover_host::hint::{self, fault};
use corediscover_host::tls::{Authorities, Identity};
use corediscover_local::local::{ConfiguredCheck, SERVICES_DIR};
use corediscover_raft::rpc::Encryption;
use rustls::pki_types::ServerName;

use super::{assembly, consul_data};
use crate::federation::WanFederation;
use crate::keys::https::Https;
use crate::keys::key_store::{KEY_RING_FILE, KeyStore};
use crate::keys::{auto_encrypt, check_certificates, rpc_certificates};
use crate::watches;

/// Checks whether an agent would start with these settings and the files that they name. Returns warnings.
///
/// # Errors
/// If the agent would not start.
pub fn preflight(settings: &Settings) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    // This is only a warning, because operators validate Consul's own files before a migration.
    if let Some(Err(error)) = settings.data_dir.as_deref().map(refuse_consul_server) {
        warnings
            .push(format!("data_dir: an agent would not start on this machine: {}", hint::answer(&error)));
    }
    settings.refuse_ignored_protection()?;
    check_ports(settings)?;
    match check_credentials(settings, &mut warnings) {
        // The agent may run as another user.
        Err(error) if is_permission_denied(&error) => warnings.push(format!(
            "the certificates were not checked: {}; run the command as the agent's user, who must be able to read them",
            hint::causes(&error)
        )),
        result => result?,
    }
    check_definitions(settings, &mut warnings)?;
    if settings.ports.dns.is_some() {
        assembly::dns_settings(settings)?;
    }
    corediscover_http::ResponseHeaders::new(&settings.http_rules.response_headers)?;
    watches::prepare(&settings.watches)?;
    Ok(warnings)
}

fn is_permission_denied(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

fn joins_wan(settings: &Settings) -> bool {
    settings.server && !settings.wan.retry_join.is_empty()
}

/// Fails if two of the agent's listeners need the same TCP address.
fn check_ports(settings: &Settings) -> anyhow::Result<()> {
    let ports = &settings.ports;
    let http = settings.http.iter().filter_map(|address| match address {
        HttpAddress::Ip(ip) => Some(*ip),
        HttpAddress::Unix(_) => None,
    });
    let listeners: [(&str, Option<u16>, Vec<IpAddr>); 6] = [
        ("serf_lan", Some(ports.serf_lan), vec![settings.bind]),
        ("server", settings.server.then_some(ports.server), vec![settings.bind]),
        ("serf_wan", settings.wan.port.filter(|_| joins_wan(settings)), vec![settings.wan.bind]),
        ("dns", ports.dns, settings.dns.clone()),
        ("http", ports.http, http.collect()),
        ("https", ports.https, settings.https.clone()),
    ];
    let mut taken: Vec<(&str, SocketAddr)> = Vec::new();
    for (name, port, addresses) in listeners {
        // With port 0, the kernel selects a free port.
        let Some(port @ 1..) = port else { continue };
        let conflicts =
            |used: SocketAddr| used.port() == port && addresses.iter().any(|ip| overlap(*ip, used.ip()));
        if let Some((other, used)) = taken.iter().find(|(_, used)| conflicts(*used)) {
            return Err(fault(
                format!("ports.{other} and ports.{name} both use {used}"),
                "give each listener its own port",
            ));
        }
        taken.extend(addresses.into_iter().map(|ip| (name, SocketAddr::new(ip, port))));
    }
    Ok(())
}

fn overlap(one: IpAddr, other: IpAddr) -> bool {
    one == other || (one.is_ipv4() == other.is_ipv4() && (one.is_unspecified() || other.is_unspecified()))
}

/// Loads the keyring and the certificates, and checks the settings that need one of them.
fn check_credentials(settings: &Settings, warnings: &mut Vec<String>) -> anyhow::Result<()> {
    let keys = read_keys(settings, warnings)?;
    let encryption = Encryption::new(keys.clone().unwrap_or_default(), settings.encrypt.never_plain);
    rpc_certificates::read(settings, encryption.automatic())?.install(&encryption);
    Https::new(settings, encryption.automatic())?;
    check_certificates::read(settings)?;
    if let Some(objection) = certificate_objection(settings)? {
        warnings.push(format!(
            "cert_file: the agent would start, but other agents would not accept its certificate: {objection}. \
             `corediscover tls cert create` creates a new one"
        ));
    }
    let Some(keys) = keys else { return Ok(()) };
    if joins_wan(settings) {
        WanFederation::check_credentials(&encryption)?;
    }
    if settings.connect.requests_certificate {
        auto_encrypt::check_client(settings, &keys)?;
    }
    Ok(())
}

/// Returns `None` if this user may not read the agent's keyring.
fn read_keys(settings: &Settings, warnings: &mut Vec<String>) -> anyhow::Result<Option<ClusterKeys>> {
    if let Some(path) = settings.data_dir.as_ref().map(|dir| dir.join(KEY_RING_FILE))
        && File::open(&path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    {
        warnings.push(format!(
            "the cluster key was not checked, because this user may not read {}; use sudo",
            path.display()
        ));
        return Ok(None);
    }
    KeyStore::preview(settings, Arc::new(HostDisk)).map(Some)
}

/// Returns why agents with the same TLS settings would reject this agent's certificate.
fn certificate_objection(settings: &Settings) -> anyhow::Result<Option<String>> {
    if let Some(rpc) = &settings.tls.rpc
        && (rpc.verify_incoming || rpc.verify_outgoing)
        && !rpc.authorities.is_empty()
        && let Some((certificate, key)) = &rpc.certificate
    {
        let name =
            rpc.server_name.clone().filter(|_| settings.server).map(ServerName::try_from).transpose()?;
        let identity = Identity::read(certificate, key)?;
        return Authorities::read(&rpc.authorities)?.objection(&identity, name.as_ref());
    }
    Ok(None)
}

/// Fails if a check belongs to a service that is neither configured nor possibly stored in the data directory.
fn check_definitions(settings: &Settings, warnings: &mut Vec<String>) -> anyhow::Result<()> {
    let (services, checks) = assembly::definitions(settings)?;
    for ConfiguredCheck { file, check } in checks {
        let id = &check.service_id;
        if id.is_empty() || services.iter().any(|registration| registration.service.id == *id) {
            continue;
        }
        let problem = format!(
            "{file}: check {:?}: ServiceID {id:?} does not exist in the configuration",
            check.check_id
        );
        if !settings.data_dir.as_deref().is_some_and(may_have_services) {
            return Err(fault(
                problem,
                "define the service in a configuration file too, or remove its ID from the check",
            ));
        }
        warnings.push(format!(
            "{problem}, so the agent starts only if that service was registered through its API"
        ));
    }
    Ok(())
}

fn may_have_services(data_dir: &Path) -> bool {
    let has_entries = |dir: &Path| match read_dir(dir.join(SERVICES_DIR)) {
        Ok(mut entries) => entries.next().is_some(),
        Err(error) => error.kind() != ErrorKind::NotFound,
    };
    has_entries(data_dir) || has_entries(&consul_data::registrations_dir(data_dir))
}
