//! The messages of the address test. Their JSON is exchanged between releases.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Port {
    pub(crate) number: u16,
    pub(crate) protocol: Protocol,
}

impl Port {
    pub(crate) const fn tcp(number: u16) -> Self {
        Self { number, protocol: Protocol::Tcp }
    }

    pub(crate) const fn udp(number: u16) -> Self {
        Self { number, protocol: Protocol::Udp }
    }

    pub(crate) fn list<'a>(ports: impl IntoIterator<Item = &'a Self>) -> String {
        ports.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Check {
    pub(crate) address: IpAddr,
    pub(crate) port: Port,
    /// The text that the listener confirms. Without it, an accepted TCP connection is enough.
    pub(crate) token: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub(crate) enum Outcome {
    /// `source` is the address from which the connection was made.
    Reached {
        source: IpAddr,
    },
    Failed {
        reason: String,
    },
}

impl Outcome {
    pub(crate) fn failure(&self) -> Option<&str> {
        match self {
            Self::Reached { .. } => None,
            Self::Failed { reason } => Some(reason),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub(crate) enum Request {
    /// Starts a listener in the background. The response lists the ports that another program has.
    Listen { token: String, ports: Vec<Port>, is_ipv6: bool },
    /// Makes the process itself the listener, with the same response.
    Serve { token: String, ports: Vec<Port>, is_ipv6: bool },
    /// The response has an [`Outcome`] for each check.
    Connect { checks: Vec<Check> },
    /// Ends the listener. The response is `null`.
    Stop,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Outcome, Request};

    #[test]
    fn messages_of_version_1_are_read_and_written_unchanged() {
        let text = include_str!("../../../../../tests/fixtures/address-test-1/messages.json");
        let messages: Value = serde_json::from_str(text).unwrap();
        let requests: Vec<Request> = serde_json::from_value(messages["Requests"].clone()).unwrap();
        let outcomes: Vec<Outcome> = serde_json::from_value(messages["Outcomes"].clone()).unwrap();
        assert_eq!(json!({"Requests": requests, "Outcomes": outcomes}), messages);
    }
}
