//! What `exec` and the agents tell each other, in the form of Consul: a user event announces a job, which stands in a key, and
//! each node answers in keys beside it.
//!
//! All these keys belong to the session of the job. Once that has ended, nobody can write them any more.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use super::api::go;

/// Name of the user event that announces a job.
pub const EVENT: &str = "_rexec";
/// The first part of the keys, unless another one is asked for.
pub const PREFIX: &str = "_rexec";

/// The payload of the event: where the job is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Announcement {
    /// The first part of the keys.
    pub prefix: String,
    /// The session that they belong to.
    pub session: String,
}

impl Announcement {
    /// The beginning of all keys.
    pub fn folder(&self) -> String {
        format!("{}/{}/", self.prefix.trim_matches('/'), self.session)
    }

    /// The key of the job.
    pub fn job(&self) -> String {
        format!("{}job", self.folder())
    }

    /// The key by which a node says that it has the job.
    pub fn acknowledgement(&self, node: &str) -> String {
        format!("{}{node}/ack", self.folder())
    }

    /// The key of a part of a node's output. An empty part is a sign of life.
    pub fn output(&self, node: &str, number: u32) -> String {
        format!("{}{node}/out/{number:05x}", self.folder())
    }

    /// The key of the command's exit code on a node.
    pub fn exit_code(&self, node: &str) -> String {
        format!("{}{node}/exit", self.folder())
    }

    /// What a key says, and about which node; `None` for the job, and for keys of somebody else.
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

/// What the key of an answer says, in the order in which it happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// The node has the job.
    Acknowledged,
    /// The value is a part of the output.
    Output,
    /// The value is the exit code.
    Ended,
}

/// What the nodes are to run: a command, a program with its arguments, or a script.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Job {
    /// A text for a shell.
    pub command: String,
    /// A program and its arguments.
    pub args: Option<Vec<String>>,
    /// The content of a file that can be run.
    #[serde(serialize_with = "go::bytes", deserialize_with = "bytes")]
    pub script: Vec<u8>,
    /// Nanoseconds after which a node without output gives a sign of life.
    pub wait: u64,
}

impl Job {
    /// Time after which a node without output gives a sign of life.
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
    fn keys_tell_what_a_node_has_answered() {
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
