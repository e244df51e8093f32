//! The first frame of each side inside an encrypted connection: who it is, and the proof that it has the cluster's key.
//!
//! The client sends its frame first. The server sends its own identity only after it has verified the client's proof.

use bytes::Bytes;
use corediscover_host::net::BINDING_BYTES;
use corediscover_model::key_ring::{ClusterKey, KEYS_MAX, KeyRing};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};

use super::encryption::{Ground, Needed, Side};
use super::frame::{FrameReader, receive_first, send_first};
use super::{Hello, RpcError, decode, encode};

/// What the cluster key is used for here.
const USAGE: &str = "rpc";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Greeting {
    /// An encoded [`Hello`]: the proofs are about these bytes.
    hello: Bytes,
    /// Of a client, one for each of its keys; of a server, one for the key that both have.
    #[serde(default)]
    proofs: Vec<Bytes>,
}

/// An encrypted connection, seen from one of its ends.
pub(super) struct Session<'a> {
    /// Our keys.
    pub(super) ring: Option<&'a KeyRing>,
    /// What only the two ends of this connection know.
    pub(super) binding: [u8; BINDING_BYTES],
    /// Whether the other side needs no key.
    pub(super) is_trusted: bool,
}

impl Session<'_> {
    /// The bytes that `side` signs. They include the side, because otherwise a server could return the client's own
    /// proof to it.
    fn message(&self, side: Side, hello: &[u8]) -> Vec<u8> {
        [&[side as u8][..], &self.binding, hello].concat()
    }

    /// The first of our keys that the greeting proves.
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
    ) -> Result<(Hello, Ground), RpcError> {
        let keys = self.ring.into_iter().flat_map(KeyRing::keys);
        send_first(writer, &self.greeting(Side::Client, ours, keys)?).await?;
        let answer: Greeting = receive_first(reader).await?;
        let theirs: Hello = decode(&answer.hello)?;
        match self.key_of(Side::Server, &answer) {
            Some(key) => Ok((theirs, Ground::Key(key.id()))),
            None if self.is_trusted && Needed::of_version(theirs.version).is_none() => {
                Ok((theirs, Ground::Certificate))
            }
            None => Err(RpcError::unproven(Needed::Key, theirs)),
        }
    }

    /// Greets who has connected to us. Nothing else may be read before this succeeds. A stranger gets `refusal`.
    pub(super) async fn greet_client<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        writer: &mut W,
        ours: &Hello,
        refusal: &Hello,
    ) -> Result<(Hello, Ground), RpcError> {
        let greeting: Greeting = receive_first(reader).await?;
        let theirs: Hello = decode(&greeting.hello)?;
        let key = self.key_of(Side::Client, &greeting);
        if key.is_none() && !self.is_trusted {
            send_first(writer, &self.greeting(Side::Server, refusal, std::iter::empty())?).await?;
            return Err(RpcError::unproven(Needed::Key, theirs));
        }
        send_first(writer, &self.greeting(Side::Server, ours, key.into_iter())?).await?;
        Ok((theirs, key.map_or(Ground::Certificate, |key| Ground::Key(key.id()))))
    }
}
