//! Consul agent flags for features that corediscover does not implement.
//!
//! Each flag maps to a configuration key, and the key table decides how it is handled. Most are accepted with
//! a warning, so that command lines written for Consul still start an agent.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use corediscover_agent_config::KEYS;
use corediscover_base::configuration::table::Support;
use corediscover_host::hint::fault;

/// Flags that take a value, with their configuration keys.
const VALUES: &[(&str, &str)] = &[
    ("atlas", "atlas_infrastructure"),
    ("atlas-endpoint", "atlas_endpoint"),
    ("atlas-token", "atlas_token"),
    ("grpc-port", "ports.grpc"),
    ("grpc-tls-port", "ports.grpc_tls"),
    ("primary-gateway", "primary_gateways"),
    ("protocol", "protocol"),
    ("raft-protocol", "raft_protocol"),
    ("retry-max", "retry_max"),
    ("retry-max-wan", "retry_max_wan"),
    ("segment", "segment"),
    ("serf-lan-allowed-cidrs", "serf_lan_allowed_cidrs"),
    ("serf-lan-bind", "serf_lan_bind"),
    ("ui-content-path", "ui_content_path"),
];
/// Flags that need no value, with their configuration keys.
const SWITCHES: &[(&str, &str)] = &[
    ("atlas-join", "atlas_join"),
    ("auto-reload-config", "auto_reload_config"),
    ("disable-host-node-id", "disable_host_node_id"),
    ("non-voting-server", "non_voting_server"),
    ("read-replica", "read_replica"),
    ("rejoin", "rejoin_after_leave"),
];
/// Values that leave a feature disabled.
const NOTHING: [&str; 4] = ["", "false", "0", "-1"];

/// The flags that were given with an enabling value, with their configuration keys.
#[derive(Debug, Clone, Default)]
pub(super) struct ConsulFlags(Vec<(&'static str, &'static str)>);

impl ConsulFlags {
    /// Returns a warning that lists the flags that have no effect, if there are any.
    ///
    /// # Errors
    /// When a flag requests an unsupported feature.
    pub(super) fn warning(&self) -> anyhow::Result<Option<String>> {
        let mut without_effect = Vec::new();
        for (flag, key) in &self.0 {
            let row = KEYS.iter().find(|(known, _)| known == key);
            if let Some((_, Support::NotSupported(reason))) = row {
                return Err(fault(format!("-{flag} is not supported: {reason}"), "remove the flag"));
            }
            without_effect.push(format!("-{flag}"));
        }
        Ok((!without_effect.is_empty())
            .then(|| format!("these flags have no effect: {}", without_effect.join(", "))))
    }
}

impl Args for ConsulFlags {
    fn augment_args(command: Command) -> Command {
        let flag = |name: &'static str| Arg::new(name).long(name).hide(true).action(ArgAction::Append);
        let values = VALUES.iter().map(|&(name, _)| flag(name).allow_hyphen_values(true));
        let switches = SWITCHES
            .iter()
            .map(|&(name, _)| flag(name).num_args(0..=1).require_equals(true).default_missing_value("true"));
        command.args(values.chain(switches))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ConsulFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_requested = |flag: &str| {
            let mut values = matches.get_many::<String>(flag).into_iter().flatten();
            values.any(|value| !NOTHING.contains(&value.as_str()))
        };
        let all = VALUES.iter().chain(SWITCHES).copied();
        Ok(Self(all.filter(|(flag, _)| is_requested(flag)).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use corediscover_host::hint;

    use super::{ConsulFlags, KEYS, SWITCHES, Support, VALUES};

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: ConsulFlags,
    }

    /// Parses `line` and returns the warning or the error.
    fn diagnose(line: &str) -> Result<Option<String>, String> {
        let line = Line::try_parse_from(std::iter::once("agent").chain(line.split(' '))).unwrap();
        line.flags.warning().map_err(|error| hint::answer(&error))
    }

    #[test]
    fn warns_about_ignored_flags_and_rejects_unsupported_ones() {
        let warned =
            diagnose("--raft-protocol 3 --retry-max=5 --rejoin --disable-host-node-id=true").unwrap();
        let words = "these flags have no effect: -raft-protocol, -retry-max, -disable-host-node-id, -rejoin";
        assert_eq!(warned.as_deref(), Some(words));
        assert_eq!(diagnose("--grpc-port -1 --retry-max=0 --read-replica=false").unwrap(), None);
        let refused = diagnose("--primary-gateway 10.0.0.1").unwrap_err();
        let words = "-primary-gateway is not supported: ";
        assert!(refused.starts_with(words) && refused.contains("\nhint: "), "{refused}");
    }

    #[test]
    fn every_flag_maps_to_an_unimplemented_key() {
        for (flag, key) in VALUES.iter().chain(SWITCHES) {
            let row = KEYS.iter().find(|(known, _)| known == key);
            assert!(
                matches!(row, Some((_, Support::NoEffect | Support::NotSupported(_)))),
                "{flag}: {row:?}"
            );
        }
    }
}
