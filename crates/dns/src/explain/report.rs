//! The response to `GET /v1/agent/explain/NAME`, which the web UI and `corediscover explain` display:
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
//!        {"Step": "registration", "State": "fine", "Text": "registered with the agent on m2",
//!         "Output": "", "Remedy": ""},
//!        {"Step": "check", "State": "missing", "Text": "`alive` is critical", "Output": "connection refused",
//!         "Remedy": "the agent on m2 runs this check; fix the service or the check's target"}]}],
//!   "Omitted": 0,
//!   "Suggestions": [{"Name": "web.service.consul", "Why": "the domain appears twice"}]
//! }
//! ```
//!
//! Without a name, the response has the chains of all instances that are not in DNS. `?type=SRV` sets the
//! record type.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An explanation of why a name does or does not resolve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Explanation {
    /// The requested name; empty to list all instances that are not in DNS.
    pub name: String,
    /// The kind of object that the name refers to.
    pub kind: Kind,
    /// The name of the service, node or query. It is set even if the service does not exist.
    pub subject: String,
    /// The result in one sentence.
    pub summary: String,
    /// The result of the DNS lookup; `null` if there is no DNS name to look up.
    #[serde(rename = "DNS")]
    pub dns: Option<Lookup>,
    /// One chain per instance. Instances that are not in DNS come first.
    pub chains: Vec<Chain>,
    /// The number of further chains that were omitted.
    pub omitted: usize,
    /// Suggested corrections of the name.
    pub suggestions: Vec<Suggestion>,
}

/// The kind of object that a name refers to.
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
    /// An address encoded in the name, or a reverse lookup.
    Address,
    /// The domain itself, or an intermediate name such as `service.consul`.
    Zone,
    /// The name matches nothing.
    Nothing,
}

/// A DNS question and its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Lookup {
    /// The fully qualified name, with its final dot.
    pub name: String,
    /// The record type: `A`, `SRV`, `ANY`, ….
    #[serde(rename = "Type")]
    pub kind: String,
    /// `NOERROR`, `NXDOMAIN`, …
    pub code: String,
    /// The records, as `dig` shows them.
    pub records: Vec<String>,
}

/// The steps that lead from an instance's container to its appearance in DNS answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Chain {
    /// The service's name; empty for a machine, and for a container without services.
    pub service: String,
    /// The service ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The node name.
    pub node: String,
    /// The address that clients receive.
    pub address: String,
    /// The port; 0 for none.
    pub port: u16,
    /// The container's short ID; empty if the service does not run in a container.
    pub container: String,
    /// Whether DNS returns the instance.
    #[serde(rename = "InDNS")]
    pub in_dns: bool,
    /// The steps that apply to this instance, in the order of [`Step`].
    pub links: Vec<Link>,
}

impl Chain {
    /// Returns the first failed link, which is the one to fix.
    pub fn missing(&self) -> Option<&Link> {
        self.links.iter().find(|link| link.state == State::Missing)
    }
}

/// The outcome of one step of a chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Link {
    pub step: Step,
    pub state: State,
    /// A description of the finding.
    pub text: String,
    /// The output of the failing check; empty for other links.
    pub output: String,
    /// A hint on how to fix the problem, or empty. Commands are in backticks.
    pub remedy: String,
}

impl Link {
    /// Creates a link for a step that succeeded.
    pub fn fine(step: Step, text: impl Into<String>) -> Self {
        Self { step, state: State::Fine, text: text.into(), output: String::new(), remedy: String::new() }
    }

    /// Creates a link for a step that succeeded with a warning.
    pub fn doubtful(step: Step, text: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { state: State::Doubtful, remedy: remedy.into(), ..Self::fine(step, text) }
    }

    /// Creates a link for a step that keeps the instance out of DNS.
    pub fn missing(step: Step, text: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { state: State::Missing, remedy: remedy.into(), ..Self::fine(step, text) }
    }

    /// Attaches a check's output.
    #[must_use]
    pub fn with_output(self, output: &str) -> Self {
        Self { output: output.trim().to_owned(), ..self }
    }
}

/// The steps of a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// The container is running.
    Container,
    /// The service is registered with an agent.
    Registration,
    /// The checks of the service and of its machine pass.
    Check,
    /// The service has been synced to the catalog.
    Catalog,
    /// The queried agent's replica of the catalog is up to date.
    Replica,
    /// DNS returns the instance.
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

/// The outcome of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The step succeeded.
    Fine,
    /// The step succeeded, but only for now or only for some clients.
    Doubtful,
    /// The step failed, so the instance is not in DNS.
    Missing,
}

/// A suggested correction of the requested name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Suggestion {
    pub name: String,
    /// The reason for the suggestion.
    pub why: String,
}
