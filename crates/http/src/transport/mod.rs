//! Receives requests from sockets, from other parts of the agent (`in_process`) and from other datacenters
//! (`forwarded`), and has them admitted and dispatched.

mod body;
mod connection;
mod exchange;
mod forwarded;
mod header_timeout;
mod https;
mod idle_timer;
pub(crate) mod in_process;
pub(crate) mod listeners;
mod request_log;
mod sending;
pub(crate) mod server;
