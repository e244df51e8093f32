//! Configuration of the cluster CA: `connect`, `auto_encrypt` and `default_intention_policy`.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::names::is_uuid;
use corediscover_catalog::acl::DefaultPolicy;

const LEAF_TTL_RANGE: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_hours(8760);

/// The keys from one configuration source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectFragment {
    enabled: Option<bool>,
    leaf_ttl: Option<Duration>,
    cluster_id: Option<String>,
    intention_policy: Option<DefaultPolicy>,
    allow_tls: Option<bool>,
    pub(super) tls: Option<bool>,
    dns_san: Vec<String>,
    ip_san: Vec<IpAddr>,
    without_effect: Vec<String>,
}

/// The validated settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connect {
    /// Whether this agent creates the CA when it leads a cluster without one.
    pub enabled: bool,
    /// Whether `connect.enabled` is not set, so that a cluster gets a CA only when it is formed.
    pub is_default: bool,
    pub leaf_ttl: Option<Duration>,
    /// The UUID in the trust domain of a new CA.
    pub cluster_id: Option<String>,
    /// `default_intention_policy`.
    pub intention_policy: Option<DefaultPolicy>,
    /// Whether this server gives certificates to clients, and accepts them (`auto_encrypt.allow_tls`).
    pub issues_certificates: bool,
    /// Whether this client obtains its certificate from a server (`auto_encrypt.tls`).
    pub requests_certificate: bool,
    /// Additional names and addresses in that certificate.
    pub dns_san: Vec<String>,
    pub ip_san: Vec<IpAddr>,
}

impl ConnectFragment {
    /// Reads a supported key; returns `false` if it belongs to another group.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        let switch = || Ok::<_, String>(Some(item.asks_for_something() && item.boolean()?));
        let list = || item.texts().map(|texts| texts.into_iter().filter(|text| !text.is_empty()));
        match name {
            "connect" => self.read_block(name, item)?,
            "default_intention_policy" if !item.asks_for_something() => {}
            "default_intention_policy" => {
                self.intention_policy = Some(match item.text()?.trim() {
                    "allow" => DefaultPolicy::Allow,
                    "deny" => DefaultPolicy::Deny,
                    other => return Err(format!("must be \"allow\" or \"deny\", not {other:?}")),
                });
            }
            "auto_encrypt.tls" => self.tls = switch()?,
            "auto_encrypt.allow_tls" => self.allow_tls = switch()?,
            "auto_encrypt.dns_san" => self.dns_san.extend(list()?),
            "auto_encrypt.ip_san" => {
                for text in list()? {
                    match text.parse() {
                        Ok(address) => self.ip_san.push(address),
                        // Consul also starts with such a value.
                        Err(_) => self.without_effect.push(format!("{name} ({text:?} is not an IP address)")),
                    }
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads `connect`, whose keys depend on the CA provider. Consul accepts them in snake case and in camel case.
    fn read_block(&mut self, block: &str, item: Item<'_>) -> Converted<()> {
        for (key, item) in item.members()? {
            let key = format!("{block}.{key}");
            match key.replace('_', "").to_ascii_lowercase().as_str() {
                "connect.enabled" => self.enabled = Some(item.asks_for_something() && item.boolean()?),
                _ if !item.asks_for_something() => {}
                "connect.caprovider" if item.text()? == "consul" => {}
                "connect.caconfig" => self.read_block(&key, item)?,
                "connect.caconfig.clusterid" if is_uuid(&item.text()?) => {
                    self.cluster_id = Some(item.text()?);
                }
                "connect.caconfig.leafcertttl" => {
                    let ttl = Some(item.duration()?).filter(|ttl| LEAF_TTL_RANGE.contains(ttl));
                    self.leaf_ttl = Some(ttl.ok_or("leaf_cert_ttl must be between 10s and 8760h")?);
                }
                _ => self.without_effect.push(key),
            }
        }
        Ok(())
    }

    #[must_use]
    pub(super) fn merge(self, later: Self) -> Self {
        Self {
            enabled: later.enabled.or(self.enabled),
            leaf_ttl: later.leaf_ttl.or(self.leaf_ttl),
            cluster_id: later.cluster_id.or(self.cluster_id),
            intention_policy: later.intention_policy.or(self.intention_policy),
            allow_tls: later.allow_tls.or(self.allow_tls),
            tls: later.tls.or(self.tls),
            dns_san: [self.dns_san, later.dns_san].concat(),
            ip_san: [self.ip_san, later.ip_san].concat(),
            without_effect: [self.without_effect, later.without_effect].concat(),
        }
    }

    /// `may_request` is false for a server, which needs a certificate before the cluster has a CA.
    pub(super) fn check(self, dev: bool, may_request: bool, warnings: &mut Vec<String>) -> Connect {
        let Self {
            enabled,
            leaf_ttl,
            cluster_id,
            intention_policy,
            allow_tls,
            tls,
            dns_san,
            ip_san,
            mut without_effect,
        } = self;
        if tls == Some(true) && !may_request {
            without_effect.push("auto_encrypt.tls".to_owned());
        }
        if !without_effect.is_empty() {
            warnings.push(format!("these keys have no effect on this agent: {}", without_effect.join(", ")));
        }
        let issues_certificates = allow_tls == Some(true);
        Connect {
            enabled: issues_certificates || enabled.unwrap_or(dev),
            is_default: enabled.is_none(),
            leaf_ttl,
            cluster_id,
            intention_policy,
            issues_certificates,
            requests_certificate: may_request && tls == Some(true),
            dns_san,
            ip_san,
        }
    }
}
