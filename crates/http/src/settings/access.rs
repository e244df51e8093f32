//! Request restrictions from `http_config`, which apply regardless of the caller's token.

use std::net::IpAddr;

use corediscover_base::address::networks::Network;
use hyper::Method;

use crate::message::error::HttpError;
use crate::message::request::decode;

/// The restrictions. The default allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// Blocked path prefixes (`block_endpoints`).
    pub blocked: Vec<String>,
    /// Networks that may send write requests (`allow_write_http_from`). If empty, all may.
    pub writers: Vec<Network>,
}

impl Access {
    /// Rejects a request that the restrictions forbid. Unix socket clients have no address; the socket's file
    /// permissions control their access.
    pub(crate) fn check(&self, method: &Method, path: &str, client: Option<IpAddr>) -> Result<(), HttpError> {
        // Route parameters are percent-decoded, so compare the decoded path.
        let decoded = decode(path, false).unwrap_or_default();
        if self.blocked.iter().any(|beginning| decoded.starts_with(beginning.as_str())) {
            return Err(HttpError::Forbidden("Endpoint is blocked by agent configuration"));
        }
        let reads = [Method::GET, Method::HEAD, Method::OPTIONS].contains(method);
        let may_write = |client| self.writers.iter().any(|network| network.contains(client));
        if !reads && !self.writers.is_empty() && client.is_some_and(|client| !may_write(client)) {
            return Err(HttpError::Forbidden("Access is restricted"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use hyper::Method;

    use super::Access;

    #[test]
    fn rejects_blocked_paths_and_writes_from_other_networks() {
        let access = Access {
            blocked: vec!["/v1/agent/force-leave".to_owned(), "/v1/kv/secret".to_owned()],
            writers: vec!["10.0.0.0/8".parse().unwrap()],
        };
        let check = |method: &Method, path: &str, client: &str| {
            access.check(method, path, client.parse().ok()).err().map(|error| error.to_string())
        };
        let blocked = Some("Endpoint is blocked by agent configuration".to_owned());
        for path in ["/v1/agent/force-leave/x", "/v1/kv/secrets", "/v1/kv/%73ecret"] {
            assert_eq!(check(&Method::GET, path, "10.1.1.1"), blocked, "{path}");
        }
        assert_eq!(check(&Method::GET, "/v1/kv/a", "192.168.0.1"), None);
        assert_eq!(check(&Method::PUT, "/v1/kv/a", "10.1.1.1"), None);
        assert_eq!(check(&Method::PUT, "/v1/kv/a", "192.168.0.1").as_deref(), Some("Access is restricted"));
        assert_eq!(check(&Method::PUT, "/v1/kv/a", "a unix socket"), None);
        assert_eq!(Access::default().check(&Method::PUT, "/v1/kv/a", None).ok(), Some(()));
    }
}
