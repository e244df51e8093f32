//! The two ends of a tunnel to an agent: the client that enters it, and the forwarding of its requests.

use std::path::Path;

use bytes::Bytes;
use corediscover_base::secret::Secret;
use corediscover_host::runtime::{Boxed, boxed};
use reqwest::Method;
use reqwest::header::HeaderMap;

use super::{Address, Client, ClientError, HTTP_PORT_DEFAULT, Parts};

/// A response with any status, whose body may never end.
#[derive(Debug)]
#[non_exhaustive]
pub struct Relayed {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Parts,
}

impl Client {
    /// Creates a client for a Unix socket that leads to the agent on `machine`. Errors name that machine.
    ///
    /// # Errors
    /// Same as [`Client::new`].
    pub fn through_socket(socket: &Path, machine: &str, token: Secret) -> Result<Self, ClientError> {
        let address = Address::Http { host: machine.to_owned(), port: HTTP_PORT_DEFAULT };
        Ok(Self { address, ..Self::new(Address::Unix(socket.to_owned()), token)? })
    }

    /// Sends another program's request with this client's credentials, and without a timeout. `target` is the encoded path
    /// and query.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`].
    pub fn relay<'a>(
        &'a self,
        method: Method,
        target: &'a str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Boxed<'a, Result<Relayed, ClientError>> {
        boxed(async move {
            // With the slash, no target can change the host.
            let url = format!("{}/{}", self.base, target.strip_prefix('/').unwrap_or(target));
            let request = |http: &reqwest::Client| {
                http.request(method.clone(), &url).headers(headers.clone()).body(body.clone())
            };
            let mut response = self.send(request, target, &[]).await?;
            let (status, headers) = (response.status().as_u16(), std::mem::take(response.headers_mut()));
            Ok(Relayed { status, headers, body: Parts { response, address: self.address.clone() } })
        })
    }
}
