//! The handlers of the routes, in files that are named after their paths. `read` and `near` have the steps that
//! catalog reads share.
//!
//! A handler is a `fn(&Api, &Request)`, optionally `async`, that returns `ApiResponse` or
//! `Result<ApiResponse, HttpError>`.

pub(crate) mod acl;
pub(crate) mod acme;
pub(crate) mod agent;
pub(crate) mod alerts;
pub(crate) mod backups;
pub(crate) mod catalog;
pub(crate) mod config;
pub(crate) mod connect;
pub(crate) mod coordinate;
pub(crate) mod event;
pub(crate) mod health;
pub(crate) mod internal;
pub(crate) mod kv;
mod near;
pub(crate) mod network;
pub(crate) mod operator;
pub(crate) mod proxy_routes;
pub(crate) mod query;
pub(crate) mod read;
pub(crate) mod scheduler;
mod server_read;
pub(crate) mod session;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod txn;
pub(crate) mod volume_backups;
