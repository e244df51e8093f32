//! Looks up this machine's users and groups. A static binary cannot use NSS, so only the local files are read.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;

use crate::hint::fault;

const USERS: &str = "/etc/passwd";
const GROUPS: &str = "/etc/group";

/// Resolves a user name or numeric id to a UID.
///
/// # Errors
/// If there is no such user.
pub fn user(name: &str) -> anyhow::Result<u32> {
    number(name, Path::new(USERS), "user")
}

/// Resolves a group name or numeric id to a GID.
///
/// # Errors
/// If there is no such group.
pub fn group(name: &str) -> anyhow::Result<u32> {
    number(name, Path::new(GROUPS), "group")
}

/// The GID of a group of the operating system. Fedora CoreOS and Flatcar list some of those outside /etc.
pub fn system_group(name: &str) -> Option<u32> {
    let files = [GROUPS, "/usr/lib/group", "/usr/share/baselayout/group"];
    files.into_iter().find_map(|file| number(name, Path::new(file), "group").ok())
}

/// The name of each user; empty if the list of users cannot be read. The first name of a UID takes precedence.
pub fn names_by_uid() -> BTreeMap<u32, String> {
    let bytes = std::fs::read(USERS).unwrap_or_default();
    let parse = |line: &str| {
        let (name, rest) = line.split_once(':')?;
        Some((rest.split(':').nth(1)?.parse::<u32>().ok()?, name.to_owned()))
    };
    String::from_utf8_lossy(&bytes).lines().rev().filter_map(parse).collect()
}

fn number(name: &str, file: &Path, kind: &str) -> anyhow::Result<u32> {
    if let Ok(number) = name.parse() {
        return Ok(number);
    }
    let text = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let text = String::from_utf8_lossy(&text);
    let number = entry(&text, name).and_then(|fields| fields.get(2)?.parse().ok());
    number.ok_or_else(|| {
        fault(
            format!("there is no {kind} {name}"),
            format!("use a name that is listed in {}", file.display()),
        )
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
    fn resolves_names_and_ids_and_rejects_unknown_names() {
        assert_eq!((user("root").unwrap(), group("root").unwrap()), (0, 0));
        assert_eq!((user("1234").unwrap(), group("4321").unwrap()), (1234, 4321));
        let error = format!("{:#}", user("nobody-here").unwrap_err());
        assert!(error.contains("there is no user nobody-here") && error.contains("/etc/passwd"), "{error}");
    }
}
