//! Parses the responses of etcd's v2 API.

use anyhow::{Context as _, Result, anyhow, bail};
use corediscover_election::{Revision, View};
use corediscover_host::hint::fault;
use serde::Deserialize;

use crate::keys::{Keys, Pair, view_of};

/// The key or one of its parents does not exist.
pub(super) const KEY_NOT_FOUND: u32 = 100;
/// The key does not match `prevIndex` or `prevValue`.
pub(super) const COMPARE_FAILED: u32 = 101;
/// The key is a directory.
const NOT_A_FILE: u32 = 102;
/// A parent of the key is a value.
const NOT_A_DIRECTORY: u32 = 104;
/// The key exists although `prevExist=false` was given.
pub(super) const KEY_EXISTS: u32 = 105;
/// etcd requires a user, or the user lacks the permission.
const UNAUTHORIZED: u32 = 110;
/// The events since `waitIndex` are no longer available; etcd keeps the last thousand.
pub(super) const INDEX_CLEARED: u32 = 401;

/// A node in etcd's tree: a value or a directory.
#[derive(Debug, Deserialize)]
pub(super) struct Node {
    /// Absent only for the root.
    #[serde(default)]
    pub(super) key: String,
    #[serde(default)]
    pub(super) dir: bool,
    pub(super) value: Option<String>,
    #[serde(default)]
    nodes: Vec<Node>,
    #[serde(default, rename = "createdIndex")]
    created: Revision,
    #[serde(default, rename = "modifiedIndex")]
    pub(super) modified: Revision,
}

/// The response to a successful request, or an event.
#[derive(Debug, Deserialize)]
pub(super) struct Response {
    pub(super) node: Node,
    #[serde(rename = "prevNode")]
    previous: Option<Node>,
}

impl Response {
    /// Whether the event changed anything. Before etcd 2.3, every renewal of a claim is an event without a change.
    pub(super) fn is_news(&self) -> bool {
        self.node.dir || self.previous.as_ref().is_none_or(|previous| previous.value != self.node.value)
    }
}

/// An error from etcd.
#[derive(Debug, Deserialize)]
pub(super) struct Fault {
    #[serde(rename = "errorCode")]
    pub(super) code: u32,
    #[serde(default)]
    message: String,
    #[serde(default)]
    cause: String,
    /// etcd's index at that time.
    #[serde(default)]
    pub(super) index: Revision,
}

/// A parsed response.
#[derive(Debug)]
pub(super) enum ParsedResponse {
    Done(Response),
    Refused(Fault),
    /// The server closed a long poll without sending an event.
    Empty,
    /// Not a v2 API response: the API is not served here, or another program is listening.
    Foreign,
}

/// Parses a response from `/v2/keys`.
///
/// # Errors
/// If a successful response cannot be parsed.
pub(super) fn read(status: u16, body: &[u8]) -> Result<ParsedResponse> {
    if (200..300).contains(&status) {
        if body.iter().all(u8::is_ascii_whitespace) {
            return Ok(ParsedResponse::Empty);
        }
        return Ok(ParsedResponse::Done(
            serde_json::from_slice(body).context("cannot parse etcd's response")?,
        ));
    }
    Ok(serde_json::from_slice(body).map_or(ParsedResponse::Foreign, ParsedResponse::Refused))
}

impl Fault {
    /// The error message for the user; `key` is the requested key.
    pub(super) fn error(&self, key: &str) -> anyhow::Error {
        let cause = if self.cause.is_empty() { key } else { &self.cause };
        let text = format!("etcd rejected the request: {} ({cause}, error {})", self.message, self.code);
        let advice = match self.code {
            NOT_A_FILE => "another program created this key as a directory: choose another --prefix",
            NOT_A_DIRECTORY => "a part of the prefix is a value in this etcd: choose another --prefix",
            UNAUTHORIZED => {
                "specify an etcd user with --etcd-user-file, or let guests read and write below the prefix: `etcdctl role grant guest`"
            }
            _ => return anyhow!(text),
        };
        fault(text, advice)
    }
}

/// All values at and below a node.
#[derive(Debug, Default)]
pub(super) struct Tree {
    pub(super) pairs: Vec<Pair>,
    directories: Vec<String>,
}

impl Tree {
    fn of(node: Node) -> Self {
        let mut tree = Self::default();
        let mut waiting = vec![node];
        while let Some(node) = waiting.pop() {
            waiting.extend(node.nodes);
            if node.dir {
                tree.directories.push(node.key);
            } else if let Some(value) = node.value {
                let (created, modified) = (node.created, node.modified);
                tree.pairs.push(Pair { key: node.key, value: value.into_bytes(), created, modified });
            }
        }
        tree
    }

    /// Fails if the key is a directory, which can neither be created nor replaced as a value.
    pub(super) fn refuse_directory(&self, key: &str) -> Result<()> {
        if self.directories.iter().any(|directory| directory == key) {
            return Err(fault(
                format!("{key} is a directory in this etcd"),
                "another program created it: choose another --prefix",
            ));
        }
        Ok(())
    }

    pub(super) fn value_at(&self, key: &str) -> Option<&Pair> {
        self.pairs.iter().find(|pair| pair.key == key)
    }

    /// Reads the claims and the certificate from the values.
    pub(super) fn view(&self, keys: &Keys) -> Result<View> {
        self.refuse_directory(&keys.cluster())?;
        view_of(keys.prefix(), &self.pairs, claim_revision)
    }
}

/// Parses the response to a request for all keys below the prefix; `None` if the v2 API is not served.
///
/// # Errors
/// If etcd reports an error, or the prefix cannot be used.
pub(super) fn tree_of(prefix: &str, status: u16, body: &[u8]) -> Result<Option<Tree>> {
    match read(status, body)? {
        ParsedResponse::Done(Response { node, .. }) if node.dir => Ok(Some(Tree::of(node))),
        ParsedResponse::Done(_) => {
            Err(fault(format!("{prefix} is a value in this etcd"), "choose another --prefix"))
        }
        ParsedResponse::Refused(fault) if fault.code == KEY_NOT_FOUND => Ok(Some(Tree::default())),
        ParsedResponse::Refused(fault) => Err(fault.error(prefix)),
        ParsedResponse::Foreign if status == 404 => Ok(None),
        ParsedResponse::Empty | ParsedResponse::Foreign => {
            bail!("cannot parse etcd's response (status {status})")
        }
    }
}

/// A claim's revision. Without leases, every renewal increases the keys' index, so the revision is instead a
/// hash of the claim's content and creation index.
pub(super) fn claim_revision(machine: &Pair, details: &Pair) -> Revision {
    use std::hash::{Hash as _, Hasher as _};
    let mut hasher = std::hash::DefaultHasher::new();
    (machine.created, &machine.value, &details.value).hash(&mut hasher);
    hasher.finish().cast_signed()
}

/// Parses etcd's response to a listing of `prefix` into the claims and the bootstrap certificate. Returns
/// `None` if this etcd does not serve the v2 API.
///
/// # Errors
/// If etcd rejected the request, the response cannot be parsed, or the keys at `prefix` hold another
/// program's data.
pub fn view_of_answer(prefix: &str, status: u16, body: &[u8]) -> Result<Option<View>> {
    tree_of(prefix, status, body)?.map(|tree| tree.view(&Keys::new(prefix))).transpose()
}

/// Fuzz target: parses arbitrary bytes as an event.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz_event(status: u16, body: &[u8]) {
    match read(status, body) {
        Ok(ParsedResponse::Done(event)) => drop(event.is_news()),
        Ok(ParsedResponse::Refused(fault)) => {
            assert_ne!(corediscover_host::hint::report(&fault.error("/p")), "");
        }
        Ok(ParsedResponse::Empty | ParsedResponse::Foreign) | Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use corediscover_election::View;

    use super::{ParsedResponse, read, view_of_answer};

    const EVENT: &str = r#"{"action": "compareAndSwap",
        "node": {"key": "/p/machines/a", "value": "10.0.0.1", "modifiedIndex": 9, "createdIndex": 4},
        "prevNode": {"key": "/p/machines/a", "value": "10.0.0.1", "modifiedIndex": 4, "createdIndex": 4}}"#;

    fn is_news(event: &str) -> bool {
        match read(200, event.as_bytes()).unwrap() {
            ParsedResponse::Done(response) => response.is_news(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn only_renewals_without_a_change_are_ignored() {
        assert!(!is_news(EVENT));
        assert!(is_news(&EVENT.replacen("10.0.0.1", "10.0.0.2", 1)));
        assert!(is_news(r#"{"action": "create", "node": {"key": "/p/cluster", "value": "x"}}"#));
        assert!(is_news(
            r#"{"action": "expire", "node": {"key": "/p/machines/a", "modifiedIndex": 9},
                "prevNode": {"key": "/p/machines/a", "value": "10.0.0.1"}}"#
        ));
        assert!(is_news(
            r#"{"action": "delete", "node": {"key": "/p", "dir": true}, "prevNode": {"key": "/p"}}"#
        ));
    }

    #[track_caller]
    fn refused(status: u16, body: &str, texts: &[&str]) {
        let report =
            corediscover_host::hint::report(&view_of_answer("/p", status, body.as_bytes()).unwrap_err());
        for text in texts {
            assert!(report.contains(text), "`{text}` is not in: {report}");
        }
    }

    #[test]
    fn etcd_errors_come_with_hints() {
        let error = |code: u32, message: &str| {
            format!(r#"{{"errorCode": {code}, "message": "{message}", "cause": "/p/x", "index": 7}}"#)
        };
        let missing = view_of_answer("/p", 404, error(100, "Key not found").as_bytes()).unwrap();
        assert_eq!(missing, Some(View::default()));
        assert_eq!(view_of_answer("/p", 404, b"404 page not found").unwrap(), None, "no v2 API here");
        refused(403, &error(102, "Not a file"), &["Not a file (/p/x, error 102)", "hint: ", "--prefix"]);
        refused(400, &error(104, "Not a directory"), &["error 104", "--prefix"]);
        refused(401, &error(110, "The request requires user authentication"), &["error 110", "role grant"]);
        refused(500, &error(300, "Raft Internal Error"), &["Raft Internal Error"]);
        refused(
            200,
            r#"{"action": "get", "node": {"key": "/p", "value": "x"}}"#,
            &["/p is a value", "hint: "],
        );
        refused(403, "<html>", &["cannot parse etcd's response (status 403)"]);
        let directory =
            r#"{"node": {"key": "/p", "dir": true, "nodes": [{"key": "/p/cluster", "dir": true}]}}"#;
        refused(200, directory, &["/p/cluster is a directory", "hint: ", "--prefix"]);
        refused(200, "<html>", &["cannot parse etcd's response"]);
    }
}
