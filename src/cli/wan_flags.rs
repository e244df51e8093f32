//! The agent's flags for federation with other datacenters. They are converted to configuration keys, so that
//! flags and files are validated by the same code.

use std::path::PathBuf;

use corediscover_agent_config::{ClosedWanPort, Dialect, Fragment, parse_file};
use corediscover_host::hint::{causes, fault};
use corediscover_provision::model::wan::{CLOSED_VARIABLE, VARIABLE, Wan};
use serde_json::{Value, json};

use super::arguments::path_or_nothing;
use super::settings_file;

#[derive(clap::Args, Debug, Clone, Default)]
pub(super) struct WanFlags {
    /// Address of a server in another datacenter to join, retried until it responds; may be repeated.
    #[arg(long, value_name = "ADDRESS")]
    retry_join_wan: Vec<String>,
    /// Same as --retry-join-wan.
    #[arg(long, value_name = "ADDRESS")]
    join_wan: Vec<String>,
    /// Interval between attempts to join other datacenters.
    #[arg(long, value_name = "DURATION", overrides_with = "retry_interval_wan")]
    retry_interval_wan: Option<String>,
    /// Address to advertise to other datacenters, in any form that --advertise accepts.
    #[arg(long, value_name = "ADDRESS", overrides_with = "advertise_wan")]
    advertise_wan: Option<String>,
    /// Address on which a server listens for other datacenters.
    #[arg(long, value_name = "ADDRESS", overrides_with = "serf_wan_bind")]
    serf_wan_bind: Option<String>,
    /// TCP port on which a server listens for other datacenters; 8302 by default. -1 disables federation.
    #[arg(long, value_name = "PORT", allow_hyphen_values = true, overrides_with = "serf_wan_port")]
    serf_wan_port: Option<i64>,
    /// Accept other datacenters only from this network, such as 10.0.0.0/8; may be repeated.
    #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
    serf_wan_allowed_cidrs: Vec<String>,
    /// Return the WAN addresses of nodes in other datacenters through DNS and HTTP.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    translate_wan_addrs: Option<bool>,
    /// Datacenter that owns the ACL policies, roles and global tokens.
    #[arg(long, value_name = "NAME")]
    primary_datacenter: Option<String>,
    /// File in which `fleet up` keeps the WAN settings. A drop-in sets the variable.
    #[arg(long, hide = true, env = VARIABLE, value_parser = path_or_nothing())]
    wan_settings: Option<PathBuf>,
    /// Make -1 the default WAN port, unless there are servers to join. Generated units set the variable.
    #[arg(long, hide = true, env = CLOSED_VARIABLE, value_parser = clap::builder::FalseyValueParser::new())]
    wan_closed: bool,
}

impl WanFlags {
    /// Adds the flags and the file of `fleet up` to the settings from the configuration `files`.
    pub(super) fn merge_into(&self, files: Fragment) -> anyhow::Result<Fragment> {
        let stored = self.wan_settings.as_deref().map(settings_file::read).transpose()?;
        let flags = self.clone().under(stored.unwrap_or_default().wan);
        let parse = |name: &str, keys: &Value| parse_file(name, Dialect::Json, &keys.to_string());
        let mut merged = files;
        if flags.closes_port() {
            // The files take precedence, so that an operator can open the port without editing the unit.
            merged = parse(CLOSED_VARIABLE, &json!({"ports": {"serf_wan": -1}}))?.merge(merged);
        }
        for (flag, keys) in flags.keys() {
            merged = merged.merge(parse(flag, &keys)?);
        }
        Ok(merged)
    }

    /// Adds the origin of the closed port to an error about it, because the operator's files do not contain it.
    pub(super) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        if !self.wan_closed || !error.is::<ClosedWanPort>() {
            return error;
        }
        fault(
            causes(&error),
            format!(
                "-1 is the default on provisioned machines ({CLOSED_VARIABLE}); set ports.serf_wan to 8302"
            ),
        )
    }

    /// Applies the stored settings, which take precedence over flags as the machine's settings file does.
    fn under(mut self, stored: Wan) -> Self {
        self.retry_join_wan.extend(stored.join.iter().map(ToString::to_string));
        // Scripts pass an empty value for a variable that is not set.
        self.retry_join_wan.retain(|address| !address.is_empty());
        self.join_wan.retain(|address| !address.is_empty());
        Self {
            advertise_wan: stored.advertise.map(|source| source.to_string()).or(self.advertise_wan),
            translate_wan_addrs: stored.translate.or(self.translate_wan_addrs),
            primary_datacenter: stored.primary.map(|name| name.to_string()).or(self.primary_datacenter),
            ..self
        }
    }

    fn closes_port(&self) -> bool {
        self.wan_closed && self.retry_join_wan.is_empty() && self.join_wan.is_empty()
    }

    /// Returns each flag that has a value, with the equivalent configuration.
    fn keys(&self) -> Vec<(&'static str, Value)> {
        let all = [
            ("--retry-join-wan", "retry_join_wan", json!(self.retry_join_wan)),
            ("--join-wan", "start_join_wan", json!(self.join_wan)),
            ("--retry-interval-wan", "retry_interval_wan", json!(self.retry_interval_wan)),
            ("--advertise-wan", "advertise_addr_wan", json!(self.advertise_wan)),
            ("--serf-wan-bind", "serf_wan", json!(self.serf_wan_bind)),
            ("--serf-wan-port", "ports", json!(self.serf_wan_port.map(|port| json!({"serf_wan": port})))),
            ("--serf-wan-allowed-cidrs", "serf_wan_allowed_cidrs", json!(self.serf_wan_allowed_cidrs)),
            ("--translate-wan-addrs", "translate_wan_addrs", json!(self.translate_wan_addrs)),
            ("--primary-datacenter", "primary_datacenter", json!(self.primary_datacenter)),
        ];
        let unset = [Value::Null, json!(""), json!([])];
        let given = all.into_iter().filter(|(_, _, value)| !unset.contains(value));
        given.map(|(flag, key, value)| (flag, json!({key: value}))).collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use corediscover_provision::model::spec_file;
    use serde_json::{Value, json};

    use super::WanFlags;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: WanFlags,
    }

    fn flags(line: &str, stored: &str) -> WanFlags {
        let line = Line::try_parse_from(std::iter::once("agent").chain(line.split(' '))).unwrap();
        line.flags.under(spec_file::read(stored).unwrap().wan)
    }

    #[test]
    fn flags_and_stored_settings_become_configuration_keys() {
        let line = "--retry-join-wan a --retry-join-wan b --join-wan c --retry-interval-wan 5s --advertise-wan auto \
                    --serf-wan-bind :: --serf-wan-port -1 --translate-wan-addrs --primary-datacenter east";
        let keys = flags(line, "retry_join_wan: d\nadvertise_wan: public\n").keys();
        let expected = json!([
            {"retry_join_wan": ["a", "b", "d"]}, {"start_join_wan": ["c"]}, {"retry_interval_wan": "5s"},
            {"advertise_addr_wan": "public"}, {"serf_wan": "::"}, {"ports": {"serf_wan": -1}},
            {"translate_wan_addrs": true}, {"primary_datacenter": "east"},
        ]);
        assert_eq!(keys.into_iter().map(|(_, keys)| keys).collect::<Value>(), expected);
        assert_eq!(flags("--retry-join-wan= --advertise-wan=", "").keys(), []);
    }

    #[test]
    fn provisioned_port_is_closed_until_there_is_a_server_to_join() {
        assert!(flags("--wan-closed --join-wan=", "advertise_wan: public").closes_port());
        assert!(!flags("--wan-closed --join-wan a", "").closes_port());
        assert!(!flags("--wan-closed", "retry_join_wan: a").closes_port());
        assert!(!flags("--advertise-wan auto", "").closes_port());
    }
}
