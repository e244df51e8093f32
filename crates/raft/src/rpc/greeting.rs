//! The first frame that each side sends inside TLS: its identity, and proof that it has the cluster's key.
//!
//! The client sends its frame first. The server sends its own identity only after it has verified the client's proof.

use bytes::Bytes;
use corediscover_agent_core::codec::{decode, encode};
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::{KEYS_MAX, KeyRing};
use corediscover_host::net::BINDING_BYTES;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};

use super::encryption::{RequiredCredential, Side, TrustBasis};
use super::frame::{FrameReader, receive_first, send_first};
use super::{Hello, RpcError};

/// The domain separation label for proofs made with the cluster key.
const USAGE: &str = "rpc";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Greeting {
    /// An encoded [`Hello`]. The proofs cover these bytes.
    hello: Bytes,
    /// A client sends one proof for each of its keys; a server sends one for the key that both have.
    #[serde(default)]
    proofs: Vec<Bytes>,
}

/// An encrypted connection, seen from one of its ends.
pub(super) struct Session<'a> {
    /// Our keys.
    pub(super) ring: Option<&'a KeyRing>,
    /// The TLS channel binding, which only the two ends of this connection know.
    pub(super) binding: [u8; BINDING_BYTES],
    /// Whether the peer is accepted without a key.
    pub(super) is_trusted: bool,
}

impl Session<'_> {
    /// The bytes that `side` signs. They include the side, because otherwise a server could return the client's own
    /// proof to it.
    fn message(&self, side: Side, hello: &[u8]) -> Vec<u8> {
        [&[side as u8][..], &self.binding, hello].concat()
    }

    /// The first of our keys for which the greeting has a valid proof.
    fn key_of(&self, side: Side, greeting: &Greeting) -> Option<&ClusterKey> {
        let message = self.message(side, &greeting.hello);
        let proofs = greeting.proofs.iter().take(KEYS_MAX);
        let is_proved = |key: &&ClusterKey| proofs.clone().any(|proof| key.accepts(USAGE, &message, proof));
        self.ring?.keys().find(is_proved)
    }

    fn greeting<'k>(
        &self,
        side: Side,
        ours: &Hello,
        keys: impl Iterator<Item = &'k ClusterKey>,
    ) -> Result<Greeting, RpcError> {
        let hello = encode(ours)?;
        let message = self.message(side, &hello);
        let proofs = keys.map(|key| Bytes::copy_from_slice(&key.prove(USAGE, &message)));
        Ok(Greeting { proofs: proofs.collect(), hello })
    }

    /// Greets the server that we have connected to. Nothing else may be sent before this succeeds.
    pub(super) async fn greet_server<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        writer: &mut W,
        ours: &Hello,
    ) -> Result<(Hello, TrustBasis), RpcError> {
        let keys = self.ring.into_iter().flat_map(KeyRing::keys);
        send_first(writer, &self.greeting(Side::Client, ours, keys)?).await?;
        let response: Greeting = receive_first(reader).await?;
        let theirs: Hello = decode(&response.hello)?;
        match self.key_of(Side::Server, &response) {
            Some(key) => Ok((theirs, TrustBasis::Key(key.id()))),
            None if self.is_trusted && RequiredCredential::of_version(theirs.version).is_none() => {
                Ok((theirs, TrustBasis::Certificate))
            }
            None => Err(RpcError::unproven(RequiredCredential::Key, theirs)),
        }
    }

    /// Greets a client that has connected. Nothing else may be read before this succeeds. An unauthenticated
    /// client gets `refusal`.
    pub(super) async fn greet_client<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        writer: &mut W,
        ours: &Hello,
        refusal: &Hello,
    ) -> Result<(Hello, TrustBasis), RpcError> {
        let greeting: Greeting = receive_first(reader).await?;
        let theirs: Hello = decode(&greeting.hello)?;
        let key = self.key_of(Side::Client, &greeting);
        if key.is_none() && !self.is_trusted {
            send_first(writer, &self.greeting(Side::Server, refusal, std::iter::empty())?).await?;
            return Err(RpcError::unproven(RequiredCredential::Key, theirs));
        }
        send_first(writer, &self.greeting(Side::Server, ours, key.into_iter())?).await?;
        Ok((theirs, key.map_or(TrustBasis::Certificate, |key| TrustBasis::Key(key.id()))))
    }
}
