//! Derives each component's settings from the agent's configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use corediscover_agent_config::{Definition, HttpAddress, Settings};
use corediscover_agent_core::acl;
use corediscover_agent_core::handle::{Consensus, Identity, ReloadRequest, Replica};
use corediscover_agent_core::join_address::{rpc_address, without_credentials};
use corediscover_agent_core::protection::Inspector;
use corediscover_base::dns::Name;
use corediscover_catalog::sync::{ServiceRegistration, agent_node};
use corediscover_dns::model::{Policy, SoaPolicy};
use corediscover_dns::{DnsSettings, Strategy};
use corediscover_host::hint::fault;
use corediscover_local::local;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::sockets::Sockets;

/// Port of recursors that are configured without one.
const RECURSOR_PORT: u16 = 53;

/// The settings of the HTTP API. Its connection limit is lowered if the file descriptor limit is too low.
pub(crate) fn http_settings(
    settings: &Settings,
    open_files_max: u64,
    reload: mpsc::Sender<ReloadRequest>,
    inspector: Inspector,
) -> anyhow::Result<corediscover_http::Settings> {
    let usual = corediscover_http::Limits::default();
    let possible = usize::try_from(open_files_max / 2).unwrap_or(usize::MAX);
    let rules = &settings.http_rules;
    let waits = corediscover_http::BlockingLimits {
        usual: rules.wait.unwrap_or(usual.waits.usual),
        longest: rules.wait_max.unwrap_or(usual.waits.longest),
    };
    let limits = corediscover_http::Limits {
        // The other half is left for DNS, connections between agents, and files.
        connections: usual.connections.min(possible),
        connections_per_client: settings.http_connections_per_client.unwrap_or(usize::MAX),
        value_bytes: settings.kv_value_bytes,
        txn_bytes: rules.txn_bytes.unwrap_or(usual.txn_bytes),
        handshake_deadline: rules.handshake.unwrap_or(usual.handshake_deadline),
        waits,
        ..usual
    };
    let ui = match settings.ui {
        None => corediscover_http::UiAccess::Loopback,
        Some(true) => corediscover_http::UiAccess::Everybody,
        Some(false) => corediscover_http::UiAccess::Nobody,
    };
    Ok(corediscover_http::Settings {
        limits,
        access: corediscover_http::Access { blocked: rules.blocked.clone(), writers: rules.writers.clone() },
        allowed_hosts: rules.allowed_hosts.clone(),
        headers: corediscover_http::ResponseHeaders::new(&rules.response_headers)?,
        telemetry: settings.telemetry.clone(),
        reload: Some(reload),
        inspector,
        ui,
        dns_policy: dns_policy(settings),
        alternative_zone: settings.alt_domain.as_deref().and_then(|domain| domain.parse().ok()),
        data_dir: settings.data_dir.clone(),
        intention_policy: settings.connect.intention_policy,
    })
}

/// The addresses on which the HTTP API listens.
pub(crate) fn http_addresses(settings: &Settings) -> Vec<corediscover_http::Address> {
    let mut addresses = Vec::new();
    for address in &settings.http {
        match (address, settings.ports.http) {
            (HttpAddress::Unix(path), _) => addresses.push(corediscover_http::Address::Unix(path.clone())),
            (HttpAddress::Ip(ip), Some(port)) => {
                addresses.push(corediscover_http::Address::Tcp(SocketAddr::new(*ip, port)));
            }
            (HttpAddress::Ip(_), None) => {}
        }
    }
    addresses
}

/// Settings of the local state, including the services and checks from configuration files.
pub(crate) fn local_settings(settings: &Settings, node_id: &str) -> anyhow::Result<local::Settings> {
    let mut node = agent_node(
        node_id,
        &settings.node_name,
        settings.advertise,
        settings.datacenter.as_str(),
        &settings.node_meta,
    );
    let addresses = node.tagged_addresses.get_or_insert_default();
    let wan = settings.wan.advertise;
    addresses.retain(|name, _| !name.starts_with("wan"));
    addresses.extend(
        ["wan", if wan.is_ipv4() { "wan_ipv4" } else { "wan_ipv6" }]
            .map(|name| (name.to_owned(), wan.to_string())),
    );
    for (name, address) in &settings.tagged_addresses {
        // As in Consul, `lan` and `wan` are always the agent's own.
        addresses.entry(name.clone()).or_insert_with(|| address.clone());
    }
    let mut local =
        local::Settings::new(node, settings.data_dir.as_deref().map(super::consul_data::registrations_dir));
    local.check_update_interval = settings.check_update_interval;
    local.remote_commands = settings.check_policy.remote_commands;
    local.output_max = settings.check_policy.output_max;
    local.discards_output = settings.check_policy.discards_output;
    (local.services, local.checks) = definitions(settings)?;
    Ok(local)
}

/// The services and checks from configuration files.
pub(crate) fn definitions(
    settings: &Settings,
) -> anyhow::Result<(Vec<ServiceRegistration>, Vec<local::ConfiguredCheck>)> {
    let services = settings.services.iter().map(Definition::service).collect::<anyhow::Result<_>>()?;
    let check = |definition: &Definition| {
        let check = definition.check()?;
        Ok(local::ConfiguredCheck { file: definition.file.clone(), check })
    };
    Ok((services, settings.checks.iter().map(check).collect::<anyhow::Result<_>>()?))
}

/// The properties that the HTTP API reports about this agent.
pub(crate) fn identity(settings: &Settings, node_id: &str, sockets: &Sockets) -> Identity {
    let mut listeners = BTreeMap::from([("serf_lan".to_owned(), sockets.gossip)]);
    let first = |list: &[SocketAddr]| list.first().copied();
    let others = [
        ("server", sockets.rpc),
        ("dns", first(&sockets.dns)),
        ("http", first(&sockets.http)),
        ("https", first(&sockets.https)),
    ];
    listeners.extend(others.into_iter().filter_map(|(name, address)| Some((name.to_owned(), address?))));
    Identity {
        node_id: node_id.to_owned(),
        node_name: settings.node_name.clone(),
        datacenter: settings.datacenter.to_string(),
        domain: settings.domain.clone(),
        advertise: settings.advertise,
        server: settings.server,
        node_meta: settings.node_meta.clone(),
        listeners,
        pretty: settings.dev,
        debug_config: debug_config(settings, sockets),
    }
}

/// `DebugConfig` of `/v1/agent/self`, with Consul's names where they exist. Contains no secrets.
fn debug_config(settings: &Settings, sockets: &Sockets) -> BTreeMap<String, Value> {
    let gossip = SocketAddr::new(settings.advertise, sockets.gossip.port());
    let data_dir = settings.data_dir.as_ref().map_or_default(|path| path.display().to_string());
    let port = |port: Option<u16>| json!(port.map_or(-1, i32::from));
    let urls = |schemes: &[&str], addresses: &[SocketAddr]| -> Value {
        schemes
            .iter()
            .flat_map(|scheme| addresses.iter().map(move |address| format!("{scheme}://{address}")))
            .collect()
    };
    [
        ("ACLsEnabled", json!(settings.acl.settings.enabled)),
        ("AdvertiseAddrLAN", json!(settings.advertise.to_string())),
        ("AdvertiseAddrWAN", json!(settings.wan.advertise.to_string())),
        ("BindAddr", json!(settings.bind.to_string())),
        ("Bootstrap", json!(settings.bootstrap)),
        ("BootstrapExpect", json!(settings.expect.unwrap_or(0))),
        ("ConnectEnabled", json!(settings.connect.enabled || settings.connect.is_default)),
        ("DNSAddrs", urls(&["tcp", "udp"], &sockets.dns)),
        ("DNSDomain", json!(format!("{}.", settings.domain))),
        ("DNSPort", port(settings.ports.dns)),
        ("DNSRecursors", json!(settings.recursors)),
        ("DataDir", json!(data_dir)),
        ("Datacenter", json!(settings.datacenter.as_str())),
        ("DevMode", json!(settings.dev)),
        ("EnableDebug", json!(false)),
        ("GRPCPort", port(None)),
        ("GRPCTLSPort", port(None)),
        ("HTTPPort", port(settings.ports.http)),
        ("HTTPSPort", port(settings.ports.https)),
        ("NodeName", json!(settings.node_name)),
        ("RetryJoinLAN", settings.retry_join.iter().map(|text| without_credentials(text)).collect()),
        ("SerfAdvertiseAddrLAN", json!(format!("tcp://{gossip}"))),
        ("SerfPortLAN", json!(settings.ports.serf_lan)),
        ("SerfPortWAN", port(settings.wan.port)),
        ("ServerMode", json!(settings.server)),
        ("ServerPort", json!(settings.ports.server)),
        (
            "TaggedAddresses",
            json!({ "lan": settings.advertise.to_string(), "wan": settings.wan.advertise.to_string() }),
        ),
    ]
    .into_iter()
    .map(|(name, value)| (name.to_owned(), value))
    .collect()
}

/// The agent's ACL setup.
pub(crate) fn acl_setup(
    settings: &Settings,
    replica: &Arc<Replica>,
    consensus: &Arc<dyn Consensus>,
) -> acl::Setup {
    acl::Setup {
        settings: settings.acl.settings.clone(),
        keeps_tokens: settings.acl.persists_tokens,
        data_dir: settings.data_dir.clone(),
        node: settings.node_name.clone(),
        datacenter: settings.datacenter.to_string(),
        replica: replica.clone(),
        consensus: consensus.clone(),
    }
}

/// The settings of the DNS server.
pub(crate) fn dns_settings(settings: &Settings) -> anyhow::Result<DnsSettings> {
    let zone = |text: &str| -> anyhow::Result<Name> {
        text.parse().with_context(|| format!("`{text}` is not a DNS domain"))
    };
    let mut recursors = Vec::new();
    for text in &settings.recursors {
        let address = text.parse::<SocketAddr>().or_else(|_| rpc_address(text, RECURSOR_PORT));
        let address = address.with_context(|| format!("the recursor `{text}` is not an address"))?;
        if settings.ports.dns == Some(address.port()) && settings.dns.contains(&address.ip()) {
            return Err(fault(
                format!("the recursor {address} is this agent's own DNS server"),
                "set --recursor to another DNS server, such as your network's",
            ));
        }
        recursors.push(address);
    }
    Ok(DnsSettings {
        zone: zone(&settings.domain)?,
        alternative_zone: settings.alt_domain.as_deref().map(zone).transpose()?,
        policy: dns_policy(settings),
        recursors,
        strategy: if settings.recursor_random { Strategy::Random } else { Strategy::Sequential },
        recursor_timeout: settings.recursor_timeout,
    })
}

/// The DNS policy: which instances are returned, how many, and with which TTLs.
fn dns_policy(settings: &Settings) -> Policy {
    let seconds = |number: u32| std::time::Duration::from_secs(number.into());
    Policy {
        node_ttl: settings.dns_ttl.node,
        service_ttl: settings.dns_ttl.service.clone(),
        soa: SoaPolicy {
            refresh: seconds(settings.soa.refresh),
            retry: seconds(settings.soa.retry),
            expire: seconds(settings.soa.expire),
            min_ttl: seconds(settings.soa.min_ttl),
        },
        only_passing: settings.only_passing,
        enable_truncate: settings.enable_truncate,
        udp_answer_limit: settings.udp_answer_limit.into(),
        a_record_limit: settings.a_record_limit.into(),
        node_meta_txt: settings.node_meta_txt,
        disable_compression: settings.disable_compression,
    }
}

/// Reports the service state to systemd. Does nothing without systemd.
pub(crate) fn notify(state: sd_notify::NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!("cannot notify systemd: {error}");
    }
}

#[cfg(test)]
mod tests {
    use corediscover_agent_config::{Dialect, Fragment, Settings, parse_file};

    use super::{Sockets, debug_config, local_settings};

    fn settings(text: &str) -> Settings {
        let fragment = parse_file("a.json", Dialect::Json, text).unwrap();
        let dev = Fragment { dev: Some(true), ..Fragment::default() };
        Settings::check(fragment.merge(dev), "host").unwrap()
    }

    #[test]
    fn debug_config_has_the_gossip_address_under_consuls_key() {
        let gossip = "0.0.0.0:8301".parse().unwrap();
        let sockets = Sockets { gossip, rpc: None, dns: Vec::new(), http: Vec::new(), https: Vec::new() };
        let shown = debug_config(&settings(r#"{"bind_addr": "127.0.0.1"}"#), &sockets);
        assert_eq!(shown["SerfAdvertiseAddrLAN"], "tcp://127.0.0.1:8301");
    }

    #[test]
    fn tagged_addresses_are_added_but_cannot_override_lan() {
        let addresses = r#""tagged_addresses": {"public": "192.0.2.1", "lan": "192.0.2.2"}"#;
        let settings = settings(&format!(r#"{{"bind_addr": "127.0.0.1", {addresses}}}"#));
        let addresses = local_settings(&settings, "id").unwrap().node.tagged_addresses.unwrap();
        assert_eq!((&*addresses["public"], &*addresses["lan"]), ("192.0.2.1", "127.0.0.1"));
    }
}
