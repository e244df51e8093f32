//! The exchange in which a client obtains its certificate (`auto_encrypt`).
//!
//! The client has no certificate yet, so it cannot use an ordinary connection. It sends `MARKER` before the TLS
//! handshake, proves the cluster key as usual, and gets one response to one request. No other method is reachable.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::secret::Secret;
use corediscover_catalog::state::tables::cluster_ca::{SignedCertificate, SigningRequest};
use corediscover_host::net::Stream;
use corediscover_host::tls::is_about_certificates;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::encryption::{RequiredCredential, TrustBasis};
use super::frame::{broken, in_time, reader, receive_first, send_first};
use super::greeting::Session;
use super::handshake::dial;
use super::{Identity, RpcError};

/// The first byte of the connection. TLS begins with 22, and plaintext with 0.
pub(super) const MARKER: u8 = b'E';
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Timeout of the whole exchange, during which the server may wait for a leader.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrollment {
    pub token: Secret,
    pub request: SigningRequest,
}

/// Authorizes and signs the requests of clients.
pub trait Issuer: Send + Sync {
    /// `has_key` is whether the client has proved that it has the cluster key.
    fn issue(
        &self,
        enrollment: Enrollment,
        has_key: bool,
    ) -> BoxFuture<'_, Result<SignedCertificate, String>>;
}

/// Requests a certificate from the server at `address`.
pub async fn enroll(
    address: SocketAddr,
    identity: &Identity,
    enrollment: &Enrollment,
) -> Result<SignedCertificate, RpcError> {
    let exchange = async {
        let terms = identity.encryption().terms();
        let mut stream = dial(address, identity).await?;
        if let Stream::Host(socket) = &mut stream {
            socket.write_u8(MARKER).await.map_err(broken)?;
        }
        let (config, name) = terms.connecting(address.ip())?;
        let (stream, binding) = stream.encrypt(config, name).await.map_err(|error| {
            if is_about_certificates(&error) {
                return broken(error);
            }
            RpcError::Refused(
                "the server does not issue certificates; set auto_encrypt.allow_tls there".to_owned(),
            )
        })?;
        let (read_half, mut writer) = stream.into_split();
        let mut reader = reader(read_half);
        let session = Session { ring: terms.ring(), binding, is_trusted: terms.trusts_server() };
        session.greet_server(&mut reader, &mut writer, &identity.hello()).await?;
        send_first(&mut writer, enrollment).await?;
        receive_first::<_, Result<_, String>>(&mut reader).await?.map_err(RpcError::Refused)
    };
    tokio::time::timeout(TIMEOUT, exchange).await.map_err(|_| RpcError::Timeout(TIMEOUT))?
}

/// Serves a connection whose first byte is [`MARKER`].
pub(super) async fn serve(
    mut stream: Stream,
    identity: &Identity,
    issuer: &dyn Issuer,
) -> Result<(), RpcError> {
    let receive = async {
        let terms = identity.encryption().terms();
        if let Stream::Host(socket) = &mut stream {
            socket.read_u8().await.map_err(broken)?;
        }
        let (stream, binding) = stream.accept_encrypted(terms.enrolling()?).await.map_err(broken)?;
        let (read_half, mut writer) = stream.into_split();
        let mut reader = reader(read_half);
        let session = Session { ring: terms.ring(), binding, is_trusted: terms.ring().is_none() };
        let refusal = identity.refusal(RequiredCredential::Key, None);
        let (_, basis) = session.greet_client(&mut reader, &mut writer, &identity.hello(), &refusal).await?;
        reader.decoder_mut().set_max_frame_length(REQUEST_BYTES_MAX);
        Ok((receive_first(&mut reader).await?, basis, writer))
    };
    let (enrollment, basis, mut writer) = in_time(receive).await?;
    let response = issuer.issue(enrollment, matches!(basis, TrustBasis::Key(_))).await;
    in_time(send_first(&mut writer, &response)).await
}
