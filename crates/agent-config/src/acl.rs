//! ACL configuration: the `acl { … }` block and the legacy top-level keys such as `acl_datacenter`.

use std::time::Duration;

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{self, DefaultPolicy, DownPolicy, Tokens};

const DEFAULT_POLICIES: [(&str, DefaultPolicy); 2] =
    [("allow", DefaultPolicy::Allow), ("deny", DefaultPolicy::Deny)];
const DOWN_POLICIES: [(&str, DownPolicy); 4] = [
    ("extend-cache", DownPolicy::ExtendCache),
    ("async-cache", DownPolicy::ExtendCache),
    ("allow", DownPolicy::Allow),
    ("deny", DownPolicy::Deny),
];

/// The ACL keys from one configuration source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the documented configuration keys")]
pub struct AclFragment {
    pub enabled: Option<bool>,
    /// Whether `acl_datacenter` is non-empty, which is the legacy way to enable ACLs.
    pub datacenter: Option<bool>,
    pub default_policy: Option<DefaultPolicy>,
    pub down_policy: Option<DownPolicy>,
    pub token_ttl: Option<Duration>,
    pub enable_key_list_policy: Option<bool>,
    pub enable_token_persistence: Option<bool>,
    pub tokens: Tokens,
    pub secure: Option<bool>,
    pub anonymous_reboot_lock: Option<bool>,
}

/// The validated ACL configuration of an agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acl {
    /// The settings used for authorization.
    pub settings: acl::Settings,
    /// Whether agent tokens set through the API are saved in the data directory.
    pub persists_tokens: bool,
    /// Whether the configuration enables or disables ACLs explicitly. Only a server with an explicit setting
    /// can change the cluster's policy.
    pub is_configured: bool,
}

impl AclFragment {
    /// Reads a supported key; returns `false` if it is not an ACL key. As in Consul, a current key takes
    /// precedence over the legacy key that it replaces, regardless of their order in the file.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        let mut given = Self::default();
        if !given.read_one(name, item)? {
            return Ok(false);
        }
        let others = std::mem::take(self);
        let is_present_name = name.starts_with("acl.") && !name.ends_with("master");
        *self = if is_present_name { others.merge(given) } else { given.merge(others) };
        Ok(true)
    }

    fn read_one(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        let secret = || -> Converted<Option<Secret>> { Ok(item.given_text()?.map(Secret::from)) };
        let tokens = &mut self.tokens;
        match name {
            "acl.enabled" => self.enabled = Some(item.boolean()?),
            "secure" => self.secure = Some(item.boolean()?),
            "acl.anonymous_reboot_lock" => self.anonymous_reboot_lock = Some(item.boolean()?),
            "acl_datacenter" => self.datacenter = Some(item.given_text()?.is_some()),
            "acl.default_policy" | "acl_default_policy" => {
                self.default_policy = choice(item.given_text()?, &DEFAULT_POLICIES)?;
            }
            "acl.down_policy" | "acl_down_policy" => {
                self.down_policy = choice(item.given_text()?, &DOWN_POLICIES)?;
            }
            "acl.token_ttl" | "acl_ttl" => self.token_ttl = Some(item.duration()?),
            "acl.enable_key_list_policy" | "acl_enable_key_list_policy" => {
                self.enable_key_list_policy = Some(item.boolean()?);
            }
            "acl.enable_token_persistence" => self.enable_token_persistence = Some(item.boolean()?),
            "acl.tokens.initial_management" | "acl.tokens.master" | "acl_master_token" => {
                tokens.initial_management = secret()?;
            }
            "acl.tokens.agent_recovery" | "acl.tokens.agent_master" | "acl_agent_master_token" => {
                tokens.agent_recovery = secret()?;
            }
            "acl.tokens.default" | "acl_token" => tokens.default = secret()?,
            "acl.tokens.agent" | "acl_agent_token" => tokens.agent = secret()?,
            "acl.tokens.dns" => tokens.dns = secret()?,
            "acl.tokens.replication" | "acl_replication_token" => tokens.replication = secret()?,
            "acl.tokens.config_file_service_registration" => {
                tokens.config_file_service_registration = secret()?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Merges `later` into `self`; values in `later` take precedence.
    #[must_use]
    pub(super) fn merge(self, later: Self) -> Self {
        let (old, new) = (self.tokens, later.tokens);
        Self {
            enabled: later.enabled.or(self.enabled),
            secure: later.secure.or(self.secure),
            anonymous_reboot_lock: later.anonymous_reboot_lock.or(self.anonymous_reboot_lock),
            datacenter: later.datacenter.or(self.datacenter),
            default_policy: later.default_policy.or(self.default_policy),
            down_policy: later.down_policy.or(self.down_policy),
            token_ttl: later.token_ttl.or(self.token_ttl),
            enable_key_list_policy: later.enable_key_list_policy.or(self.enable_key_list_policy),
            enable_token_persistence: later.enable_token_persistence.or(self.enable_token_persistence),
            tokens: Tokens {
                initial_management: new.initial_management.or(old.initial_management),
                default: new.default.or(old.default),
                agent: new.agent.or(old.agent),
                agent_recovery: new.agent_recovery.or(old.agent_recovery),
                config_file_service_registration: new
                    .config_file_service_registration
                    .or(old.config_file_service_registration),
                dns: new.dns.or(old.dns),
                replication: new.replication.or(old.replication),
            },
        }
    }

    /// Returns a warning for each setting that applies only if this agent's own configuration enables ACLs.
    fn warnings_without_acls(&self) -> impl Iterator<Item = String> {
        // With `acl.enabled` alone, the servers would replace the cluster's policy with the weaker defaults.
        const ADVICE: &str = "remove the setting, or add that key together with your cluster's values of \
            `acl.default_policy` and `acl.enable_key_list_policy`";
        let settings = [
            (self.default_policy == Some(DefaultPolicy::Deny), "acl.default_policy = \"deny\""),
            (self.enable_key_list_policy == Some(true), "acl.enable_key_list_policy"),
            (self.tokens.initial_management.is_some(), "acl.tokens.initial_management"),
        ];
        settings
            .into_iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, setting)| format!("`{setting}` has no effect without `acl.enabled = true`; {ADVICE}"))
    }

    pub(super) fn check(self, warnings: &mut Vec<String>) -> Acl {
        let usual = acl::Settings::default();
        let enabled = self.enabled.or(self.datacenter).unwrap_or(false);
        let secure = self.secure.unwrap_or(false);
        warnings.extend(default_policy_warning(secure, self.default_policy));
        if !secure && !enabled && self.enabled.is_none() {
            warnings.extend(self.warnings_without_acls());
        }
        let settings = acl::Settings {
            enabled,
            default_policy: self.default_policy.unwrap_or(usual.default_policy),
            down_policy: self.down_policy.unwrap_or(usual.down_policy),
            token_ttl: self.token_ttl.unwrap_or(usual.token_ttl),
            enable_key_list_policy: self.enable_key_list_policy.unwrap_or(false),
            tokens: self.tokens,
            secure,
            anonymous_reboot_lock: self.anonymous_reboot_lock.unwrap_or(false),
        };
        let is_configured = enabled || self.enabled.is_some();
        Acl { settings, persists_tokens: self.enable_token_persistence.unwrap_or(false), is_configured }
    }
}

/// Looks up `text` in `choices`.
fn choice<T: Copy>(text: Option<String>, choices: &[(&str, T)]) -> Converted<Option<T>> {
    let Some(text) = text else { return Ok(None) };
    let found = choices.iter().find(|(name, _)| *name == text);
    found.map(|(_, value)| Some(*value)).ok_or_else(|| {
        let names: Vec<String> = choices.iter().map(|(name, _)| format!("{name:?}")).collect();
        format!("expected {}, got {text:?}", names.join(" or "))
    })
}

/// A cluster that used default allow before it was secured keeps that setting for a return to the mode `off`.
fn default_policy_warning(secure: bool, default_policy: Option<DefaultPolicy>) -> Option<String> {
    (secure && default_policy == Some(DefaultPolicy::Allow)).then(|| {
        "`acl.default_policy = \"allow\"` has no effect, because --secure denies by default".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_base::secret::Secret;
    use corediscover_catalog::acl::{self, DefaultPolicy, DownPolicy, Tokens};

    use crate::{Dialect, Fragment, Settings, parse_file};

    fn acl(dialect: Dialect, text: &str) -> Result<super::Acl, String> {
        let flags = Fragment { dev: Some(true), ..Fragment::default() };
        let read = || Settings::check(parse_file("a", dialect, text)?.merge(flags), "m1");
        read().map(|settings| settings.acl).map_err(|error| corediscover_host::hint::answer(&error))
    }

    #[test]
    fn legacy_and_current_acl_keys_are_equivalent() {
        let wanted = acl::Settings {
            enabled: true,
            default_policy: DefaultPolicy::Deny,
            down_policy: DownPolicy::Allow,
            token_ttl: Duration::from_secs(5),
            enable_key_list_policy: true,
            tokens: Tokens {
                initial_management: Some(Secret::from("m")),
                default: Some(Secret::from("d")),
                agent: Some(Secret::from("a")),
                agent_recovery: Some(Secret::from("r")),
                ..Tokens::default()
            },
            ..acl::Settings::default()
        };
        for (dialect, text) in [
            (
                Dialect::Hcl,
                r#"acl {
                     enabled = true  default_policy = "deny"  down_policy = "allow"  token_ttl = "5s"  policy_ttl = "9s"
                     enable_key_list_policy = true
                     tokens { initial_management = "m" default = "d" agent = "a" agent_recovery = "r" }
                   }"#,
            ),
            (
                Dialect::Json,
                r#"{"acl": [{"enabled": "true", "default_policy": "deny", "down_policy": "allow", "token_ttl": "5s",
                     "enable_key_list_policy": true,
                     "tokens": [{"master": "m", "default": "d", "agent": "a", "agent_master": "r", "replication": ""}]}]}"#,
            ),
            (
                Dialect::Json,
                r#"{"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_down_policy": "allow", "acl_ttl": "5s",
                    "acl_enable_key_list_policy": true, "acl_master_token": "m", "acl_token": "d",
                    "acl_agent_token": "a", "acl_agent_master_token": "r", "acl_enforce_version_8": true}"#,
            ),
        ] {
            assert_eq!(acl(dialect, text).unwrap().settings, wanted, "{text}");
        }
    }

    #[test]
    fn current_keys_take_precedence_over_legacy_keys() {
        for text in [
            r#"{"acl": {"enabled": true, "default_policy": "deny", "tokens": {"agent_recovery": "new", "agent_master": "old"}},
                "acl_default_policy": "allow", "acl_agent_master_token": "older"}"#,
            r#"{"ACL_DEFAULT_POLICY": "allow", "ACL_AGENT_MASTER_TOKEN": "older",
                "acl": {"enabled": true, "default_policy": "deny", "tokens": {"agent_recovery": "new"}}}"#,
        ] {
            let settings = acl(Dialect::Json, text).unwrap().settings;
            assert_eq!(settings.default_policy, DefaultPolicy::Deny, "{text}");
            assert_eq!(settings.tokens.agent_recovery, Some(Secret::from("new")), "{text}");
        }
    }

    #[test]
    fn acls_are_disabled_unless_explicitly_enabled() {
        for text in [
            "{}",
            r#"{"acl": {"enabled": false, "default_policy": "deny"}, "acl_datacenter": "dc1"}"#,
            r#"{"acl_datacenter": "", "acl_default_policy": "deny"}"#,
            r#"{"acl": {"default_policy": "deny"}}"#,
        ] {
            assert!(!acl(Dialect::Json, text).unwrap().settings.enabled, "{text}");
        }
    }

    #[test]
    fn rejects_unknown_policies_and_redacts_secrets() {
        for (text, words) in [
            (
                r#"{"acl": {"default_policy": "none"}}"#,
                r#"acl.default_policy: expected "allow" or "deny", got "none""#,
            ),
            (r#"{"acl": {"down_policy": "x"}}"#, "\"deny\", got \"x\""),
            (r#"{"acl": {"tokens": {"rot": "x"}}}"#, "invalid config key acl.tokens.rot"),
        ] {
            let message = acl(Dialect::Json, text).unwrap_err();
            assert!(message.contains(words), "{text}: {message}");
        }
        let message = acl(Dialect::Json, r#"{"acl": {"enabled": true, "tokens": {"agent": "top-secret"}}}"#);
        assert!(!format!("{message:?}").contains("top-secret"));
    }
}
