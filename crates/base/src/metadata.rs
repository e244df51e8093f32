//! Parses a machine's metadata, which `MachineMetadata=` in a unit refers to.

use std::collections::BTreeMap;

/// The keys and values that describe a machine.
pub type Metadata = BTreeMap<String, String>;

/// A string that is not a list of `key=value` pairs.
#[derive(Debug, thiserror::Error)]
#[error("`{0}` is not valid metadata: use key=value pairs separated by commas, as in role=web,disk=ssd")]
pub struct InvalidMetadata(pub String);

/// Parses comma-separated pairs, as in `role=web,disk=ssd`.
pub fn parse_pairs(text: &str) -> Result<Metadata, InvalidMetadata> {
    let pair = |word: &str| {
        let (key, value) = word.split_once('=').filter(|(key, _)| !key.is_empty())?;
        Some((key.to_owned(), value.to_owned()))
    };
    let pairs: Option<Metadata> = text.split(',').map(pair).collect();
    pairs.ok_or_else(|| InvalidMetadata(text.to_owned()))
}
