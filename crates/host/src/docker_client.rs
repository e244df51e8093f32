//! Creates clients of Docker's API. bollard's own TCP transport would resolve host names with `getaddrinfo`.

use bollard::errors::Error;
use bollard::{API_DEFAULT_VERSION, BollardRequest, Docker};
use futures_util::TryFutureExt as _;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

use super::names;

/// Creates a client for `unix://PATH`, `tcp://HOST:PORT` or `http://HOST:PORT`.
pub fn new(host: &str, timeout_seconds: u64) -> Result<Docker, Error> {
    if let Some(path) = host.strip_prefix("unix://") {
        return Docker::connect_with_unix(path, timeout_seconds, API_DEFAULT_VERSION);
    }
    let Some(address) = host.strip_prefix("tcp://").or_else(|| host.strip_prefix("http://")) else {
        return Err(Error::UnsupportedURISchemeError { uri: host.to_owned() });
    };
    let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(names::connector());
    let transport = move |request: BollardRequest| client.request(request).map_err(Error::from);
    let url = format!("http://{address}");
    Docker::connect_with_custom_transport(transport, Some(url), timeout_seconds, API_DEFAULT_VERSION)
}
