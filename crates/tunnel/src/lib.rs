//! Reaches agents and containers from the workstation through SSH.
//!
//! The workstation starts a *relay* on a machine, and speaks HTTP/2 with it over the command's standard input and output.
//! That connection is a *link*. HTTP/2 gives each request its own flow control, so a stalled transfer delays no other.
//! A link needs one SSH session and no TCP forwarding, and the relay ends with it.
//!
//! | module | contents |
//! |---|---|
//! | [`relay`] | the side of the machine |
//! | `link` | the side of the workstation, and the replacement of a lost link |
//! | [`agent`] | the choice of a machine, and a [`corediscover_client::Client`] for its agent |
//! | [`ui`] | the local web server of `corediscover ui` |
//! | [`forward`] | the local port of `app forward` |
//! | `local_port` | a loopback port that refuses the other users of the workstation |
//!
//! # Design decisions
//!
//! - Root's token stays on the machine. The workstation sends a placeholder, which the relay replaces.
//! - Commands reach the link through an abstract Unix socket that accepts only their own process. It leaves no file behind.
//! - A TCP connection is one request whose bodies stream in both directions. The end of a body is a half-close, and an
//!   error is a reset.
//! - The relay's commands and requests are exchanged between releases. An incompatible change needs a new command.

pub mod agent;
pub mod forward;
mod link;
mod local_port;
mod message;
pub mod relay;
mod socket;
pub mod ui;

pub use self::link::Link;
pub use self::local_port::{LocalPort, Users};
