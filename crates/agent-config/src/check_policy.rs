//! Configuration that applies to all health checks.

use anyhow::Context as _;
use corediscover_catalog::health::OUTPUT_BYTES_MAX;
use corediscover_host::hint::fault;

use crate::fragment::Fragment;

/// Agent-wide check settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckPolicy {
    /// Whether HTTP API clients may register checks that run commands on this machine (`enable_script_checks`).
    pub remote_commands: bool,
    /// Maximum output size in bytes, unless the check sets a lower limit (`check_output_max_size`).
    pub output_max: usize,
    /// Whether check output is discarded (`discard_check_output`).
    pub discards_output: bool,
}

impl CheckPolicy {
    /// Builds the policy from the merged configuration.
    ///
    /// # Errors
    /// Fails if a key is invalid, or a file defines a script check while script checks are disabled.
    pub(super) fn of(fragment: &Fragment) -> anyhow::Result<Self> {
        let remote_commands = fragment.enable_script_checks.unwrap_or(false);
        let own_commands = remote_commands || fragment.enable_local_script_checks.unwrap_or(false);
        let mut definitions = fragment.services.iter().chain(&fragment.checks);
        if let Some(definition) = definitions.find(|definition| !own_commands && definition.runs_command) {
            return Err(fault(
                definition.located(
                    "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
                     'enable_local_script_checks' to true",
                ),
                "`enable_local_script_checks` is sufficient, and does not let HTTP API clients run commands",
            ));
        }
        let output_max = match fragment.check_output_max_size {
            None => OUTPUT_BYTES_MAX,
            Some(size) => usize::try_from(size).ok().filter(|size| *size > 0).context(
                "check_output_max_size must be positive, to discard check output use the discard_check_output flag",
            )?,
        };
        Ok(Self {
            remote_commands,
            output_max,
            discards_output: fragment.discard_check_output.unwrap_or(false),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::CheckPolicy;
    use crate::{Dialect, Fragment, Settings, parse_file};

    fn policy(text: &str) -> Result<CheckPolicy, String> {
        let flags = Fragment { dev: Some(true), ..Fragment::default() };
        let read = || Settings::check(parse_file("up.json", Dialect::Json, text)?.merge(flags), "m1");
        read().map(|settings| settings.check_policy).map_err(|error| corediscover_host::hint::answer(&error))
    }

    #[test]
    fn script_checks_must_be_enabled_in_the_configuration() {
        let check = |key: &str| {
            format!(
                r#"{{{key} "service": {{"name": "web", "check": {{"args": ["true"], "interval": "1s"}}}}}}"#
            )
        };
        let refused = policy(&check("")).unwrap_err();
        let words = "failed to parse up.json: line 1: Scripts are disabled on this agent; to enable";
        assert!(refused.starts_with(words) && refused.contains("\nhint: "), "{refused}");
        assert!(!policy(&check(r#""enable_local_script_checks": true,"#)).unwrap().remote_commands);
        assert!(policy(&check(r#""enable_script_checks": true,"#)).unwrap().remote_commands);
    }

    #[test]
    fn check_output_max_size_defaults_to_4096_and_must_be_positive() {
        assert_eq!(policy("{}").unwrap().output_max, 4096);
        let given = policy(r#"{"check_output_max_size": 50, "discard_check_output": true}"#).unwrap();
        assert_eq!((given.output_max, given.discards_output), (50, true));
        for size in ["-1", "0"] {
            let refused = policy(&format!(r#"{{"check_output_max_size": {size}}}"#)).unwrap_err();
            assert!(refused.contains("check_output_max_size must be positive"), "{refused}");
        }
    }
}
