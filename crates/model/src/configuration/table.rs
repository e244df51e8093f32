//! A table of all keys of a configuration, which says what becomes of each.

/// What becomes of a key that asks for something. A value that asks for nothing is always accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// It is carried out.
    Works,
    /// It is accepted with a warning: the program does its work without it.
    NoEffect,
    /// The program does not start, for this reason.
    NotSupported(&'static str),
    /// It protects the agent, and that is not carried out. Release 0.1 accepted it, so an agent with a data directory of that
    /// release still starts; others do not, for this reason.
    Protects(&'static str),
}

/// Keys and what becomes of them. Dots stand between the names of groups and keys.
pub type Keys = &'static [(&'static str, Support)];

/// A key's row in the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Row {
    /// It has this name in the table.
    Key(&'static str, Support),
    /// It has keys of its own.
    Group,
    /// There is no such key.
    Unknown,
}

/// Finds a key, whose name may be written in capitals.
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
