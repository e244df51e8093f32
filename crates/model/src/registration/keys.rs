//! Maps services to entries in a key/value store, with the same paths and values as gliderlabs/registrator.

use serde::Deserialize;
use serde_json::json;

use super::checks::bracketed;
use super::diff::RegisteredService;
use super::service::{META_OWNER, OWNER_UNKNOWN, Service};

/// The key prefix and the value format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The prefix of every key, with a trailing slash.
    root: String,
    form: Form,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// `10.0.0.1:80`
    Address,
    /// `{"host":"10.0.0.1","port":80}`, as `SkyDNS` and the etcd plugin of `CoreDNS` read it.
    SkyDns,
}

/// The fields of a `SkyDNS` record that we write. Records from other programs may have more.
#[derive(Deserialize)]
struct Record {
    host: String,
    port: u16,
}

impl Layout {
    /// The layout that stores `address:port` at `PREFIX/NAME/ID`.
    pub fn addresses(prefix: &str) -> Self {
        Self { root: format!("{}/", prefix.trim_end_matches('/')), form: Form::Address }
    }

    /// The `SkyDNS` layout: for the domain `skydns.local`, records are stored at
    /// `/skydns/local/skydns/NAME/ID`. Returns `None` if `domain` is empty.
    pub fn skydns(domain: &str) -> Option<Self> {
        let labels: Vec<&str> = domain.split('.').rev().filter(|label| !label.is_empty()).collect();
        let root = format!("/skydns/{}/", labels.join("/"));
        (!labels.is_empty()).then_some(Self { root, form: Form::SkyDns })
    }

    /// Returns the prefix of every key, with a trailing slash.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// The key and the value of a service.
    pub fn pair(&self, service: &Service) -> (String, String) {
        let Service { id, name, address, port, .. } = service;
        let value = match self.form {
            Form::Address => format!("{}:{port}", bracketed(address)),
            Form::SkyDns => json!({ "host": address, "port": port }).to_string(),
        };
        (format!("{}{name}/{id}", self.root), value)
    }

    /// Parses an entry into a service ID and a service. Returns `None` if the entry does not describe a
    /// service.
    pub fn read(&self, key: &str, value: &str) -> Option<(String, RegisteredService)> {
        let (name, id) = key.strip_prefix(&self.root)?.split_once('/')?;
        let (address, port) = match self.form {
            Form::Address => {
                let (address, port) = value.rsplit_once(':')?;
                (address.trim_matches(['[', ']']).to_owned(), port.parse().ok()?)
            }
            Form::SkyDns => {
                let Record { host, port } = serde_json::from_str(value).ok()?;
                (host, port)
            }
        };
        let service = RegisteredService {
            name: name.to_owned(),
            tags: Vec::new(),
            address,
            port,
            meta: [(META_OWNER.to_owned(), OWNER_UNKNOWN.to_owned())].into(),
        };
        Some((id.to_owned(), service))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{Layout, Service};

    fn service(address: &str) -> Service {
        Service {
            id: "core-01:nginx:80".to_owned(),
            name: "nginx".to_owned(),
            tags: vec!["a".to_owned()],
            port: 8000,
            address: address.to_owned(),
            meta: BTreeMap::new(),
            check: None,
            has_health: false,
        }
    }

    #[track_caller]
    fn check(layout: &Layout, address: &str, key: &str, value: &str) {
        let (written, content) = layout.pair(&service(address));
        assert_eq!((written.as_str(), content.as_str()), (key, value));
        let (id, read) = layout.read(key, value).unwrap();
        assert_eq!((id.as_str(), read.name.as_str()), ("core-01:nginx:80", "nginx"));
        assert_eq!((read.address.as_str(), read.port), (address, 8000));
    }

    #[test]
    fn keys_and_values_match_gliderlabs_registrator() {
        let plain = Layout::addresses("/services/");
        check(&plain, "10.0.0.1", "/services/nginx/core-01:nginx:80", "10.0.0.1:8000");
        check(&plain, "fd00::1", "/services/nginx/core-01:nginx:80", "[fd00::1]:8000");
        check(&Layout::addresses("a/b"), "10.0.0.1", "a/b/nginx/core-01:nginx:80", "10.0.0.1:8000");
        check(&Layout::addresses(""), "10.0.0.1", "/nginx/core-01:nginx:80", "10.0.0.1:8000");
        let key = "/skydns/local/skydns/nginx/core-01:nginx:80";
        let dns = Layout::skydns("skydns.local").unwrap();
        check(&dns, "10.0.0.1", key, r#"{"host":"10.0.0.1","port":8000}"#);
        assert_eq!(Layout::skydns("skydns.local.").unwrap(), dns);
        assert_eq!(Layout::skydns("."), None);
    }

    #[test]
    fn ignores_entries_that_are_not_services() {
        let (plain, dns) = (Layout::addresses("/s"), Layout::skydns("a").unwrap());
        for (key, value) in [("/s/leader", "10.0.0.1:80"), ("/s/a/b", "text"), ("/t/a/b", "10.0.0.1:80")] {
            assert!(plain.read(key, value).is_none(), "{key} = {value}");
        }
        assert!(dns.read("/skydns/a/x/y", r#"{"text":"hello"}"#).is_none());
        assert!(dns.read("/skydns/a/x/y", r#"{"host":"1.1.1.1","port":53,"ttl":60}"#).is_some());
    }
}
