//! Resolves host names for the whole program.
//!
//! `getaddrinfo` must never be called: a static glibc loads the NSS modules that `/etc/nsswitch.conf` names, and crashes
//! if they were built for another glibc. `clippy.toml` and `tests/it/architecture` forbid the calls that lead there.
//!
//! The sources are, in this order: address literals, `/etc/hosts`, `localhost`, DNS, and the machine's own host name.
//! Nothing is cached, so every lookup sees the current files and records.

mod clients;
mod dns;
mod local;
mod resolv_conf;
mod sockets;

use std::io::{Error, ErrorKind, Result};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use tokio::net::TcpStream;

pub use self::clients::{Resolver, connector, http_client};
use self::resolv_conf::ResolvConf;
use super::runtime;

/// The result of the part of a lookup that only reads files.
enum Lookup {
    Found(Vec<SocketAddr>),
    /// DNS has to be queried with these configurations, in this order.
    NeedsDns(Vec<ResolvConf>),
}

impl Lookup {
    fn start(host: &str) -> Self {
        local::find(host).map_or_else(|| Self::NeedsDns(ResolvConf::of_machine()), Self::Found)
    }
}

/// Returns the addresses of a host name or address literal in the order in which to try them. The list is never empty.
pub async fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>> {
    if let Some(address) = local::literal(host) {
        return Ok(arrange(vec![address], port));
    }
    let name = host.to_owned();
    let found = match runtime::spawn_blocking(move || Lookup::start(&name)).await? {
        Lookup::Found(found) => found,
        Lookup::NeedsDns(configurations) => query(host, &configurations).await?,
    };
    Ok(arrange(found, port))
}

/// Like [`resolve`], but blocks the calling thread.
pub fn resolve_blocking(host: &str, port: u16) -> Result<Vec<SocketAddr>> {
    let found = match local::literal(host).map_or_else(|| Lookup::start(host), |one| Lookup::Found(vec![one]))
    {
        Lookup::Found(found) => found,
        // The caller may be on a thread of another runtime, where Tokio refuses to start a second one.
        Lookup::NeedsDns(configurations) => std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(query(host, &configurations))
            })?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?,
    };
    Ok(arrange(found, port))
}

/// Like [`resolve`], for `host:port`.
pub async fn resolve_address(address: &str) -> Result<Vec<SocketAddr>> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| Error::new(ErrorKind::InvalidInput, "expected HOST:PORT"))?;
    resolve(host, port).await
}

/// Connects to the first address of `host:port` that accepts the connection.
pub async fn connect(address: &str) -> Result<TcpStream> {
    TcpStream::connect(&resolve_address(address).await?[..]).await
}

async fn query(host: &str, configurations: &[ResolvConf]) -> Result<Vec<SocketAddr>> {
    match dns::find(host, configurations).await {
        Ok(found) => Ok(found.into_iter().map(|ip| SocketAddr::new(ip, 0)).collect()),
        Err(error) => local::own_addresses(host).ok_or(error),
    }
}

/// Sets the port, removes duplicates and sorts: addresses with a route come first, and IPv4 comes before IPv6. UDP senders
/// use only the first address, and more servers listen on IPv4 alone than on IPv6 alone.
fn arrange(found: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for mut address in found {
        address.set_port(port);
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.iter().any(SocketAddr::is_ipv6) {
        addresses.sort_by_cached_key(|address| (!has_route(*address), address.is_ipv6()));
    }
    addresses
}

/// Connecting a UDP socket looks up the route and sends nothing.
fn has_route(address: SocketAddr) -> bool {
    let any: SocketAddr =
        if address.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    UdpSocket::bind(any).and_then(|socket| socket.connect(address)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::{arrange, resolve_address, resolve_blocking};

    #[test]
    fn ipv4_comes_first_and_duplicates_are_removed() {
        let found =
            ["[::1]:0", "127.0.0.2:0", "127.0.0.1:0", "127.0.0.2:0"].map(|text| text.parse().unwrap());
        let arranged: Vec<String> = arrange(found.to_vec(), 80).iter().map(ToString::to_string).collect();
        assert_eq!(arranged, ["127.0.0.2:80", "127.0.0.1:80", "[::1]:80"]);
    }

    #[tokio::test]
    async fn async_and_blocking_lookups_work_in_a_runtime_and_require_a_port() {
        let found = resolve_address("LocalHost.:80").await.unwrap();
        assert!(found[0].ip().is_loopback() && found[0].port() == 80, "{found:?}");
        assert_eq!(resolve_blocking("localhost", 80).unwrap(), found);
        assert_eq!(resolve_address("localhost").await.unwrap_err().to_string(), "expected HOST:PORT");
        assert_eq!(resolve_blocking("a..b", 80).unwrap_err().to_string(), "it is not a valid host name");
    }
}
