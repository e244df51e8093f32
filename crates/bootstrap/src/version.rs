//! Parses etcd's version and derives the API to use from it. All machines get the same result.

use std::fmt;

use serde::Deserialize;

/// One of etcd's two APIs. Each has its own keys, even in the same etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    /// HTTP at `/v2/keys`: etcd 2, and later versions started with `--enable-v2`.
    V2,
    /// gRPC: etcd 3.
    V3,
}

impl fmt::Display for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V2 => "v2",
            Self::V3 => "v3",
        })
    }
}

/// Why the API cannot be derived.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The members of a new etcd cluster have not agreed on a version yet; temporary.
    #[error("etcd's members have not agreed on its version yet")]
    Undecided,
    /// Before 2.0, compare-and-swap was not safe on every member.
    #[error("this is etcd {0}; the oldest supported version is 2.0")]
    TooOld(String),
    /// The endpoint is not etcd.
    #[error("`{0}` is not an etcd version")]
    NotEtcd(String),
}

/// The version of an etcd cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    major: u32,
    minor: u32,
    text: String,
}

#[derive(Deserialize)]
struct Response {
    etcdcluster: Option<String>,
    etcdserver: Option<String>,
    #[serde(rename = "releaseVersion")]
    release: Option<String>,
}

/// Maximum number of bytes of an unexpected response that the error quotes.
const QUOTED_BYTES_MAX: usize = 80;

impl Version {
    /// Parses the response to `/version`: JSON, or a string such as `etcd 2.0.12` from etcd 2.0.
    ///
    /// Uses the cluster's version, not the member's. All members report the same one, and all of them support its
    /// features, even during a rolling upgrade.
    ///
    /// # Errors
    /// See [`VersionError`].
    pub fn read(body: &[u8]) -> Result<Self, VersionError> {
        let body = String::from_utf8_lossy(body);
        let text = match serde_json::from_str::<Response>(&body) {
            Ok(response) => response.etcdcluster.or(response.etcdserver).or(response.release),
            Err(_) => body.trim().strip_prefix("etcd ").map(str::to_owned),
        };
        let not_etcd = || VersionError::NotEtcd(body.chars().take(QUOTED_BYTES_MAX).collect());
        let text = text.ok_or_else(not_etcd)?;
        if text == "not_decided" {
            return Err(VersionError::Undecided);
        }
        let mut numbers = text.trim_start_matches('v').split('.').map(str::parse);
        let (Some(Ok(major)), Some(Ok(minor))) = (numbers.next(), numbers.next()) else {
            return Err(not_etcd());
        };
        if major < 2 {
            return Err(VersionError::TooOld(text));
        }
        Ok(Self { major, minor, text })
    }

    /// The API that machines use by default: v3 if it is served.
    pub fn space(&self) -> Space {
        if self.major >= 3 { Space::V3 } else { Space::V2 }
    }

    /// Whether etcd supports `refresh=true`; older versions would write an empty value instead.
    pub fn can_refresh(&self) -> bool {
        (self.major, self.minor) >= (2, 3)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::{Space, Version, VersionError};

    #[track_caller]
    fn check(response: &str, space: Space, can_refresh: bool) {
        let version = Version::read(response.as_bytes()).unwrap();
        assert_eq!((version.space(), version.can_refresh()), (space, can_refresh), "{response}");
    }

    #[test]
    fn cluster_version_determines_the_api() {
        check(r#"{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}"#, Space::V3, true);
        check(r#"{"etcdserver":"3.6.1","etcdcluster":"3.6.0","storage":"3.6.0"}"#, Space::V3, true);
        check(r#"{"etcdserver":"2.3.8","etcdcluster":"2.3.0"}"#, Space::V2, true);
        check(r#"{"etcdserver":"2.2.5","etcdcluster":"2.2.0"}"#, Space::V2, false);
        check("etcd 2.0.12", Space::V2, false);
        check(r#"{"releaseVersion":"2.0.0","internalVersion":"2"}"#, Space::V2, false);
    }

    #[test]
    fn all_members_select_v2_during_a_rolling_upgrade() {
        check(r#"{"etcdserver":"3.0.17","etcdcluster":"2.3.0"}"#, Space::V2, true);
        check(r#"{"etcdserver":"2.3.8","etcdcluster":"2.3.0"}"#, Space::V2, true);
        check(r#"{"etcdserver":"2.3.8","etcdcluster":"2.2.0"}"#, Space::V2, false);
    }

    #[test]
    fn rejects_unusable_versions_with_the_reason() {
        let undecided = Version::read(br#"{"etcdserver":"2.3.8","etcdcluster":"not_decided"}"#);
        assert_eq!(undecided, Err(VersionError::Undecided));
        assert_eq!(Version::read(b"etcd 0.4.9"), Err(VersionError::TooOld("0.4.9".to_owned())));
        for other in ["", "<html>", "{}", r#"{"etcdserver":"x"}"#, "etcd", r#"{"etcdserver":"3"}"#, "[]"] {
            assert!(matches!(Version::read(other.as_bytes()), Err(VersionError::NotEtcd(_))), "{other}");
        }
    }
}
