//! Establishes a connection between agents: with TLS if both sides support it, otherwise in plaintext if that
//! is allowed.
//!
//! The first byte shows whether the client uses TLS. Agents that have neither a key nor a certificate
//! do not understand TLS: the client then connects again without it.
//!
//! TLS is always version 1.3, without session resumption or early data. A server without a certificate from a
//! CA presents a self-signed one, which authenticates nothing. The cluster key authenticates both sides:
//!
//! 1. The client sends its name and cluster id, with one HMAC for each key that it has. The HMAC covers the
//!    sender's role, keying material exported from the TLS session, and the message. The message therefore
//!    cannot be replayed on another connection or in the other direction, or relayed by a man in the middle.
//! 2. The server responds in the same way, with a key that both sides have. No request is sent or read
//!    before that.
//!
//! A connection is closed when its key is removed, and a plaintext connection when a key becomes required.

use std::net::{IpAddr, SocketAddr};

use corediscover_base::names::ClusterId;
use corediscover_base::protection::Rejection;
use corediscover_host::net::{ReadHalf, Stream, WriteHalf};
use corediscover_host::tls::{HANDSHAKE_RECORD, is_about_plain_answer};

use super::encryption::{RequiredCredential, SecurityPolicy, Side, TrustBasis};
use super::frame::{FrameReader, broken, in_time, reader, shake_hands};
use super::greeting::Session;
use super::{CONNECT_WAIT, Hello, Identity, RpcError};

/// A connection that has completed the handshake.
pub(super) struct Established {
    pub(super) peer: Hello,
    pub(super) ground: TrustBasis,
    pub(super) reader: FrameReader<ReadHalf>,
    pub(super) writer: WriteHalf,
}

/// Connects to the server at this address.
pub(super) async fn connect(address: SocketAddr, identity: &Identity) -> Result<Established, RpcError> {
    if identity.is_wan {
        return super::wan::connect(address, identity).await;
    }
    let encryption = identity.encryption();
    let terms = encryption.terms();
    if terms.awaits_certificate() {
        return Err(RpcError::Unreachable("this agent has no certificate from auto_encrypt yet".to_owned()));
    }
    let met = if terms.calls_encrypted() {
        let stream = dial(address, identity).await?;
        match in_time(encrypt(stream, address.ip(), identity, &terms)).await {
            Err(error) if terms.calls_plain() => {
                tracing::debug!(%address, %error, "cannot encrypt the connection to a server, falling back to plaintext");
                call_plain(address, identity).await
            }
            met => met,
        }
    } else {
        call_plain(address, identity).await
    };
    let met = met.and_then(|met| identity.check(&met.peer).map(|()| met));
    encryption.rejections().record(address, met.as_ref().err().and_then(|error| rejection(address, error)));
    encryption.note(address.ip(), met.as_ref().err());
    met
}

pub(super) async fn dial(address: SocketAddr, identity: &Identity) -> Result<Stream, RpcError> {
    tokio::time::timeout(CONNECT_WAIT, identity.connect(address))
        .await
        .map_err(|_| RpcError::Unreachable(format!("{address}: no connection within {CONNECT_WAIT:?}")))?
        .map_err(|error| RpcError::Unreachable(format!("{address}: {error}")))
}

async fn call_plain(address: SocketAddr, identity: &Identity) -> Result<Established, RpcError> {
    greet_plain(dial(address, identity).await?, Side::Client, &identity.hello()).await
}

async fn greet_plain(stream: Stream, side: Side, ours: &Hello) -> Result<Established, RpcError> {
    let (read_half, mut writer) = stream.into_split();
    let mut reader = reader(read_half);
    let peer = shake_hands(&mut reader, &mut writer, ours).await?;
    Ok(Established { peer, ground: TrustBasis::Plain(side), reader, writer })
}

async fn encrypt(
    stream: Stream,
    to: IpAddr,
    identity: &Identity,
    terms: &SecurityPolicy<'_>,
) -> Result<Established, RpcError> {
    let (config, name) = terms.connecting(to)?;
    let encrypted = stream.encrypt(config, name).await;
    let (stream, binding) = encrypted.map_err(|error| {
        // A plaintext response comes from an agent that has neither a key nor a certificate.
        if is_about_plain_answer(&error) { RpcError::lacking(terms.wanted()) } else { broken(error) }
    })?;
    let (read_half, mut writer) = stream.into_split();
    let mut reader = reader(read_half);
    let session = Session { ring: terms.ring(), binding, is_trusted: terms.trusts_server() };
    let (peer, ground) = session.greet_server(&mut reader, &mut writer, &identity.hello()).await?;
    Ok(Established { peer, ground, reader, writer })
}

/// Accepts a connection. `formed` returns the id of our cluster if it has formed. A rejected machine receives
/// that id, so that it does not bootstrap a second cluster.
pub(super) async fn accept(
    mut stream: Stream,
    identity: &Identity,
    formed: impl Fn() -> Option<ClusterId>,
) -> Result<Established, RpcError> {
    if identity.is_wan {
        return super::wan::accept(stream, identity).await;
    }
    let terms = identity.encryption().terms();
    let met = if terms.accepts_encrypted() {
        let first = in_time(async { stream.first_byte().await.map_err(broken) }).await?;
        match terms.needed() {
            _ if first == HANDSHAKE_RECORD => in_time(decrypt(stream, identity, &terms, formed)).await?,
            Some(needed) => {
                let stranger =
                    greet_plain(stream, Side::Server, &identity.refusal(needed, formed())).await?.peer;
                return Err(RpcError::unproven(needed, stranger));
            }
            None => greet_plain(stream, Side::Server, &identity.hello()).await?,
        }
    } else {
        greet_plain(stream, Side::Server, &identity.hello()).await?
    };
    identity.check(&met.peer)?;
    Ok(met)
}

async fn decrypt(
    stream: Stream,
    identity: &Identity,
    terms: &SecurityPolicy<'_>,
    formed: impl Fn() -> Option<ClusterId>,
) -> Result<Established, RpcError> {
    let (stream, binding) = stream.accept_encrypted(terms.listening()?).await.map_err(broken)?;
    let (read_half, mut writer) = stream.into_split();
    let mut reader = reader(read_half);
    let session = Session { ring: terms.ring(), binding, is_trusted: terms.trusts_client() };
    let refusal = identity.refusal(RequiredCredential::Key, formed());
    let (peer, ground) = session.greet_client(&mut reader, &mut writer, &identity.hello(), &refusal).await?;
    Ok(Established { peer, ground, reader, writer })
}

/// Describes a failed handshake, if a certificate or the cluster key was the cause.
fn rejection(server: SocketAddr, error: &RpcError) -> Option<Rejection> {
    error.is_about_trust().then(|| Rejection {
        server: server.to_string(),
        is_about_key: matches!(error, RpcError::Unproven { needed: RequiredCredential::Key, .. }),
        error: error.to_string(),
    })
}
