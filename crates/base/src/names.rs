//! Machine ids, datacenter names and cluster ids, as types that are validated once, when they are parsed.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Maximum length of a machine-id in bytes. Ids from systemd have 32. Manually chosen ids may be longer, but
/// must be usable as one element of an etcd path.
const MACHINE_ID_BYTES_MAX: usize = 64;
/// Longest DNS label in bytes (RFC 1035 §2.3.4).
pub const DNS_LABEL_BYTES_MAX: usize = 63;
/// Maximum length of a domain in bytes, including the agent's `domain` setting. A DNS name has at most 253
/// bytes, and the rest is left for node and service names.
pub const DOMAIN_BYTES_MAX: usize = 199;
/// Longest datacenter name in bytes: it is one DNS label.
const DATACENTER_BYTES_MAX: usize = DNS_LABEL_BYTES_MAX;

/// Why a name is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// An invalid machine-id, which could not be used in a bootstrap key.
    #[error(
        "`{0}` is not a valid machine-id: use 1 to 64 letters, digits, `-`, `_` or `.`, as in /etc/machine-id"
    )]
    MachineId(String),
    /// An invalid datacenter name. The message is Consul's.
    #[error("datacenter can only contain lowercase alphanumeric, - or _ characters.")]
    Datacenter(String),
    /// Not a UUID. [`ClusterId::from_random`] generates only UUIDs, so the id was corrupted in storage or in
    /// transit.
    #[error("`{0}` is not a cluster id (a UUID is expected)")]
    ClusterId(String),
}

macro_rules! text_name {
    ($name:ident) => {
        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl TryFrom<String> for $name {
            type Error = NameError;
            fn try_from(text: String) -> Result<Self, NameError> {
                text.parse()
            }
        }
        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.0
            }
        }
    };
}

/// Identity of a machine (machine-id(5)); the last element of its bootstrap key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct MachineId(String);
text_name!(MachineId);

impl FromStr for MachineId {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Self, NameError> {
        let fits = (1..=MACHINE_ID_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
            && text != "."
            && text != "..";
        if fits { Ok(Self(text.to_owned())) } else { Err(NameError::MachineId(text.to_owned())) }
    }
}

/// Name of the datacenter: lower case, at most as long as one DNS label, by Consul's rules.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Datacenter(String);
text_name!(Datacenter);

impl FromStr for Datacenter {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Self, NameError> {
        let text = text.to_ascii_lowercase();
        let fits = (1..=DATACENTER_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if fits { Ok(Self(text)) } else { Err(NameError::Datacenter(text)) }
    }
}

impl Default for Datacenter {
    fn default() -> Self {
        Self("dc1".to_owned())
    }
}

/// Identity of one cluster, which never changes. Servers reject RPCs from other cluster ids.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterId(String);
text_name!(ClusterId);

impl ClusterId {
    /// A cluster id from 128 random bits (a version 4 UUID).
    pub fn from_random(bits: u128) -> Self {
        Self(uuid_text(bits))
    }
}

impl FromStr for ClusterId {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Self, NameError> {
        if is_uuid(text) { Ok(Self(text.to_owned())) } else { Err(NameError::ClusterId(text.to_owned())) }
    }
}

/// Formats random bits as a version 4 UUID (RFC 9562 §5.4).
pub fn uuid_text(bits: u128) -> String {
    let bits = (bits & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
    let hex = format!("{bits:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// Whether `text` has the form of a UUID: 36 characters, hexadecimal digits in hyphenated groups.
pub fn is_uuid(text: &str) -> bool {
    text.len() == 36
        && text.bytes().enumerate().all(|(position, byte)| match position {
            8 | 13 | 18 | 23 => byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        })
}

/// Whether this name is a valid DNS label: Consul's `^[A-Za-z0-9\-]+$`, at most 63 bytes. Other names are
/// allowed, with a warning.
pub fn is_dns_label(name: &str) -> bool {
    (1..=DNS_LABEL_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Why a service or tag with this name cannot be resolved over DNS, as a fragment of Consul's warning. Consul
/// also warns about underscores, but such names do resolve.
pub fn hidden_from_dns(name: &str) -> Option<&'static str> {
    if name.len() > DNS_LABEL_BYTES_MAX {
        Some("it being too long. Valid lengths are between 1 and 63 bytes.")
    } else if !is_dns_label(&name.replace('_', "-")) {
        Some("invalid characters. Valid characters include all alpha-numerics and dashes.")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterId, Datacenter, MachineId, hidden_from_dns, is_dns_label, is_uuid, uuid_text};

    #[test]
    fn machine_ids_are_one_path_element() {
        for good in ["625a1fcf5d4e4d6e8e4b8a5e1c1f2a3b", "m1", "core-01.example"] {
            assert_eq!(good.parse::<MachineId>().unwrap().as_str(), good);
        }
        for bad in ["", "a/b", "..", "ü", &"a".repeat(65)] {
            assert!(bad.parse::<MachineId>().is_err(), "{bad}");
        }
    }

    #[test]
    fn datacenters_are_lower_cased() {
        assert_eq!("DC1".parse::<Datacenter>().unwrap().as_str(), "dc1");
        assert!("a b".parse::<Datacenter>().is_err());
    }

    #[test]
    fn cluster_ids_are_version_four_uuids() {
        let id = ClusterId::from_random(u128::MAX);
        assert_eq!(id.as_str(), "ffffffff-ffff-4fff-bfff-ffffffffffff");
        assert!(is_uuid(&uuid_text(0)));
        assert!(!is_uuid("ffffffff-ffff-4fff-bfff-fffffffffff"));
    }

    #[test]
    fn dns_labels_are_letters_digits_and_hyphens() {
        assert!(is_dns_label("web-1"));
        assert!(!is_dns_label("web_1"));
        assert!(!is_dns_label(""));
        assert!(!is_dns_label(&"a".repeat(64)));
        assert!(hidden_from_dns("web.v1").unwrap().starts_with("invalid characters"));
        assert!(hidden_from_dns(&"a".repeat(64)).unwrap().starts_with("it being too long"));
        assert_eq!(hidden_from_dns("my_Web-1"), None);
    }
}
