//! The state machine of a watch: builds each blocking query and detects changes in the responses.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::rows::{CheckRow, Entry, EventRow, Instance, NodeRow};
use super::{Question, Target, Watch};
use crate::encoding::go;

/// Backoff after the first failure (Consul's value). It grows with the square of the number of failures.
const RETRY: Duration = Duration::from_secs(5);
/// Maximum backoff.
const RETRY_MAX: Duration = Duration::from_mins(3);

/// The agent's HTTP response.
#[derive(Debug, Clone, Copy)]
pub struct Answer<'a> {
    /// The HTTP status.
    pub status: u16,
    /// `X-Consul-Index`.
    pub index: Option<u64>,
    pub body: &'a [u8],
}

/// The reason why a response cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AnswerError {
    /// An error status, in the wording of Consul's Go client.
    #[error("Unexpected response code: {0} ({1})")]
    Status(u16, String),
    /// The index is missing, so the next request could not block.
    #[error("the response has no X-Consul-Index header")]
    NoIndex,
    /// The body does not have the format that the API specifies.
    #[error("cannot parse the response")]
    Json(#[from] serde_json::Error),
}

/// HTTP status for a missing key.
const NOT_FOUND: u16 = 404;

/// A change to pass to the handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The `X-Consul-Index` of the response.
    pub index: u64,
    /// The current data, as compact JSON.
    pub json: Vec<u8>,
}

/// A running watch.
#[derive(Debug, Clone)]
pub struct Follower {
    watch: Watch,
    /// The next request blocks until the index differs from this one; 0 does not block.
    index: u64,
    /// The data last passed to the handler.
    reported: Option<Vec<u8>>,
    /// The ID of the last event passed to the handler.
    event: Option<String>,
    failures: u32,
}

impl Follower {
    pub fn new(watch: Watch) -> Self {
        Self { watch, index: 0, reported: None, event: None, failures: 0 }
    }

    /// Returns the next request. Its response may take as long as the maximum wait time of a blocking query.
    pub fn question(&self) -> Question<'_> {
        let mut question = self.watch.question();
        if self.index > 0 {
            question.query.push(("index", self.index.to_string()));
        }
        question
    }

    /// Processes a response and returns the change, if any. The first response always counts as a change.
    ///
    /// # Errors
    /// Fails if the response has an error status or is malformed.
    pub fn answered(&mut self, answer: Answer<'_>) -> Result<Option<Change>, AnswerError> {
        let is_key = matches!(self.watch.target, Target::Key(_) | Target::Prefix(_));
        let body = match answer.status {
            200 => Some(answer.body),
            NOT_FOUND if is_key => None,
            code => {
                let text = String::from_utf8_lossy(answer.body).trim_end().to_owned();
                return Err(AnswerError::Status(code, text));
            }
        };
        let index = answer.index.filter(|index| *index > 0).ok_or(AnswerError::NoIndex)?;
        let json = self.json(body)?;
        self.failures = 0;
        // The index goes backwards after a snapshot restore. Reset it, or later changes would be missed. The
        // index of events is not a counter, so it is exempt.
        let is_back = index < self.index && !matches!(self.watch.target, Target::Events(_));
        self.index = if is_back { 0 } else { index };
        if json.is_none() || json == self.reported {
            return Ok(None);
        }
        self.reported.clone_from(&json);
        Ok(json.map(|json| Change { index, json }))
    }

    /// Records a failure and returns the backoff before the next request.
    pub fn failed(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.index = 0;
        RETRY.saturating_mul(self.failures.saturating_mul(self.failures)).min(RETRY_MAX)
    }

    /// Converts a response body to the JSON that handlers get; `None` if there are no new events.
    fn json(&mut self, body: Option<&[u8]>) -> serde_json::Result<Option<Vec<u8>>> {
        let Some(body) = body else { return Ok(Some(b"null".to_vec())) };
        let json = match &self.watch.target {
            Target::Key(_) => go::compact(&rows::<Entry>(body)?.into_iter().next()),
            Target::Prefix(_) => again::<Entry>(body),
            Target::Services => {
                go::compact(&serde_json::from_slice::<BTreeMap<String, Option<Vec<String>>>>(body)?)
            }
            Target::Nodes => again::<NodeRow>(body),
            Target::Service { .. } => again::<Instance>(body),
            Target::ChecksOfService(_) | Target::ChecksInState(_) => again::<CheckRow>(body),
            Target::CaRoots | Target::Leaf(_) => {
                go::compact(&serde_json::from_slice::<serde_json::Value>(body)?)
            }
            Target::Events(_) => {
                let mut events = rows::<EventRow>(body)?;
                if let Some(reported) = &self.event
                    && let Some(position) = events.iter().position(|event| event.id == *reported)
                {
                    events.drain(..=position);
                }
                if events.is_empty() && self.reported.is_some() {
                    return Ok(None);
                }
                if let Some(last) = events.last() {
                    self.event = Some(last.id.clone());
                }
                go::compact(&events)
            }
        };
        json.map(Some)
    }
}

/// Parses the rows of a body. Go may encode an empty list as `null`.
fn rows<T: DeserializeOwned>(body: &[u8]) -> serde_json::Result<Vec<T>> {
    Ok(serde_json::from_slice::<Option<Vec<T>>>(body)?.unwrap_or_default())
}

fn again<T: DeserializeOwned + Serialize>(body: &[u8]) -> serde_json::Result<Vec<u8>> {
    go::compact(&rows::<T>(body)?)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Answer, Follower};
    use crate::watch::Watch;
    use crate::watch::tests::parameters;

    fn follower(text: &str) -> Follower {
        Follower::new(Watch::new(parameters(text)).unwrap())
    }

    #[track_caller]
    fn reported(follower: &mut Follower, index: u64, body: &str) -> Option<String> {
        let answer = Answer { status: 200, index: Some(index), body: body.as_bytes() };
        let change = follower.answered(answer).unwrap();
        change.map(|change| String::from_utf8(change.json).unwrap())
    }

    fn asks_for_index(follower: &Follower) -> Option<String> {
        follower.question().query.into_iter().find(|(name, _)| *name == "index").map(|(_, value)| value)
    }

    #[test]
    fn handler_json_matches_consuls_go_client() {
        let entry = r#"[{"LockIndex":1,"Key":"a","Flags":2,"Value":"MQ==","CreateIndex":5,"ModifyIndex":6}]"#;
        let check = r#"[{"Node":"m1","CheckID":"c","Name":"up","Status":"passing","Notes":"","Output":"<","ServiceID":"w","ServiceName":"web","ServiceTags":["a"],"Type":"http","Interval":"10s","Timeout":"1s","ExposedPort":0,"Definition":{"HTTP":"http://a","Interval":"10s"},"CreateIndex":1,"ModifyIndex":2}]"#;
        for (watch, body, want) in [
            (
                "type=key key=a",
                entry,
                r#"{"Key":"a","CreateIndex":5,"ModifyIndex":6,"LockIndex":1,"Flags":2,"Value":"MQ==","Session":""}"#,
            ),
            (
                "type=keyprefix prefix=a",
                entry,
                r#"[{"Key":"a","CreateIndex":5,"ModifyIndex":6,"LockIndex":1,"Flags":2,"Value":"MQ==","Session":""}]"#,
            ),
            ("type=services", r#"{"web":["a"],"consul":[]}"#, r#"{"consul":[],"web":["a"]}"#),
            (
                "type=checks",
                check,
                r#"[{"Node":"m1","CheckID":"c","Name":"up","Status":"passing","Notes":"","Output":"\u003c","ServiceID":"w","ServiceName":"web","ServiceTags":["a"],"Type":"http","Definition":{"Interval":"10s","Timeout":"0s","DeregisterCriticalServiceAfter":"0s","HTTP":"http://a","Header":null,"Method":"","Body":"","TLSServerName":"","TLSSkipVerify":false,"TCP":"","GRPC":"","GRPCUseTLS":false},"CreateIndex":1,"ModifyIndex":2}]"#,
            ),
            (
                "type=service service=web",
                r#"[{"Node":{"ID":"i","Node":"m1","Address":"10.0.0.1","Datacenter":"dc1","TaggedAddresses":{"lan":"10.0.0.1"},"Meta":null,"CreateIndex":1,"ModifyIndex":2},"Service":{"ID":"w","Service":"web","Tags":[],"Address":"","Meta":null,"Port":80,"Weights":{"Passing":1,"Warning":1},"EnableTagOverride":false,"Proxy":{"Mode":"","MeshGateway":{},"Expose":{}},"Connect":{},"CreateIndex":3,"ModifyIndex":4},"Checks":[]}]"#,
                r#"[{"Node":{"ID":"i","Node":"m1","Address":"10.0.0.1","Datacenter":"dc1","TaggedAddresses":{"lan":"10.0.0.1"},"Meta":null,"CreateIndex":1,"ModifyIndex":2},"Service":{"ID":"w","Service":"web","Tags":[],"Meta":null,"Port":80,"Address":"","Weights":{"Passing":1,"Warning":1},"EnableTagOverride":false,"CreateIndex":3,"ModifyIndex":4,"Proxy":{"MeshGateway":{},"Expose":{}},"Connect":{}},"Checks":[]}]"#,
            ),
            ("type=nodes", "[]", "[]"),
        ] {
            assert_eq!(reported(&mut follower(watch), 7, body).as_deref(), Some(want), "{watch}");
        }
        let missing = Answer { status: 404, index: Some(3), body: b"" };
        assert_eq!(follower("type=key key=a").answered(missing).unwrap().unwrap().json, b"null");
    }

    #[test]
    fn only_changes_are_reported() {
        let mut services = follower("type=services");
        assert_eq!(asks_for_index(&services), None);
        assert!(reported(&mut services, 5, r#"{"a":[]}"#).is_some());
        assert_eq!(asks_for_index(&services).as_deref(), Some("5"));
        assert_eq!(reported(&mut services, 5, r#"{"a":[]}"#), None, "the wait timed out");
        assert_eq!(reported(&mut services, 6, r#"{"a":[]}"#), None, "the change was undone");
        assert!(reported(&mut services, 7, r#"{"b":[]}"#).is_some());
        assert!(reported(&mut services, 2, r#"{"c":[]}"#).is_some(), "a snapshot was restored");
        assert_eq!(asks_for_index(&services), None);
        for (status, index, body, want) in [
            (200, Some(9), "[", "cannot parse the response"),
            (200, None, "{}", "the response has no X-Consul-Index header"),
            (404, Some(9), "", "Unexpected response code: 404 ()"),
            (500, None, "No cluster leader\n", "Unexpected response code: 500 (No cluster leader)"),
        ] {
            let answer = Answer { status, index, body: body.as_bytes() };
            assert_eq!(services.answered(answer).unwrap_err().to_string(), want);
        }
    }

    #[test]
    fn backoff_grows_with_consecutive_failures() {
        let mut nodes = follower("type=nodes");
        assert!(reported(&mut nodes, 5, "[]").is_some());
        let pauses: Vec<u64> = (0..8).map(|_| nodes.failed().as_secs()).collect();
        assert_eq!(pauses, [5, 20, 45, 80, 125, 180, 180, 180]);
        assert_eq!(asks_for_index(&nodes), None);
        assert_eq!(reported(&mut nodes, 5, "[]"), None, "nothing has changed meanwhile");
        assert_eq!(nodes.failed(), Duration::from_secs(5));
    }

    #[test]
    fn each_event_is_reported_once() {
        let list = |ids: &[&str]| {
            let rows: Vec<String> = ids.iter().map(|id| format!(r#"{{"ID":"{id}","Name":"e"}}"#)).collect();
            format!("[{}]", rows.join(","))
        };
        let ids = |text: Option<String>| -> Option<Vec<String>> {
            let rows: Vec<serde_json::Value> = serde_json::from_str(&text?).unwrap();
            Some(rows.iter().map(|row| row["ID"].as_str().unwrap().to_owned()).collect())
        };
        let mut events = follower("type=event");
        assert_eq!(ids(reported(&mut events, 1, "[]")).unwrap().len(), 0);
        assert_eq!(ids(reported(&mut events, 900, &list(&["x"]))).unwrap(), ["x"]);
        assert_eq!(reported(&mut events, 900, &list(&["x"])), None);
        assert_eq!(ids(reported(&mut events, 40, &list(&["x", "y", "z"]))).unwrap(), ["y", "z"]);
        assert_eq!(asks_for_index(&events).as_deref(), Some("40"));
    }
}
