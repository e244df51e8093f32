//! Tables that list every key of a configuration format and its level of support.

/// How a key is handled when its value enables something. Values that enable nothing are always accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// The key is implemented.
    Works,
    /// The key is ignored with a warning, because the program works without it.
    NoEffect,
    /// The key is rejected at startup, with this reason.
    NotSupported(&'static str),
}

/// Keys and their level of support. Nested keys are written as dotted paths.
pub type Keys = &'static [(&'static str, Support)];

/// The result of looking up a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Row {
    /// A key, with its canonical name.
    Key(&'static str, Support),
    /// A group that contains other keys.
    Group,
    /// There is no such key.
    Unknown,
}

/// Looks up a key, ignoring case.
pub fn find(keys: Keys, key: &str) -> Row {
    if let Some((name, support)) = keys.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)) {
        return Row::Key(name, *support);
    }
    let is_group = keys.iter().any(|(name, _)| {
        let start = name.as_bytes().get(..key.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(key.as_bytes()))
            && name.as_bytes().get(key.len()) == Some(&b'.')
    });
    if is_group { Row::Group } else { Row::Unknown }
}
