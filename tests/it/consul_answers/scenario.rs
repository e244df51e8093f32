//! Replays a recorded scenario: sends its requests to an agent and compares the responses with Consul's.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use corediscover_base::version::CONSUL_VERSION;
use regex::{Captures, Regex};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::differences;
use super::placeholders::{Bindings, at};
use super::progress::has_blocked_query;
use crate::support::machine::exchange;
use crate::support::{TIMEOUT, eventually, soak};

/// The headers that are compared. Any of them that is missing from the recording must be absent.
const HEADERS: [&str; 16] = [
    "Content-Type",
    "Allow",
    "Location",
    "Content-Security-Policy",
    "X-Content-Type-Options",
    "X-Consul-Index",
    "X-Consul-KnownLeader",
    "X-Consul-LastContact",
    "X-Consul-Effective-Consistency",
    "X-Consul-Default-ACL-Policy",
    "X-Consul-Results-Filtered-By-ACLs",
    "X-Consul-Reason",
    "X-Consul-ContentHash",
    "X-Consul-Query-Backend",
    "X-Cache",
    "Age",
];
/// Timeout of a request, longer than any recorded blocking query.
const ANSWER_WAIT: Duration = Duration::from_secs(90);
/// Replaces the `wait` of a query that must not time out. It is longer than [`ANSWER_WAIT`], so any response proves that.
const LONG_WAIT: &str = "wait=600s";
/// The default `wait` of a blocking query, in seconds.
const WAIT_DEFAULT: u64 = 300;
/// Delay before a step with `within_s` is retried.
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of characters of a body in a failure message.
const SHOWN_MAX: usize = 2000;

/// A file in `tests/fixtures/consul-answers`. The format is documented in that directory.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Scenario {
    pub(super) name: String,
    /// The agent's command-line arguments.
    pub(super) agent: Vec<String>,
    /// Whether the agent's HTTP checks need a server.
    #[serde(default)]
    pub(super) target: bool,
    pub(super) steps: Vec<Step>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    #[serde(default)]
    note: String,
    request: Request,
    answer: Answer,
    #[serde(default)]
    meanwhile: Vec<Step>,
    #[serde(default)]
    any_order: bool,
    #[serde(default)]
    sleep_s: f64,
    #[serde(default)]
    within_s: f64,
    /// Prefixes of the allowed differences, which do not cause a retry.
    #[serde(skip)]
    named: Vec<&'static str>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    method: String,
    path: String,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: Value,
    #[serde(default)]
    raw: bool,
}

fn present<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(value).map(Some)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Answer {
    status: u16,
    headers: BTreeMap<String, String>,
    /// A `null` body is `Some(Value::Null)`.
    #[serde(default, deserialize_with = "present")]
    json: Option<Value>,
    text: Option<String>,
    bytes: Option<String>,
    took: Option<String>,
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.status)?;
        for (name, value) in &self.headers {
            writeln!(f, "{name}: {value}")?;
        }
        let json = self.json.as_ref().map(Value::to_string);
        let body = [&json, &self.text, &self.bytes].into_iter().flatten().next();
        f.write_str(&cut(body.map_or("", String::as_str)))
    }
}

fn cut(text: &str) -> String {
    text.chars().take(SHOWN_MAX).collect()
}

/// The received response. The status is 0 if there was none.
struct Received {
    status: u16,
    head: String,
    body: Vec<u8>,
    took: Duration,
}

impl Received {
    fn ask(
        begin: Instant,
        address: SocketAddr,
        method: &str,
        path: &str,
        headers: &str,
        body: &[u8],
    ) -> Self {
        let answer = exchange(address, method, path, headers, body, ANSWER_WAIT);
        let (status, head, body) = answer.unwrap_or_default();
        Self { status, head, body, took: begin.elapsed() }
    }

    fn header(&self, name: &str) -> Option<&str> {
        let mut fields = self.head.lines().filter_map(|line| line.split_once(": "));
        fields.find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// The body, if it is text.
    fn text(&self) -> Option<&str> {
        std::str::from_utf8(&self.body).ok()
    }
}

/// The result of replaying a step.
pub(super) struct Played {
    /// Each difference, prefixed with its location.
    pub(super) differences: Vec<String>,
    /// The request with the expected and the actual response, for failure messages.
    pub(super) story: String,
}

impl Scenario {
    /// Parses a scenario, replacing the recorded agent's address 127.0.0.1 with `address`.
    pub(super) fn read(text: &str, address: Ipv4Addr) -> Self {
        let runs = Regex::new(r"\{\{(\w{1,4})\*(\d+)\}\}").unwrap();
        let text = runs.replace_all(text, |found: &Captures<'_>| found[1].repeat(found[2].parse().unwrap()));
        // Consul 1.21 adds its version to the metadata of an agent's node. The recorded version did not.
        let segment = r#""consul-network-segment": """#;
        let text = text.replace(segment, &format!(r#"{segment}, "consul-version": "{CONSUL_VERSION}""#));
        let mut scenario: Self =
            serde_json::from_str(&text.replace("127.0.0.1", &address.to_string())).unwrap();
        for (position, step) in scenario.steps.iter_mut().enumerate() {
            step.named = differences::of_step(&scenario.name, position + 1);
        }
        scenario
    }

    /// Whether ACLs are enabled, in which case requests without a token see little.
    pub(super) fn has_acls(&self) -> bool {
        self.agent.iter().any(|argument| argument.starts_with("acl {"))
    }
}

impl Step {
    /// Whether the step changes the agent's registrations, which the agent syncs to the catalog after it
    /// responds.
    pub(super) fn registers(&self) -> bool {
        self.request.method == "PUT" && self.request.path.starts_with("/v1/agent/")
    }

    /// Whether the recording let time pass before or during the step.
    pub(super) fn waits(&self) -> bool {
        self.sleep_s > 0.0 || self.within_s > 0.0
    }

    /// Replays the step, and retries it until it matches or its `within_s` has passed.
    pub(super) fn play(&self, address: SocketAddr, seen: &mut Bindings) -> Played {
        // Only `make soak` treats the recorded time as a bound.
        let margin = if self.within_s > 0.0 && !soak::is_on() { TIMEOUT } else { Duration::ZERO };
        let end = Instant::now() + Duration::from_secs_f64(self.within_s) + margin;
        // The recording let this time pass, for example for a TTL or a lock delay.
        std::thread::sleep(Duration::from_secs_f64(self.sleep_s));
        loop {
            let mut now = seen.clone();
            let played = self.once(address, &mut now);
            let is_named =
                |difference: &String| self.named.iter().any(|named| difference.starts_with(*named));
            if played.differences.iter().all(is_named) || Instant::now() >= end {
                *seen = now;
                return played;
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// The path of the request, with [`LONG_WAIT`] if the recorded query returned before its timeout.
    fn path(&self, seen: &Bindings) -> String {
        let path = seen.fill(&self.request.path);
        if !matches!(self.answer.took.as_deref(), Some("at once" | "woken")) {
            return path;
        }
        Regex::new(r"wait=\d+s").unwrap().replace(&path, LONG_WAIT).into_owned()
    }

    fn once(&self, address: SocketAddr, seen: &mut Bindings) -> Played {
        let method = &self.request.method;
        let (path, body) = (self.path(seen), seen.fill_body(&self.request.body));
        let headers = self.request.headers.iter();
        let headers: String =
            headers.map(|(name, value)| format!("{name}: {}\r\n", seen.fill(value))).collect();
        let begin = Instant::now();
        let (got, was_blocked, mut differences) = std::thread::scope(|scope| {
            let asking = scope.spawn(|| Received::ask(begin, address, method, &path, &headers, &body));
            let was_blocked = !self.meanwhile.is_empty()
                && eventually(TIMEOUT, "the query blocks or returns", || {
                    if asking.is_finished() {
                        Some(false)
                    } else {
                        has_blocked_query(address).then_some(true)
                    }
                });
            let mut differences = Vec::new();
            for step in &self.meanwhile {
                differences.extend(at("meanwhile", step.play(address, seen).differences));
            }
            (asking.join().unwrap(), was_blocked, differences)
        });
        differences.extend(self.compare(&path, &got, was_blocked, seen));
        let sent = cut(&String::from_utf8_lossy(&body));
        let received = cut(&String::from_utf8_lossy(&got.body));
        let story = format!(
            "{}\nrequest: {method} {path}\n{sent}\nexpected: {}\ngot: {}\n{received}",
            self.note, self.answer, got.head
        );
        Played { differences, story }
    }

    fn compare(&self, path: &str, got: &Received, was_blocked: bool, seen: &mut Bindings) -> Vec<String> {
        let wanted = &self.answer;
        // Consul dropped the connection, so any error is accepted.
        if wanted.status == 0 && (got.status == 0 || got.status >= 400) {
            return Vec::new();
        }
        // If the status differs, comparing the rest would only add noise.
        if wanted.status != got.status {
            return vec![format!("status: expected {}, got {}", wanted.status, got.status)];
        }
        let mut all = Vec::new();
        let took = Self::blocking_outcome(path, got.took, was_blocked);
        if wanted.took.as_ref().is_some_and(|wanted| wanted != took) {
            all.push(format!("took: expected {:?}, got {took:?}: {:?}", wanted.took, got.took));
        }
        for name in HEADERS {
            match (wanted.headers.get(name), got.header(name)) {
                (Some(wanted), Some(found)) => all.extend(at(name, seen.compare_text(wanted, found))),
                (None, None) => {}
                (wanted, found) => all.push(format!("{name}: expected {wanted:?}, got {found:?}")),
            }
        }
        all.extend(self.compare_body(got, seen));
        all
    }

    fn compare_body(&self, got: &Received, seen: &mut Bindings) -> Vec<String> {
        const PLACE: &str = "body";
        if let Some(wanted) = &self.answer.bytes {
            return match got.text() {
                None => at(PLACE, seen.compare_bytes(wanted, &got.body)),
                Some(_) => vec![format!("{PLACE}: expected bytes, got text")],
            };
        }
        let is_json = got.header("Content-Type").is_some_and(|kind| kind.starts_with("application/json"));
        let json = got.text().filter(|_| is_json && !self.request.raw);
        let json = json.and_then(|text| serde_json::from_str::<Value>(text).ok());
        match (&self.answer.json, json, got.text()) {
            (Some(wanted), Some(found), _) => seen.compare(wanted, &found, PLACE, self.any_order),
            (None, None, Some(found)) => {
                at(PLACE, seen.compare_text(self.answer.text.as_deref().unwrap(), found))
            }
            _ => vec![format!("{PLACE}: the content type differs")],
        }
    }

    /// Classifies a blocking query: it returned immediately, was woken by the `meanwhile` steps, or timed out.
    fn blocking_outcome(path: &str, took: Duration, was_blocked: bool) -> &'static str {
        let seconds = |part: &str| part.strip_prefix("wait=")?.strip_suffix('s')?.parse().ok();
        let wait = Duration::from_secs(path.split(['?', '&']).find_map(seconds).unwrap_or(WAIT_DEFAULT));
        if took >= wait {
            "waited"
        } else if was_blocked {
            "woken"
        } else {
            "at once"
        }
    }
}
