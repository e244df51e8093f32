//! The requests, responses and errors that all other modules exchange.

pub(crate) mod cache_control;
pub(crate) mod error;
pub(crate) mod filter;
pub(crate) mod log_stream;
pub(crate) mod request;
pub(crate) mod response;
