//! Edits the `dns` list in Docker's daemon.json. Everything else in the file stays as it is, byte for byte.

use std::net::IpAddr;
use std::ops::Range;

use serde_json::Value;

/// Docker's configuration file. dockerd reads it only when it starts.
pub const DAEMON_FILE: &str = "/etc/docker/daemon.json";
/// Marker file with the [start id](start_of) of a dockerd that started before our setting was written, and so
/// must be restarted. It is in the resolver's directory because the unit may write there; the resolver only
/// reads `*.conf`. Like all of `/run`, it does not survive a reboot.
pub const UNREAD: &str = "/run/systemd/resolved.conf.d/01-consul-containers.dockerd";
/// Marker file with the start id of a dockerd that still gives containers our address after it was removed
/// from the file, because Docker keeps the old DNS address until it restarts. Until then, the resolver must
/// keep answering there. In the same directory as [`UNREAD`].
pub const TOLD: &str = "/run/systemd/resolved.conf.d/01-consul-containers.told";
/// The `systemctl show` flag that prints the properties for [`start_of`].
pub const START_FLAG: &str = "--property=InvocationID,ExecMainStartTimestampMonotonic";
/// Default address of Docker's bridge.
pub const BRIDGE_ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(172, 17, 0, 1));

/// Why the file cannot be edited.
#[derive(Debug, thiserror::Error)]
pub enum DaemonFileError {
    /// Invalid JSON, which dockerd would reject too. The error has line and column.
    #[error("it is not valid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The outermost value is not an object.
    #[error("it is JSON, but not an object")]
    NotAnObject,
    /// `dns` is not a list of strings.
    #[error("`dns` is not a list of addresses")]
    NotAList,
}

/// Returns an id that distinguishes a unit's current start from its other starts since boot. systemd before
/// 232 has no `InvocationID`, so the start time of the main process is used instead.
pub fn start_of(shown: &str) -> &str {
    let value = |name: &str| {
        let found = shown.lines().find_map(|line| line.strip_prefix(name));
        found.filter(|value| !value.is_empty())
    };
    value("InvocationID=").or_else(|| value("ExecMainStartTimestampMonotonic=")).unwrap_or_default()
}

/// Returns the file's content with `address` first in the `dns` list, or `None` if it is already first.
///
/// # Errors
/// If the file is invalid, in which case dockerd would reject it too.
pub fn with_server(text: &str, address: IpAddr) -> Result<Option<String>, DaemonFileError> {
    let address = address.to_string();
    if text.trim().is_empty() {
        return Ok(Some(fresh(&address)));
    }
    let members = members(text)?;
    let Some(dns) = members.iter().find(|member| member.key == "dns") else {
        let Some(first) = members.first() else { return Ok(Some(fresh(&address))) };
        let start = text.find('{').map_or(0, |brace| brace + 1);
        let blanks = &text[start..first.start];
        let (before, behind) = text.split_at(first.start);
        return Ok(Some(format!("{before}\"dns\": [\"{address}\"],{blanks}{behind}")));
    };
    let before = dns.list(text)?;
    let others = before.iter().filter(|entry| **entry != address);
    let list: Vec<String> = std::iter::once(&address).chain(others).cloned().collect();
    Ok((list != before).then(|| replaced(text, dns.value.clone(), &list_text(&list))))
}

/// Returns the file's text without `address` in `dns`; `None` if it is not there.
///
/// # Errors
/// As [`with_server`].
pub fn without_server(text: &str, address: IpAddr) -> Result<Option<String>, DaemonFileError> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    let members = members(text)?;
    let Some(at) = members.iter().position(|member| member.key == "dns") else { return Ok(None) };
    let dns = &members[at];
    let before = dns.list(text)?;
    let left: Vec<String> = before.iter().filter(|entry| **entry != address.to_string()).cloned().collect();
    if left.len() == before.len() {
        return Ok(None);
    }
    if !left.is_empty() {
        return Ok(Some(replaced(text, dns.value.clone(), &list_text(&left))));
    }
    let cut = match (members.get(at + 1), at.checked_sub(1).map(|before| &members[before])) {
        (Some(next), _) => dns.start..next.start,
        (None, Some(previous)) => previous.value.end..dns.value.end,
        (None, None) => dns.start..dns.value.end,
    };
    Ok(Some(replaced(text, cut, "")))
}

/// Whether the file contains only our setting, exactly as [`with_server`] writes it to an empty file. Such a
/// file can be deleted.
pub fn is_all_ours(text: &str, address: IpAddr) -> bool {
    text == fresh(&address.to_string())
}

/// The configured address of Docker's bridge (`bip`).
///
/// # Errors
/// As [`with_server`].
pub fn bridge(text: &str) -> Result<Option<IpAddr>, DaemonFileError> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    let value: Value = serde_json::from_str(text)?;
    let address = value.get("bip").and_then(Value::as_str).and_then(|bip| bip.split('/').next());
    Ok(address.and_then(|address| address.parse().ok()))
}

fn fresh(address: &str) -> String {
    format!("{{\n  \"dns\": [\"{address}\"]\n}}\n")
}

fn list_text(list: &[String]) -> String {
    let entries: Vec<String> = list.iter().map(|entry| Value::from(entry.as_str()).to_string()).collect();
    format!("[{}]", entries.join(", "))
}

fn replaced(text: &str, range: Range<usize>, new: &str) -> String {
    format!("{}{new}{}", &text[..range.start], &text[range.end..])
}

/// A `"key": value` pair of the outermost object.
struct Member {
    key: String,
    /// Position of the key.
    start: usize,
    value: Range<usize>,
}

impl Member {
    fn list(&self, text: &str) -> Result<Vec<String>, DaemonFileError> {
        serde_json::from_str(&text[self.value.clone()]).map_err(|_| DaemonFileError::NotAList)
    }
}

/// The key-value pairs of the outermost object, in order.
fn members(text: &str) -> Result<Vec<Member>, DaemonFileError> {
    if !serde_json::from_str::<Value>(text)?.is_object() {
        return Err(DaemonFileError::NotAnObject);
    }
    // The JSON is valid, so only the positions have to be found.
    let bytes = text.as_bytes();
    let mut found = Vec::new();
    let mut at = text.find('{').map_or(0, |brace| brace + 1);
    loop {
        at = skip(bytes, at, |byte| byte.is_ascii_whitespace() || byte == b',');
        if bytes.get(at).is_none_or(|byte| *byte != b'"') {
            return Ok(found);
        }
        let start = at;
        at = end_of_value(bytes, at);
        let key = serde_json::from_str(&text[start..at])?;
        at = skip(bytes, at, |byte| byte.is_ascii_whitespace() || byte == b':');
        let value = at..end_of_value(bytes, at);
        at = value.end;
        found.push(Member { key, start, value });
    }
}

fn skip(bytes: &[u8], mut at: usize, of: impl Fn(u8) -> bool) -> usize {
    while bytes.get(at).is_some_and(|byte| of(*byte)) {
        at += 1;
    }
    at
}

/// The end of the value at `start`. The JSON must be valid.
fn end_of_value(bytes: &[u8], start: usize) -> usize {
    let (mut depth, mut at) = (0_usize, start);
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => {
                at += 1;
                while bytes.get(at).is_some_and(|byte| *byte != b'"') {
                    at += if bytes[at] == b'\\' { 2 } else { 1 };
                }
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            // A number, a literal, or a separator inside a list or an object.
            _ => {
                let word = depth == 0;
                at = skip(bytes, at + 1, |byte| {
                    word && (byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
                });
                if word {
                    return at;
                }
                continue;
            }
        }
        at += 1;
        if depth == 0 {
            return at.min(bytes.len());
        }
    }
    bytes.len()
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{bridge, is_all_ours, with_server, without_server};

    fn ours() -> IpAddr {
        "169.254.53.1".parse().unwrap()
    }

    #[track_caller]
    fn check(before: &str, after: &str) {
        assert_eq!(with_server(before, ours()).unwrap().as_deref(), Some(after));
        assert_eq!(with_server(after, ours()).unwrap(), None, "a second time changes nothing");
    }

    #[test]
    fn preserves_rest_of_file_and_restores_it_on_removal() {
        for (before, after) in [
            (
                "{\n    \"bip\": \"172.17.42.1/24\"\n}\n",
                "{\n    \"dns\": [\"169.254.53.1\"],\n    \"bip\": \"172.17.42.1/24\"\n}\n",
            ),
            (
                "{\"a\":{\"dns\":[\"x\"]},\"b\":[1,2]}",
                "{\"dns\": [\"169.254.53.1\"],\"a\":{\"dns\":[\"x\"]},\"b\":[1,2]}",
            ),
            (
                "{\t\"x\\\"\": -1.5e3, \"y\": null}",
                "{\t\"dns\": [\"169.254.53.1\"],\t\"x\\\"\": -1.5e3, \"y\": null}",
            ),
            (
                "{\"a\": 1, \"dns\": [\"10.0.0.2\"], \"b\": 2}",
                "{\"a\": 1, \"dns\": [\"169.254.53.1\", \"10.0.0.2\"], \"b\": 2}",
            ),
        ] {
            check(before, after);
            assert_eq!(without_server(after, ours()).unwrap().as_deref(), Some(before));
            assert_eq!(without_server(before, ours()).unwrap(), None);
        }
    }

    #[test]
    fn a_file_with_only_our_setting_is_recognised() {
        let text = with_server("", ours()).unwrap().unwrap();
        assert_eq!(text, "{\n  \"dns\": [\"169.254.53.1\"]\n}\n");
        assert!(is_all_ours(&text, ours()) && !is_all_ours("{\"dns\": [\"169.254.53.1\"]}", ours()));
        check("{ }", &text);
        check("{\"dns\": []}", "{\"dns\": [\"169.254.53.1\"]}");
        assert_eq!(
            without_server("{\"a\": 1, \"dns\": [\"169.254.53.1\"]}", ours()).unwrap().unwrap(),
            "{\"a\": 1}"
        );
    }

    #[test]
    fn rejects_invalid_file_with_line_and_column() {
        let error = with_server("{\n  \"bip\": 1,\n}", ours()).unwrap_err().to_string();
        assert!(error.contains("line 3 column 1"), "{error}");
        assert!(with_server("[]", ours()).is_err());
        assert!(with_server("{\"dns\": \"10.0.0.1\"}", ours()).is_err());
        assert!(without_server("{\"dns\": [1]}", ours()).is_err());
    }

    #[test]
    fn the_bridges_address_is_read_from_bip() {
        assert_eq!(bridge("{\"bip\": \"172.17.42.1/24\"}").unwrap(), Some("172.17.42.1".parse().unwrap()));
        assert_eq!(bridge("{}").unwrap(), None);
    }
}
