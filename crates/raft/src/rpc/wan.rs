//! Establishes a connection between the servers of two datacenters. It never falls back to plaintext.
//!
//! The listener first sends a line with its datacenter, because `verify_server_hostname` needs that name before the
//! TLS handshake. The line is not trusted: the authenticated greeting must repeat the name.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::names::Datacenter;
use corediscover_host::net::Stream;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::encryption::{RequiredCredential, TrustBasis};
use super::frame::{broken, reader};
use super::greeting::Session;
use super::handshake::Established;
use super::{Identity, RpcError};

/// The start of the listener's first line.
const BANNER: &str = "corediscover-wan ";
const BANNER_BYTES_MAX: usize = 128;
/// Timeout of each step. It allows for several retransmissions between continents.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

async fn step<T>(awaited: &str, step: impl Future<Output = Result<T, RpcError>>) -> Result<T, RpcError> {
    timeout(STEP_TIMEOUT, step)
        .await
        .map_err(|_| RpcError::Unreachable(format!("no {awaited} within {STEP_TIMEOUT:?}")))?
}

/// Reads the first line byte by byte, so that nothing of the TLS handshake is consumed.
pub(super) async fn read_banner(stream: &mut (dyn AsyncRead + Send + Unpin)) -> Option<Datacenter> {
    let mut line = String::new();
    while line.len() < BANNER_BYTES_MAX {
        match stream.read_u8().await.ok()? {
            b'\n' => return line.strip_prefix(BANNER)?.parse().ok(),
            byte => line.push(byte.into()),
        }
    }
    None
}

/// Replaces the datacenter in `server.DATACENTER.DOMAIN`.
fn server_name_in(
    own: ServerName<'static>,
    datacenter: &Datacenter,
) -> Result<ServerName<'static>, RpcError> {
    let ServerName::DnsName(name) = &own else { return Ok(own) };
    let domain = name.as_ref().splitn(3, '.').last().unwrap_or_default();
    ServerName::try_from(format!("server.{datacenter}.{domain}"))
        .map_err(|error| RpcError::Untrusted(error.to_string()))
}

fn wan_basis(basis: TrustBasis) -> TrustBasis {
    if basis == TrustBasis::Certificate { TrustBasis::WanCertificate } else { basis }
}

pub(super) async fn connect(address: SocketAddr, identity: &Identity) -> Result<Established, RpcError> {
    let dial =
        async { identity.connect(address).await.map_err(|error| RpcError::Unreachable(error.to_string())) };
    let mut stream = step("connection", dial).await?;
    let Ok(Some(datacenter)) = timeout(STEP_TIMEOUT, read_banner(stream.reader())).await else {
        return Err(RpcError::Refused(
            "the port accepted the connection, but sent no WAN greeting".to_owned(),
        ));
    };
    let terms = identity.encryption().terms();
    step("handshake", async {
        let (config, name) = terms.connecting(address.ip())?;
        let (stream, binding) =
            stream.encrypt(config, server_name_in(name, &datacenter)?).await.map_err(broken)?;
        let (read_half, mut writer) = stream.into_split();
        let mut reader = reader(read_half);
        let session = Session { ring: terms.ring(), binding, is_trusted: terms.federates_without_key() };
        let (peer, basis) = session.greet_server(&mut reader, &mut writer, &identity.hello()).await?;
        identity.check(&peer)?;
        if peer.name != datacenter.as_str() {
            return Err(RpcError::Refused(format!(
                "the server is not in the announced datacenter {datacenter}"
            )));
        }
        Ok(Established { peer, ground: wan_basis(basis), reader, writer })
    })
    .await
}

pub(super) async fn accept(mut stream: Stream, identity: &Identity) -> Result<Established, RpcError> {
    let terms = identity.encryption().terms();
    step("handshake", async {
        stream
            .writer()
            .write_all(format!("{BANNER}{}\n", identity.name()).as_bytes())
            .await
            .map_err(broken)?;
        let (stream, binding) = stream.accept_encrypted(terms.listening()?).await.map_err(broken)?;
        let (read_half, mut writer) = stream.into_split();
        let mut reader = reader(read_half);
        let session = Session { ring: terms.ring(), binding, is_trusted: terms.federates_without_key() };
        let refusal = identity.refusal(RequiredCredential::Key, None);
        let (peer, basis) =
            session.greet_client(&mut reader, &mut writer, &identity.hello(), &refusal).await?;
        identity.check(&peer)?;
        Ok(Established { peer, ground: wan_basis(basis), reader, writer })
    })
    .await
}
