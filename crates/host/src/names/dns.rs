//! Queries DNS for the addresses of a name. hickory sends each query, but this module iterates over search
//! domains and servers in glibc's order. hickory's own server pool is unsuitable: it stops at the first
//! SERVFAIL, and one unresponsive server uses up the timeout for all servers.

use std::io::{Error, ErrorKind, Result};
use std::net::{IpAddr, SocketAddr};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_resolver::Resolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::{DnsError, NetError};

use super::resolv_conf::ResolvConf;
use super::sockets::Sockets;
use crate::runtime::{Boxed, boxed};

/// Why a query gave no address.
enum Failure {
    /// The name does not exist or has no address.
    NotFound(SocketAddr),
    /// The server responded with an error such as SERVFAIL, which may apply to this name alone.
    Rejected(SocketAddr, String),
    /// The server did not respond.
    Unreachable(SocketAddr, String),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let (kind, server, problem) = match failure {
            Failure::NotFound(server) => (ErrorKind::NotFound, server, "has no address for it".to_owned()),
            Failure::Rejected(server, code) => (ErrorKind::Other, server, format!("responded with: {code}")),
            Failure::Unreachable(server, cause) => {
                (ErrorKind::Other, server, format!("does not respond ({cause}); check /etc/resolv.conf"))
            }
        };
        Self::new(
            kind,
            format!("the name is not in /etc/hosts, and the DNS server {} {problem}", server.ip()),
        )
    }
}

type Outcome = std::result::Result<Vec<IpAddr>, Failure>;

/// Returns at least one address. The next configuration is only used if no server of the previous one responds.
pub(super) fn find<'a>(host: &'a str, configurations: &'a [ResolvConf]) -> Boxed<'a, Result<Vec<IpAddr>>> {
    boxed(async move {
        let mut last = None;
        for configuration in configurations {
            let mut failure = None;
            let mut skips_search = false;
            for candidate in configuration.candidates(host) {
                let is_searched = candidate != host.trim_end_matches('.');
                let Some(name) = parse(&candidate).filter(|_| !(is_searched && skips_search)) else {
                    continue;
                };
                match query_servers(&name, configuration).await {
                    Some(Ok(found)) => return Ok(found),
                    Some(Err(unreachable @ Failure::Unreachable(..))) => {
                        // As glibc does, give up on the other search domains but still try the name itself.
                        skips_search |= is_searched;
                        failure = Some(unreachable);
                    }
                    // A server's error is more useful to report than a miss in another search domain.
                    Some(Err(other)) if !matches!(failure, Some(Failure::Rejected(..))) => {
                        failure = Some(other);
                    }
                    _ => {}
                }
            }
            last = failure;
            if !matches!(last, Some(Failure::Unreachable(..))) {
                break;
            }
        }
        Err(last
            .map_or_else(|| Error::new(ErrorKind::InvalidInput, "it is not a valid host name"), Error::from))
    })
}

/// Builds a name from raw labels, because hickory's parsers reject some that glibc accepts, such as `web_1`.
fn parse(name: &str) -> Option<Name> {
    let is_printable = name.bytes().all(|byte| byte.is_ascii_graphic() && !b":%[]/".contains(&byte));
    is_printable.then(|| Name::from_labels(name.split('.').map(str::as_bytes)).ok())?
}

/// Queries one server after the other until one of them has a definite answer.
async fn query_servers(name: &Name, configuration: &ResolvConf) -> Option<Outcome> {
    let mut last = None;
    for _ in 0..configuration.attempts {
        for server in &configuration.servers {
            match query(name, *server, configuration).await {
                definite @ (Ok(_) | Err(Failure::NotFound(_))) => return Some(definite),
                Err(Failure::Unreachable(..)) if matches!(last, Some(Failure::Rejected(..))) => {}
                Err(failure) => last = Some(failure),
            }
        }
    }
    last.map(Err)
}

/// Queries one server for A and AAAA records at the same time.
async fn query(name: &Name, server: SocketAddr, configuration: &ResolvConf) -> Outcome {
    let failure = |error: NetError| match error {
        // A server that does not recurse for us sends an empty response without an SOA record, so try the
        // next server.
        NetError::Dns(DnsError::NoRecordsFound(none))
            if none.response_code == ResponseCode::NoError && none.soa.is_none() =>
        {
            Failure::Rejected(server, "an empty answer".to_owned())
        }
        NetError::Dns(DnsError::NoRecordsFound(_)) => Failure::NotFound(server),
        NetError::Dns(DnsError::ResponseCode(code)) => Failure::Rejected(server, code.to_string()),
        NetError::NoConnections => Failure::Unreachable(server, "cannot connect".to_owned()),
        other => Failure::Unreachable(server, other.to_string()),
    };
    let lookup = async |kind, edns| resolver(server, configuration, edns)?.lookup(name.clone(), kind).await;
    let records = async |kind: RecordType| -> Outcome {
        if kind == RecordType::AAAA && configuration.ipv4_only {
            return Err(Failure::NotFound(server));
        }
        // Some servers send more than 512 bytes regardless, which hickory only receives with EDNS. Old
        // servers reject EDNS.
        let response = match lookup(kind, true).await {
            Err(NetError::Dns(DnsError::ResponseCode(ResponseCode::FormErr | ResponseCode::NotImp))) => {
                lookup(kind, false).await
            }
            response => response,
        };
        let found = addresses(name, response.map_err(failure)?.answers());
        if found.is_empty() { Err(Failure::NotFound(server)) } else { Ok(found) }
    };
    match futures_util::future::join(records(RecordType::A), records(RecordType::AAAA)).await {
        (Ok(v4), Ok(v6)) => Ok([v4, v6].concat()),
        (Ok(found), Err(_)) | (Err(_), Ok(found)) => Ok(found),
        (Err(Failure::NotFound(_)), Err(failure)) | (Err(failure), Err(_)) => Err(failure),
    }
}

/// The addresses of `name` or of its aliases. Some resolvers put the addresses of name servers into the answer section too.
fn addresses<'a>(mut name: &'a Name, answers: &'a [Record]) -> Vec<IpAddr> {
    let mut found = Vec::new();
    for record in answers {
        match &record.data {
            _ if record.name != *name => {}
            RData::CNAME(alias) => name = &alias.0,
            data => found.extend(data.ip_addr()),
        }
    }
    found
}

fn resolver(
    server: SocketAddr,
    configuration: &ResolvConf,
    edns: bool,
) -> std::result::Result<Resolver<Sockets>, NetError> {
    let ip = server.ip();
    let name_server =
        if configuration.tcp_only { NameServerConfig::tcp(ip) } else { NameServerConfig::udp_and_tcp(ip) };
    let servers = ResolverConfig::from_name_servers(vec![name_server]);
    let mut builder = Resolver::builder_with_config(servers, Sockets::new(server));
    let options = builder.options_mut();
    options.timeout = configuration.timeout;
    options.edns0 = edns;
    // This is the number of retries.
    options.attempts = 0;
    options.cache_size = 0;
    options.use_hosts_file = ResolveHosts::Never;
    // A port outside of the kernel's ephemeral range might be one that a service is about to bind.
    options.os_port_selection = true;
    builder.build()
}
