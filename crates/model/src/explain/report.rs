//! The answer to `GET /v1/agent/explain/NAME`, which the web interface and `corediscover explain` show:
//!
//! ```json
//! {
//!   "Name": "web.service.consul", "Kind": "service", "Subject": "web",
//!   "Summary": "`web`: 1 of 2 instances in DNS",
//!   "DNS": {"Name": "web.service.consul.", "Type": "ANY", "Code": "NOERROR",
//!           "Records": ["web.service.consul. 0 IN A 10.0.0.1"]},
//!   "Chains": [
//!     {"Service": "web", "ID": "web-2", "Node": "m2", "Address": "10.0.0.2", "Port": 80, "Container": "", "InDNS": false,
//!      "Links": [
//!        {"Step": "registration", "State": "fine", "Text": "at the agent of m2", "Output": "", "Remedy": ""},
//!        {"Step": "check", "State": "missing", "Text": "`alive` is critical", "Output": "connection refused",
//!         "Remedy": "make the service answer at the address in the output"}]}],
//!   "Omitted": 0,
//!   "Suggestions": [{"Name": "web.service.consul", "Why": "the domain is typed twice"}]
//! }
//! ```
//!
//! Without a name, the answer has the chains of all instances that are not in DNS. With `?type=SRV` the question has that type.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a name resolves, or does not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Explanation {
    /// What was asked for; empty for everything that is not in DNS.
    pub name: String,
    /// What the name stands for.
    pub kind: Kind,
    /// The service, machine or query that it names. A service is also named if it does not exist.
    pub subject: String,
    /// The result in one sentence.
    pub summary: String,
    /// What DNS answers; `null` if there is no such question.
    #[serde(rename = "DNS")]
    pub dns: Option<Lookup>,
    /// One chain for each instance, those with a missing link first.
    pub chains: Vec<Chain>,
    /// How many more chains there are.
    pub omitted: usize,
    /// Names that may have been meant.
    pub suggestions: Vec<Suggestion>,
}

/// What a name stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// All services: no name was given.
    Everything,
    /// The instances of a service, or one of them by its id.
    Service,
    /// A machine.
    Node,
    /// A prepared query.
    Query,
    /// The services of a container.
    Container,
    /// An address in the name, or a reverse lookup.
    Address,
    /// The domain itself, or a name that only has others below it.
    Zone,
    /// Nothing that exists.
    Nothing,
}

/// A DNS question and its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Lookup {
    /// The whole name, with its final dot.
    pub name: String,
    /// `A`, `SRV`, …; `ANY` asks for all.
    #[serde(rename = "Type")]
    pub kind: String,
    /// `NOERROR`, `NXDOMAIN`, …
    pub code: String,
    /// The records, as `dig` shows them.
    pub records: Vec<String>,
}

/// The way of one instance from its container to the answers of DNS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Chain {
    /// The service's name; empty for a machine, and for a container without services.
    pub service: String,
    /// The instance's id at its agent.
    #[serde(rename = "ID")]
    pub id: String,
    /// The machine.
    pub node: String,
    /// The address for clients.
    pub address: String,
    /// The port; 0 for none.
    pub port: u16,
    /// The short id of its container; empty without one.
    pub container: String,
    /// Whether DNS gives it to clients.
    #[serde(rename = "InDNS")]
    pub in_dns: bool,
    /// The links that apply to it, in the order of [`Step`].
    pub links: Vec<Link>,
}

impl Chain {
    /// The first link that is missing: the one to repair.
    pub fn missing(&self) -> Option<&Link> {
        self.links.iter().find(|link| link.state == State::Missing)
    }
}

/// One link of a chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Link {
    /// Its place in the chain.
    pub step: Step,
    /// Whether it holds.
    pub state: State,
    /// What was found.
    pub text: String,
    /// What the failing check has reported; empty for other links.
    pub output: String,
    /// What to do about it; empty if there is nothing to do. Commands are in backquotes.
    pub remedy: String,
}

impl Link {
    /// A link that holds.
    pub fn fine(step: Step, text: impl Into<String>) -> Self {
        Self { step, state: State::Fine, text: text.into(), output: String::new(), remedy: String::new() }
    }

    /// A link that holds, but not as it should.
    pub fn doubtful(step: Step, text: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { state: State::Doubtful, remedy: remedy.into(), ..Self::fine(step, text) }
    }

    /// A link that keeps the instance out of DNS.
    pub fn missing(step: Step, text: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { state: State::Missing, remedy: remedy.into(), ..Self::fine(step, text) }
    }

    /// Adds what a check has reported.
    #[must_use]
    pub fn with_output(self, output: &str) -> Self {
        Self { output: output.trim().to_owned(), ..self }
    }
}

/// The places in a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// Docker runs the container.
    Container,
    /// An agent has the service.
    Registration,
    /// The checks of the service and of its machine pass.
    Check,
    /// The servers have it.
    Catalog,
    /// The agent that was asked has a current copy of the catalog.
    Replica,
    /// DNS gives it to clients.
    Dns,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Container => "container",
            Self::Registration => "registration",
            Self::Check => "check",
            Self::Catalog => "catalog",
            Self::Replica => "replica",
            Self::Dns => "dns",
        })
    }
}

/// Whether a link holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It holds.
    Fine,
    /// It holds at present, or for some clients.
    Doubtful,
    /// It does not, so the instance is not in DNS.
    Missing,
}

/// A name that may have been meant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Suggestion {
    /// The name to ask for.
    pub name: String,
    /// What is wrong with the other one.
    pub why: String,
}
