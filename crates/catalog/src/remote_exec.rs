//! Consul's protocol for remote `exec`: a user event announces a job that is stored in a KV entry, and each
//! node writes its results to entries next to it.
//!
//! All these entries belong to the job's session, and cannot be written once the session is invalidated.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::encoding::go;

/// Name of the user event that announces a job.
pub const EVENT: &str = "_rexec";
/// The default key prefix.
pub const PREFIX: &str = "_rexec";

/// The event's payload, which locates the job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Announcement {
    /// The key prefix.
    pub prefix: String,
    /// The job's session.
    pub session: String,
}

impl Announcement {
    /// The common prefix of all the job's keys.
    pub fn folder(&self) -> String {
        format!("{}/{}/", self.prefix.trim_matches('/'), self.session)
    }

    /// The key of the job.
    pub fn job(&self) -> String {
        format!("{}job", self.folder())
    }

    /// The key with which a node acknowledges the job.
    pub fn acknowledgement(&self, node: &str) -> String {
        format!("{}{node}/ack", self.folder())
    }

    /// The key of one chunk of a node's output. An empty chunk is a heartbeat.
    pub fn output(&self, node: &str, number: u32) -> String {
        format!("{}{node}/out/{number:05x}", self.folder())
    }

    /// The key of the command's exit code on a node.
    pub fn exit_code(&self, node: &str) -> String {
        format!("{}{node}/exit", self.folder())
    }

    /// Parses a key into the node name and the kind of result; `None` for the job itself and for unrelated
    /// keys.
    pub fn answer<'a>(&self, key: &'a str) -> Option<(&'a str, Answer)> {
        let own = key.strip_prefix(&self.folder())?;
        if let Some(node) = own.strip_suffix("/ack") {
            return Some((node, Answer::Acknowledged));
        }
        if let Some(node) = own.strip_suffix("/exit") {
            return Some((node, Answer::Ended));
        }
        own.rsplit_once("/out/").map(|(node, _)| (node, Answer::Output))
    }
}

/// The kind of result in a key. Variants are in chronological order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// The node has received the job.
    Acknowledged,
    /// The value is a chunk of the output.
    Output,
    /// The value is the exit code.
    Ended,
}

/// The job for the nodes to run: a shell command, a program with its arguments, or a script.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Job {
    /// A shell command line.
    pub command: String,
    /// A program and its arguments.
    pub args: Option<Vec<String>>,
    /// The content of an executable file.
    #[serde(serialize_with = "go::bytes", deserialize_with = "bytes")]
    pub script: Vec<u8>,
    /// Nanoseconds without output after which a node sends a heartbeat.
    pub wait: u64,
}

impl Job {
    /// The time without output after which a node sends a heartbeat.
    pub fn silence(&self) -> Duration {
        Duration::from_nanos(self.wait)
    }
}

/// Reads a byte slice as Go writes it.
fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text: Option<String> = Option::deserialize(deserializer)?;
    BASE64.decode(text.unwrap_or_default()).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::{Announcement, Answer, Job};

    #[test]
    fn a_job_is_written_and_read_as_consul_does() {
        let shell = r#"{"Command":"uptime","Args":null,"Script":null,"Wait":2000000000}"#;
        let job = Job { command: "uptime".to_owned(), wait: 2_000_000_000, ..Job::default() };
        assert_eq!(serde_json::to_string(&job).unwrap(), shell);
        assert_eq!(serde_json::from_str::<Job>(shell).unwrap(), job);
        let script: Job = serde_json::from_str(r#"{"Command":"","Script":"aGk=","Wait":1}"#).unwrap();
        assert_eq!((script.script.as_slice(), script.args), (&b"hi"[..], None));
    }

    #[test]
    fn result_keys_encode_the_node_and_the_kind_of_result() {
        let job = Announcement { prefix: "_rexec".to_owned(), session: "s1".to_owned() };
        assert_eq!(job.job(), "_rexec/s1/job");
        for (key, written, answer) in [
            (job.acknowledgement("web.1"), "_rexec/s1/web.1/ack", Answer::Acknowledged),
            (job.output("web.1", 17), "_rexec/s1/web.1/out/00011", Answer::Output),
            (job.exit_code("web.1"), "_rexec/s1/web.1/exit", Answer::Ended),
        ] {
            assert_eq!(key, written);
            assert_eq!(job.answer(&key), Some(("web.1", answer)));
        }
        assert_eq!(job.answer("_rexec/s1/job"), None);
        assert_eq!(job.answer("_rexec/s2/web.1/ack"), None);
    }
}
