//! Decides from gossip tags whether a client's version, certificate and settings allow it to be a server.
//!
//! A promoted client keeps its own configuration, so it must already have what the cluster needs from a server.

use std::fmt;

use corediscover_base::protocol;
use corediscover_gossip::{Member, MemberStatus, TAG_KEYS, TAG_NODE_ID, TAG_ROLE};

use super::{ROLE_CLIENT, TAG_NOMINATION, TAG_SPARE};

/// Tag with a member's [`ServerSettings`]. It is omitted if none of them is set.
pub const TAG_SERVER_SETTINGS: &str = "srv";
/// Tag with the [`Obstacle`] of a client that cannot become a server. Such a client also omits [`TAG_SPARE`].
pub const TAG_OBSTACLE: &str = "no_spare";
/// How many ineligible clients a message lists with their reasons; the rest are only counted.
const NAMED_MAX: usize = 3;

/// The settings of an agent that matter when it is a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerSettings {
    /// Whether the operator has set `server = true`.
    pub is_preferred: bool,
    /// Whether `verify_incoming` is set for RPC.
    pub verifies_incoming: bool,
    /// Whether `auto_encrypt.allow_tls` is set.
    pub issues_certificates: bool,
}

impl ServerSettings {
    /// Parses the tag's value. Letters of later releases are ignored.
    pub fn from_tag(value: &str) -> Self {
        Self {
            is_preferred: value.contains('s'),
            verifies_incoming: value.contains('v'),
            issues_certificates: value.contains('a'),
        }
    }

    /// Returns the tag's value. It has one letter for each setting, because the size of all tags is limited.
    pub fn to_tag(self) -> String {
        let letters =
            [(self.is_preferred, 's'), (self.verifies_incoming, 'v'), (self.issues_certificates, 'a')];
        letters.into_iter().filter_map(|(is_set, letter)| is_set.then_some(letter)).collect()
    }

    pub(super) fn of(member: &Member) -> Self {
        let mut settings = Self::from_tag(member.tags.get(TAG_SERVER_SETTINGS).unwrap_or_default());
        // A server that was never nominated has its role from its configuration.
        settings.is_preferred |= member.is_server() && member.tags.get(TAG_NOMINATION).is_none();
        settings
    }
}

/// A reason, known to a client itself, why other agents would not accept it as a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// It has no certificate that is valid for a server.
    Certificate,
    /// It receives a client certificate from the servers.
    AutoEncrypt,
}

impl Obstacle {
    /// Returns the value of [`TAG_OBSTACLE`].
    pub fn to_tag(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::AutoEncrypt => "auto_encrypt",
        }
    }

    pub(super) fn of(member: &Member) -> Option<Self> {
        let value = member.tags.get(TAG_OBSTACLE)?;
        [Self::Certificate, Self::AutoEncrypt].into_iter().find(|obstacle| obstacle.to_tag() == value)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Certificate => "it has no valid server certificate",
            Self::AutoEncrypt => "it has only a client certificate from auto_encrypt",
        })
    }
}

/// The version and settings that the cluster needs from a new server.
pub(super) struct ServerRequirements {
    protocol: u32,
    verifies_incoming: bool,
    issues_certificates: bool,
}

impl ServerRequirements {
    /// Derives the requirements from the live members, and from the cluster's protocol version.
    pub(super) fn new(members: &[Member], protocol: u32) -> Self {
        let servers = || alive(members).filter(|member| member.is_server()).map(ServerSettings::of);
        Self {
            protocol,
            verifies_incoming: servers().next().is_some() && servers().all(|server| server.verifies_incoming),
            issues_certificates: servers().any(|server| server.issues_certificates)
                && alive(members).any(|member| Obstacle::of(member) == Some(Obstacle::AutoEncrypt)),
        }
    }

    /// Returns the reason if the client cannot be a server until an operator changes it.
    pub(super) fn check(&self, client: &Member) -> Result<(), String> {
        let lacks = |tag: &str| client.tags.get(tag).is_none_or(str::is_empty);
        let (version, settings) = (protocol::of_tags(&client.tags), ServerSettings::of(client));
        if version < protocol::OLDEST_SUPPORTED {
            return Err(protocol::Outdated { name: "it".to_owned() }.to_string());
        }
        if version < self.protocol {
            return Err("its version is too old for the servers' log: upgrade it".to_owned());
        }
        if let Some(obstacle) = Obstacle::of(client) {
            return Err(obstacle.to_string());
        }
        if lacks(TAG_SPARE) || lacks(TAG_NODE_ID) {
            return Err("it has no data directory, or is configured not to become a server".to_owned());
        }
        if self.verifies_incoming && !settings.verifies_incoming && lacks(TAG_KEYS) {
            return Err("it lacks the servers' setting verify_incoming, so it would accept anyone".to_owned());
        }
        if self.issues_certificates && !settings.issues_certificates {
            return Err("it lacks the servers' setting auto_encrypt.allow_tls, which clients need".to_owned());
        }
        Ok(())
    }
}

fn alive(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|member| member.status == MemberStatus::Alive)
}

/// Returns the reasons if the cluster has live clients, but none of them could replace a server.
pub fn why_no_client_can_serve(members: &[Member], protocol: u32) -> Option<String> {
    let requirements = ServerRequirements::new(members, protocol);
    let reasons: Vec<String> = alive(members)
        .filter(|member| member.tags.get(TAG_ROLE) == Some(ROLE_CLIENT))
        .map(|client| Some(format!("{}: {}", client.name, requirements.check(client).err()?)))
        .collect::<Option<_>>()?;
    (!reasons.is_empty()).then(|| summarize(&reasons))
}

/// Joins the first few reasons, and counts the others.
pub(super) fn summarize(reasons: &[String]) -> String {
    match reasons.split_at_checked(NAMED_MAX) {
        Some((named, rest)) if !rest.is_empty() => format!("{}; and {} more", named.join("; "), rest.len()),
        _ => reasons.join("; "),
    }
}
