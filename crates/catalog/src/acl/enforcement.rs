//! The cluster's ACL policy: how strictly agents enforce ACLs, and how the servers agree on that.
//!
//! Each agent announces its own configuration in a gossip tag. An agent without `acl.enabled` announces
//! nothing, which differs from `enabled = false`: any client may replace a server, and replacing the servers
//! must not turn ACLs off.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{DefaultPolicy, Settings};

/// The gossip tag with an agent's [`Announcement`].
pub const TAG_ACL_POLICY: &str = "acl_policy";
const KEY_LIST: &str = "key-list";
const WAITS: &str = "waits";

/// Whether ACLs are enforced, and with which default policy. Later variants are stricter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// ACLs are disabled.
    #[default]
    Off,
    /// `default_policy = "allow"`.
    Allow,
    /// `default_policy = "deny"`.
    Deny,
}

impl Level {
    fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Allow => "allow",
            Self::Deny => "deny",
        }
    }
}

/// The ACL settings that all members of a cluster share. The default enforces nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enforcement {
    /// `acl.enabled` and `acl.default_policy`.
    pub level: Level,
    /// `acl.enable_key_list_policy`.
    pub key_list_policy: bool,
}

impl Enforcement {
    /// The enforcement that an agent's configuration specifies.
    pub fn of(settings: &Settings) -> Self {
        if !settings.enabled {
            return Self::default();
        }
        let level = match settings.default_policy {
            DefaultPolicy::Allow => Level::Allow,
            DefaultPolicy::Deny => Level::Deny,
        };
        Self { level, key_list_policy: settings.enable_key_list_policy }
    }

    /// Whether ACLs are enforced at all.
    pub fn is_on(self) -> bool {
        self.level != Level::Off
    }

    /// The policy for resources that no rule matches.
    pub fn default_policy(self) -> DefaultPolicy {
        if self.level == Level::Deny { DefaultPolicy::Deny } else { DefaultPolicy::Allow }
    }

    /// The stricter value of each setting.
    #[must_use]
    pub fn stricter(self, other: Self) -> Self {
        Self {
            level: self.level.max(other.level),
            key_list_policy: self.key_list_policy || other.key_list_policy,
        }
    }

    fn weaker(self, other: Self) -> Self {
        Self {
            level: self.level.min(other.level),
            key_list_policy: self.key_list_policy && other.key_list_policy,
        }
    }

    /// Whether no setting is weaker than in `other`.
    pub fn covers(self, other: Self) -> bool {
        self.stricter(other) == self
    }

    /// Computes the cluster's next policy from the current one (`self`) and each server's configuration. A
    /// setting changes only as far as all servers agree, and a server without `acl.enabled` (`None`) blocks
    /// any change.
    #[must_use]
    pub fn agreed(self, servers: &[Option<Self>]) -> Self {
        let floor = servers.iter().map(|server| server.unwrap_or_default()).reduce(Self::weaker);
        let ceiling = servers.iter().map(|server| server.unwrap_or(self)).reduce(Self::stricter);
        self.stricter(floor.unwrap_or(self)).weaker(ceiling.unwrap_or(self))
    }
}

/// Formats the settings as in the gossip tag, such as `deny` or `deny,key-list`.
impl fmt::Display for Enforcement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.level.as_str())?;
        if self.key_list_policy { write!(f, ",{KEY_LIST}") } else { Ok(()) }
    }
}

/// An agent's own ACL configuration, as the value of [`TAG_ACL_POLICY`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Announcement {
    /// The configured settings.
    pub enforcement: Enforcement,
    /// Whether the settings are deferred until the cluster has tokens, which an agent of release 0.5
    /// announces if release 0.1 created its data directory.
    pub waits: bool,
}

impl Announcement {
    /// Parses the tag's value. Unknown words after the level are skipped, so that later releases can add settings.
    pub fn parse(value: &str) -> Option<Self> {
        let (level, options) = value.split_once(',').unwrap_or((value, ""));
        let level =
            [Level::Off, Level::Allow, Level::Deny].into_iter().find(|known| known.as_str() == level)?;
        let has = |option: &str| options.split(',').any(|given| given == option);
        Some(Self { enforcement: Enforcement { level, key_list_policy: has(KEY_LIST) }, waits: has(WAITS) })
    }

    /// The settings in effect on the agent that announces `tag`; `None` if the tag is missing or invalid, or
    /// if the settings are still deferred.
    pub fn in_effect(tag: Option<&str>, cluster_has_tokens: bool) -> Option<Enforcement> {
        let announced = Self::parse(tag?)?;
        (cluster_has_tokens || !announced.waits).then_some(announced.enforcement)
    }
}

impl fmt::Display for Announcement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.enforcement.fmt(f)?;
        if self.waits { write!(f, ",{WAITS}") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::{Announcement, Enforcement};

    fn server(tag: &str) -> Option<Enforcement> {
        Announcement::in_effect(Some(tag), false)
    }

    #[test]
    fn the_policy_changes_only_as_far_as_all_servers_agree() {
        for (current, servers, next) in [
            ("off", &["deny", "deny", "deny"][..], "deny"),
            ("off", &["deny", "deny", ""], "off"),
            ("off", &["deny", "allow", "deny"], "allow"),
            ("off", &["deny,key-list", "deny"], "deny"),
            ("off", &["deny,waits"], "off"),
            ("allow", &["deny", "deny", "allow"], "allow"),
            ("deny", &["allow", "allow", "deny"], "deny"),
            ("deny", &["allow", "off", "allow"], "allow"),
            ("deny,key-list", &["off", "off", "off"], "off"),
            ("deny", &["off", "off", ""], "deny"),
            ("deny", &["", "", ""], "deny"),
            ("deny", &[], "deny"),
        ] {
            let servers: Vec<_> = servers.iter().map(|tag| server(tag)).collect();
            assert_eq!(server(current).unwrap().agreed(&servers).to_string(), next, "{current} {servers:?}");
        }
    }

    #[test]
    fn tags_keep_their_format() {
        for tag in ["off", "allow", "deny,key-list", "deny,waits", "allow,key-list,waits"] {
            assert_eq!(Announcement::parse(tag).unwrap().to_string(), tag);
        }
        assert_eq!(Announcement::parse("deny,later").unwrap().to_string(), "deny");
    }
}
