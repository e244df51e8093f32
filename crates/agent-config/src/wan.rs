//! Configuration of the connections to other datacenters.

use std::net::IpAddr;
use std::time::Duration;

use corediscover_agent_core::join_address::join_warning;
use corediscover_base::address::networks::Network;
use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::names::Datacenter;
use corediscover_catalog::federation::PORT;
use corediscover_host::hint::{advise, causes};

use crate::machine::{advertise_address, bind_address};

/// The configuration joins other datacenters, but closes the port for that.
#[derive(Debug, thiserror::Error)]
#[error("'retry_join_wan' is incompatible with 'ports.serf_wan = -1'")]
pub struct ClosedWanPort;

/// Consul's default for `retry_interval_wan`.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Consul's default for `dns_config.max_stale`.
const MAX_STALE: Duration = Duration::from_hours(87_600);
const JOIN_ADDRESSES_MAX: usize = 256;

/// The keys from one configuration source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WanFragment {
    pub retry_join: Vec<String>,
    retry_interval: Option<Duration>,
    pub(super) advertise: Option<String>,
    pub(super) bind: Option<String>,
    port: Option<i64>,
    allowed: Vec<Network>,
    translates: Option<bool>,
    primary: Option<Datacenter>,
    /// `acl_datacenter`, the former name of `primary_datacenter`.
    legacy_primary: Option<Datacenter>,
    max_stale: Option<Duration>,
    /// Messages about invalid values; see [`WanFragment::check`].
    invalid: Vec<String>,
}

/// The validated settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wan {
    pub retry_join: Vec<String>,
    /// The longest interval between attempts to join.
    pub retry_interval: Duration,
    /// The address at which other datacenters reach this machine.
    pub advertise: IpAddr,
    pub bind: IpAddr,
    /// `None` if this agent never connects to another datacenter.
    pub port: Option<u16>,
    /// The networks from which other datacenters may connect; all if empty.
    pub allowed: Vec<Network>,
    /// Whether nodes and services of other datacenters are returned with their WAN addresses.
    pub translates: bool,
    pub primary: Option<Datacenter>,
    /// How long DNS serves the names of an unreachable datacenter.
    pub max_stale: Duration,
}

impl WanFragment {
    /// Reads a supported key; returns `false` if another group must read it.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        match self.read_value(name, item) {
            Err(_) if !item.asks_for_something() => Ok(true),
            Err(error) if !name.ends_with("join_wan") => {
                self.invalid.push(format!("{name} (line {}): {error}", item.line()));
                Ok(true)
            }
            read => read,
        }
    }

    fn read_value(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        let list = || {
            item.texts()
                .map(|all| all.into_iter().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()))
        };
        let datacenter = || {
            item.given_text()?
                .map(|text| text.parse::<Datacenter>().map_err(|error| error.to_string()))
                .transpose()
        };
        match name {
            "retry_join_wan" | "start_join_wan" => self.retry_join.extend(list()?),
            "retry_interval_wan" => self.retry_interval = Some(item.duration()?),
            "advertise_addr_wan" => self.advertise = item.given_text()?,
            "serf_wan" | "serf_wan_bind" => self.bind = item.given_text()?,
            "ports.serf_wan" => self.port = Some(item.number()?),
            "serf_wan_allowed_cidrs" => {
                for text in list()? {
                    self.allowed.push(text.parse::<Network>().map_err(|error| error.to_string())?);
                }
            }
            "translate_wan_addrs" => self.translates = Some(item.boolean()?),
            "primary_datacenter" => self.primary = datacenter()?,
            "dns_config.max_stale" => self.max_stale = Some(item.duration()?),
            "acl_datacenter" => {
                self.legacy_primary = datacenter().ok().flatten();
                return Ok(false);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    #[must_use]
    pub(super) fn merge(self, later: Self) -> Self {
        Self {
            retry_join: [self.retry_join, later.retry_join].concat(),
            retry_interval: later.retry_interval.or(self.retry_interval),
            advertise: later.advertise.or(self.advertise),
            bind: later.bind.or(self.bind),
            port: later.port.or(self.port),
            allowed: [self.allowed, later.allowed].concat(),
            translates: later.translates.or(self.translates),
            primary: later.primary.or(self.primary),
            legacy_primary: later.legacy_primary.or(self.legacy_primary),
            max_stale: later.max_stale.or(self.max_stale),
            invalid: [self.invalid, later.invalid].concat(),
        }
    }

    /// Validates the settings, with the LAN addresses as defaults. Earlier releases ignored all of them except the
    /// join addresses. Without a join address, an invalid value therefore only keeps the WAN port closed.
    pub(super) fn check(
        self,
        bind: IpAddr,
        advertise: IpAddr,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Wan> {
        let mut invalid = self.invalid;
        let mut valid = |key: &str, address: anyhow::Result<IpAddr>| {
            address.map_err(|error| invalid.push(format!("{key}: {}", causes(&error)))).ok()
        };
        let own_bind = self.bind.and_then(|text| valid("serf_wan", bind_address(&text)));
        let own_advertise =
            self.advertise.and_then(|text| valid("advertise_addr_wan", advertise_address(&text)));
        let number = self.port.unwrap_or(PORT.into());
        if number > u16::MAX.into() {
            invalid.push(format!("ports.serf_wan: {number} is not a port"));
        }
        if self.retry_join.len() > JOIN_ADDRESSES_MAX {
            invalid.push(format!("retry_join_wan: more than {JOIN_ADDRESSES_MAX} addresses"));
        }
        let port = u16::try_from(number).ok().filter(|_| invalid.is_empty());
        if port.is_none() && !self.retry_join.is_empty() {
            anyhow::ensure!(invalid.is_empty(), "{}", invalid.join("; "));
            return Err(advise(ClosedWanPort.into(), "remove one of the two settings"));
        }
        warnings.extend(invalid.iter().map(|error| format!("the WAN port stays closed: {error}")));
        warnings.extend(self.retry_join.iter().filter_map(|text| join_warning(text)));
        Ok(Wan {
            retry_join: self.retry_join,
            retry_interval: self.retry_interval.filter(|time| !time.is_zero()).unwrap_or(RETRY_INTERVAL),
            advertise: own_advertise.or(own_bind.filter(|ip| !ip.is_unspecified())).unwrap_or(advertise),
            bind: own_bind.unwrap_or(bind),
            port,
            allowed: self.allowed,
            translates: self.translates.unwrap_or(false),
            primary: self.primary.or(self.legacy_primary),
            max_stale: self.max_stale.unwrap_or(MAX_STALE),
        })
    }
}
