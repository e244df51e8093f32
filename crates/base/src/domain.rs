//! The cluster's DNS domain.

use std::str::FromStr;

use crate::names::{DNS_LABEL_BYTES_MAX, DOMAIN_BYTES_MAX};

/// Maximum length of a DNS name in bytes, without the trailing dot.
const NAME_BYTES_MAX: usize = 253;

/// A string that is not a valid domain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a domain: use labels of letters, digits and inner hyphens, separated by dots, of at most \
     {DOMAIN_BYTES_MAX} bytes"
)]
pub struct DomainError(String);

/// The domain that the agents' DNS serves, without a final dot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Domain(String);

impl Domain {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it is the agent's default.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Domain {
    fn default() -> Self {
        Self("consul".to_owned())
    }
}

impl FromStr for Domain {
    type Err = DomainError;
    fn from_str(text: &str) -> Result<Self, DomainError> {
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        if name.len() <= DOMAIN_BYTES_MAX && is_domain_name(&name) {
            Ok(Self(name))
        } else {
            Err(DomainError(text.to_owned()))
        }
    }
}

/// Whether the text is a DNS name: labels of letters, digits and inner hyphens.
pub fn is_domain_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=DNS_LABEL_BYTES_MAX).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    name.len() <= NAME_BYTES_MAX && name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::Domain;

    #[test]
    fn validates_domain_labels_and_length() {
        assert_eq!("Corp.Example.".parse::<Domain>().unwrap().as_str(), "corp.example");
        for wrong in ["", ".", "a..b", "-a", "a b", "~consul"] {
            assert!(wrong.parse::<Domain>().is_err(), "{wrong}");
        }
        let long = |bytes: usize| format!("{}.example", vec!["a"; (bytes - 7) / 2].join("."));
        assert_eq!(long(199).len(), 199);
        assert!(long(199).parse::<Domain>().is_ok());
        assert!(long(201).parse::<Domain>().is_err(), "the agent rejects 200 bytes and more");
    }
}
