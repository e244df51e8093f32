//! Non-generic encoders and decoders for the messages that can contain rows of any table.
//!
//! [`encode`] and [`decode`] are generic, so each crate that calls them may compile its own copy of the code for all tables.
//! The implementations in this module are compiled once.

use bytes::Bytes;
use corediscover_catalog::state::{Command, Reply, ServerAnswer};

use crate::codec::{RemoteError, decode, encode};
use crate::handle::{Freshness, NoLeader, Order, OrderError, OrderReply, ProposeError, ServerRead};

/// A message whose encoder and decoder take long to compile.
pub trait LargeMessage: Sized {
    /// The same as [`encode`].
    fn encode(&self) -> Result<Bytes, RemoteError>;

    /// The same as [`decode`].
    fn decode(bytes: &[u8]) -> Result<Self, RemoteError>;
}

macro_rules! large_messages {
    ($($message:ty,)+) => {
        $(impl LargeMessage for $message {
            fn encode(&self) -> Result<Bytes, RemoteError> {
                encode(self)
            }

            fn decode(bytes: &[u8]) -> Result<Self, RemoteError> {
                decode(bytes)
            }
        })+
    };
}

large_messages! {
    Command,
    Vec<Command>,
    Result<(u64, Reply), ProposeError>,
    Order,
    Result<OrderReply, OrderError>,
    ServerRead,
    Result<(ServerAnswer, Freshness), NoLeader>,
}
