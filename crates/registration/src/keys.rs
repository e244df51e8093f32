//! Maps services to entries in a key/value store, with the same paths and values as gliderlabs/registrator.
//! The exception is a `SkyDNS` name with upper-case letters or dots, which does not resolve at that path.
//!
//! The ID is stored unchanged, and is part of the target of an SRV record. A separate query for that target
//! therefore succeeds only if the ID has no upper-case letters and no dots.

use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use crate::checks::bracketed;
use crate::registered::RegisteredService;
use crate::service::{META_OWNER, OWNER_UNKNOWN, Service};

/// The largest TTL of a DNS record, in seconds (RFC 2181, section 8).
const DNS_TTL_MAX: u64 = (1 << 31) - 1;

/// The key prefix and the value format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The prefix of every key, with a trailing slash.
    root: String,
    /// The prefix that release 0.2 used. It differs from `root` if a domain has upper-case letters.
    legacy_root: String,
    form: Form,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// `10.0.0.1:80`
    Address,
    /// `{"host":"10.0.0.1","port":80}`, as `SkyDNS` and the etcd plugin of `CoreDNS` read it.
    SkyDns {
        /// The TTL of DNS answers, in seconds.
        ttl: Option<u64>,
    },
}

/// The fields of a `SkyDNS` record that we read. Records may have more.
#[derive(Deserialize)]
struct Record {
    host: String,
    port: u16,
    /// The service's name, if it spans several directories. The key alone does not show where such a name ends,
    /// or whether the record belongs to the registrator of a subdomain. DNS servers ignore this field.
    service: Option<String>,
}

/// The labels of a DNS name as directories: `a.b` becomes `b/a`.
fn directories(name: &str) -> String {
    name.rsplit('.').filter(|label| !label.is_empty()).collect::<Vec<_>>().join("/")
}

/// The path at which DNS servers look for a name. They convert each query to lower case.
fn dns_path(name: &str) -> String {
    directories(name).to_ascii_lowercase()
}

impl Layout {
    /// The layout that stores `address:port` at `PREFIX/NAME/ID`.
    pub fn addresses(prefix: &str) -> Self {
        let root = format!("{}/", prefix.trim_end_matches('/'));
        Self { legacy_root: root.clone(), root, form: Form::Address }
    }

    /// The `SkyDNS` layout: for the domain `skydns.local`, the records of the service `a.B` are stored at
    /// `/skydns/local/skydns/b/a/ID`. Returns `None` if `domain` is empty.
    pub fn skydns(domain: &str) -> Option<Self> {
        let path = directories(domain);
        let legacy_root = format!("/skydns/{path}/");
        let root = legacy_root.to_ascii_lowercase();
        (!path.is_empty()).then_some(Self { root, legacy_root, form: Form::SkyDns { ttl: None } })
    }

    /// Sets the time after which the entries expire. `SkyDNS` records state it as their TTL, because
    /// `CoreDNS` before 1.12.4 would otherwise use the ID of the etcd lease as the TTL.
    #[must_use]
    pub fn with_ttl(mut self, lifetime: Option<Duration>) -> Self {
        if let Form::SkyDns { ttl } = &mut self.form {
            *ttl = lifetime.map(|lifetime| lifetime.as_secs().clamp(1, DNS_TTL_MAX));
        }
        self
    }

    /// Returns the prefix of every key, with a trailing slash.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Returns the prefix that release 0.2 used, if it differs from [`Layout::root`].
    pub fn legacy_root(&self) -> Option<&str> {
        (self.legacy_root != self.root).then_some(self.legacy_root.as_str())
    }

    /// Returns the key at which release 0.2 and gliderlabs/registrator store a service.
    pub fn legacy_key(&self, service: &Service) -> String {
        format!("{}{}/{}", self.legacy_root, service.name, service.id)
    }

    /// The key and the value of a service.
    pub fn pair(&self, service: &Service) -> (String, String) {
        let Service { id, name, address, port, .. } = service;
        let Form::SkyDns { ttl } = self.form else {
            return (format!("{}{name}/{id}", self.root), format!("{}:{port}", bracketed(address)));
        };
        let path = dns_path(name);
        let mut record = json!({ "host": address, "port": port });
        if path.contains('/') {
            record["service"] = json!(name);
        }
        if let Some(ttl) = ttl {
            record["ttl"] = json!(ttl);
        }
        (format!("{}{path}/{id}", self.root), record.to_string())
    }

    /// Parses an entry of this or an earlier release into a service ID and a service. Returns `None` if the
    /// entry does not describe a service.
    pub fn read(&self, key: &str, value: &str) -> Option<(String, RegisteredService)> {
        let path = key.strip_prefix(&self.root).or_else(|| key.strip_prefix(&self.legacy_root))?;
        let (address, port, stated_name) = match self.form {
            Form::Address => {
                let (address, port) = value.rsplit_once(':')?;
                (address.trim_matches(['[', ']']).to_owned(), port.parse().ok()?, None)
            }
            Form::SkyDns { .. } => {
                let Record { host, port, service } = serde_json::from_str(value).ok()?;
                (host, port, service)
            }
        };
        let (name, id) = match stated_name.as_deref() {
            Some(name) => (name, path.strip_prefix(&dns_path(name))?.strip_prefix('/')?),
            None => path.split_once('/')?,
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
    use std::time::Duration;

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
    fn skydns_names_become_lower_case_directories_and_the_id_is_kept() {
        let layout = Layout::skydns("SkyDNS.local").unwrap();
        for (name, id, path) in [
            ("MyApp", "VM.example:Web:80", "myapp/VM.example:Web:80"),
            ("a.B", "vm:web:80", "b/a/vm:web:80"),
            ("a..b.", "with/slash", "b/a/with/slash"),
            ("a", "with/slash", "a/with/slash"),
        ] {
            let service = Service { name: name.to_owned(), id: id.to_owned(), ..service("10.0.0.1") };
            let (key, value) = layout.pair(&service);
            assert_eq!(key, format!("/skydns/local/skydns/{path}"));
            assert_eq!(layout.read(&key, &value).unwrap().0, id);
            let legacy = layout.legacy_key(&service);
            assert_eq!(legacy, format!("/skydns/local/SkyDNS/{name}/{id}"));
            assert_eq!(layout.read(&legacy, r#"{"host":"10.0.0.1","port":8000}"#).unwrap().0, id);
        }
    }

    #[test]
    fn only_skydns_records_state_the_ttl() {
        let value = |layout: Layout, seconds| {
            layout.with_ttl(Some(Duration::from_secs(seconds))).pair(&service("10.0.0.1")).1
        };
        let dns = || Layout::skydns("a").unwrap();
        assert_eq!(value(dns(), 12), r#"{"host":"10.0.0.1","port":8000,"ttl":12}"#);
        assert_eq!(value(dns(), 1 << 32), r#"{"host":"10.0.0.1","port":8000,"ttl":2147483647}"#);
        assert_eq!(value(Layout::addresses("/s"), 12), "10.0.0.1:8000");
    }

    #[test]
    fn domain_and_subdomain_do_not_claim_the_services_of_each_other() {
        let (domain, subdomain) = (Layout::skydns("local").unwrap(), Layout::skydns("b.local").unwrap());
        let named = |name: &str| Service { name: name.to_owned(), ..service("10.0.0.1") };
        let (key, value) = domain.pair(&named("a.b"));
        assert!(subdomain.read(&key, &value).is_none());
        let (key, value) = subdomain.pair(&named("c"));
        assert_ne!(domain.read(&key, &value).unwrap().0, named("c").id);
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
