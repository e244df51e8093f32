//! Makes HTTP and gRPC libraries use our resolver. URLs keep their host names, so TLS verifies the right name.

use std::net::SocketAddr;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::{HttpConnector, dns};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// Adapts [`super::resolve`] to the libraries' resolver traits. It returns port 0, which the libraries
/// replace with the URL's port.
#[derive(Debug, Clone, Copy)]
pub struct Resolver;

/// Starts to build a reqwest client.
pub fn http_client() -> reqwest::ClientBuilder {
    #[allow(clippy::disallowed_methods, reason = "the resolver is replaced here")]
    reqwest::Client::builder().dns_resolver(Resolver)
}

/// Returns a TCP connector for hyper and tonic. It accepts `https` URLs too, for which tonic adds TLS.
pub fn connector() -> HttpConnector<Resolver> {
    let mut connector = HttpConnector::new_with_resolver(Resolver);
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move { Ok(Box::new(super::resolve(name.as_str(), 0).await?.into_iter()) as Addrs) })
    }
}

impl tower::Service<dns::Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = std::io::Error;
    type Future = BoxFuture<'static, std::io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: dns::Name) -> Self::Future {
        Box::pin(async move { Ok(super::resolve(name.as_str(), 0).await?.into_iter()) })
    }
}
