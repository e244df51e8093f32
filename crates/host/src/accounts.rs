//! The users and groups of this machine. A static binary cannot ask other sources than the machine's own files.

use std::path::Path;

use anyhow::Context as _;

use crate::hint::fault;

const USERS: &str = "/etc/passwd";
const GROUPS: &str = "/etc/group";

/// The number of a user, who is given by name or number.
///
/// # Errors
/// If there is no such user.
pub fn user(name: &str) -> anyhow::Result<u32> {
    number(name, Path::new(USERS), "user")
}

/// The number of a group, which is given by name or number.
///
/// # Errors
/// If there is no such group.
pub fn group(name: &str) -> anyhow::Result<u32> {
    number(name, Path::new(GROUPS), "group")
}

fn number(name: &str, file: &Path, kind: &str) -> anyhow::Result<u32> {
    if let Ok(number) = name.parse() {
        return Ok(number);
    }
    let text = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let text = String::from_utf8_lossy(&text);
    let number = entry(&text, name).and_then(|fields| fields.get(2)?.parse().ok());
    number.ok_or_else(|| {
        fault(format!("there is no {kind} {name}"), format!("{} lists those of this machine", file.display()))
    })
}

/// The fields of the line for a name, such as `corediscover:x:998:997::/:/bin/false`.
pub(super) fn entry<'a>(text: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let mut lines = text.lines().map(|line| line.split(':').collect::<Vec<_>>());
    lines.find(|fields| fields.first() == Some(&name))
}

#[cfg(test)]
mod tests {
    use super::{group, user};

    #[test]
    fn names_and_numbers_are_found_and_others_are_refused() {
        assert_eq!((user("root").unwrap(), group("root").unwrap()), (0, 0));
        assert_eq!((user("1234").unwrap(), group("4321").unwrap()), (1234, 4321));
        let error = format!("{:#}", user("nobody-here").unwrap_err());
        assert!(error.contains("there is no user nobody-here") && error.contains("/etc/passwd"), "{error}");
    }
}
