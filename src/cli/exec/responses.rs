//! Prints the nodes' responses to a remote exec job as they arrive.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use corediscover_catalog::remote_exec::{Announcement, Answer};
use corediscover_client::Reply;
use corediscover_host::hint::HINT_PREFIX;
use corediscover_lock::Keys;
use tokio::time::{Instant, timeout_at};

use crate::cli::connection::explain;
use crate::cli::{EXIT_SUCCESS, Output};

/// Exit code when a command failed or did not finish, as in Consul.
const EXIT_COMMAND_FAILED: u8 = 2;
/// Wait time of each blocking query for new responses.
const QUERY_WAIT: &str = "5s";
/// Prefix of a node's output lines.
const OUTPUT_PREFIX: &str = "   ";
/// Prefix of status lines about a node.
const STATUS_PREFIX: &str = "==>";

/// The responses received so far.
pub(super) struct Responses<'a> {
    keys: &'a Keys<'a>,
    announced: &'a Announcement,
    wait: Duration,
    is_verbose: bool,
    /// Keys that have already been printed.
    printed: BTreeSet<String>,
    /// Index of the last key listing, for the next blocking query.
    index: u64,
    acknowledged: usize,
    ended: usize,
    has_failed: bool,
}

impl<'a> Responses<'a> {
    pub(super) fn new(
        keys: &'a Keys<'a>,
        announced: &'a Announcement,
        wait: Duration,
        is_verbose: bool,
    ) -> Self {
        Self {
            keys,
            announced,
            wait,
            is_verbose,
            printed: BTreeSet::new(),
            index: 0,
            acknowledged: 0,
            ended: 0,
            has_failed: false,
        }
    }

    /// Prints responses until none arrives within the timeout. Returns the exit code.
    pub(super) async fn print(mut self, output: &mut Output) -> anyhow::Result<u8> {
        let begin = Instant::now();
        let mut last_response = begin;
        loop {
            let is_working = self.acknowledged > self.ended;
            let idle_timeout = if is_working { self.wait.saturating_mul(2) } else { self.wait };
            let Ok(news) = timeout_at(last_response + idle_timeout, self.news()).await else { break };
            for (node, response, key) in news? {
                self.print_one(&node, response, &key, output).await?;
                self.printed.insert(key);
                last_response = Instant::now();
            }
        }
        let (ended, acknowledged) = (self.ended, self.acknowledged);
        output.data(&format!("{ended} / {acknowledged} node(s) completed / acknowledged\n"))?;
        if self.is_verbose {
            output.data(&format!("Completed in {:.2} seconds\n", begin.elapsed().as_secs_f64()))?;
        }
        if acknowledged == 0 {
            output.note(&format!(
                "{HINT_PREFIX}remote execution only works on agents configured with `disable_remote_exec = false`"
            ));
        }
        let is_fine = !self.has_failed && ended >= acknowledged;
        Ok(if is_fine { EXIT_SUCCESS } else { EXIT_COMMAND_FAILED })
    }

    /// Waits for keys that have not been printed yet. Each node's keys are returned in chronological order.
    async fn news(&mut self) -> anyhow::Result<Vec<(String, Answer, String)>> {
        let index = self.index.to_string();
        let mut query: Vec<(&str, &str)> = self.keys.query.clone();
        query.extend([("keys", ""), ("separator", ""), ("index", index.as_str()), ("wait", QUERY_WAIT)]);
        let listed = self.keys.client.kv_get(&self.announced.folder(), &query).await;
        let listed = explain(listed.and_then(Reply::accepted), "Failed to read results")?;
        self.index = listed.index().unwrap_or(0);
        let keys: Vec<String> =
            serde_json::from_slice(&listed.body).context("cannot parse the agent's key list")?;
        let new = keys.into_iter().filter(|key| !self.printed.contains(key));
        let mut news: Vec<_> = new
            .filter_map(|key| {
                let (node, response) = self.announced.answer(&key)?;
                Some((node.to_owned(), response, key))
            })
            .collect();
        news.sort();
        Ok(news)
    }

    async fn print_one(
        &mut self,
        node: &str,
        response: Answer,
        key: &str,
        output: &mut Output,
    ) -> anyhow::Result<()> {
        let value = self.value(key).await?;
        match response {
            Answer::Acknowledged => {
                self.acknowledged += 1;
                if self.is_verbose {
                    output.bytes(&marked(STATUS_PREFIX, node, b"acknowledged"))?;
                }
            }
            Answer::Output if !value.is_empty() => output.bytes(&marked(OUTPUT_PREFIX, node, &value))?,
            Answer::Output if self.is_verbose => {
                output.bytes(&marked(STATUS_PREFIX, node, b"heartbeat received"))?;
            }
            Answer::Output => {}
            Answer::Ended => {
                self.ended += 1;
                let code = String::from_utf8_lossy(&value).into_owned();
                self.has_failed |= code != "0";
                let text = format!("finished with exit code {code}");
                output.bytes(&marked(STATUS_PREFIX, node, text.as_bytes()))?;
            }
        }
        Ok(())
    }

    async fn value(&self, key: &str) -> anyhow::Result<Bytes> {
        let mut query: Vec<(&str, &str)> = self.keys.query.clone();
        query.push(("raw", ""));
        let read = self.keys.client.kv_get(key, &query).await;
        Ok(explain(read.and_then(Reply::accepted), "Failed to read results")?.body)
    }
}

/// Prefixes each line with the node name. As in Consul, trailing whitespace is dropped.
fn marked(mark: &str, node: &str, text: &[u8]) -> Vec<u8> {
    let mut lines = Vec::new();
    for line in text.split(|byte| *byte == b'\n') {
        lines.extend_from_slice(format!("{mark} {node}: ").as_bytes());
        lines.extend_from_slice(line);
        lines.push(b'\n');
    }
    let length = lines.trim_ascii_end().len();
    lines.truncate(length);
    lines.push(b'\n');
    lines
}

#[cfg(test)]
mod tests {
    use super::{OUTPUT_PREFIX, STATUS_PREFIX, marked};

    #[test]
    fn each_line_is_prefixed_with_the_node_name() {
        for (mark, text, printed) in [
            (OUTPUT_PREFIX, "a\nb\n", "    web: a\n    web: b\n    web:\n"),
            (OUTPUT_PREFIX, "a\n\nb", "    web: a\n    web: \n    web: b\n"),
            (STATUS_PREFIX, "finished with exit code 0", "==> web: finished with exit code 0\n"),
        ] {
            assert_eq!(String::from_utf8(marked(mark, "web", text.as_bytes())).unwrap(), printed);
        }
    }
}
