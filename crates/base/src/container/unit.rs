//! Services declared in systemd units: `X-Corediscover-Service=web:8080 TAGS=a,b CHECK_HTTP=/health`.
//!
//! systemd ignores options whose names begin with `X-`. Each line has a service name and port, followed by
//! the equivalents of a container's `SERVICE_*` variables. The unit is treated as a container on the host
//! network.

use super::facts::{Facts, NetworkMode, Port};
use crate::unit_file::unit_options;
use crate::unit_file::{resolve_specifiers, words};

/// The name of the option, in `[Unit]` or `[Service]`.
pub const OPTION: &str = "X-Corediscover-Service";

/// An error in an `X-Corediscover-Service` line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// The line is not a name and port followed by `KEY=value` pairs.
    #[error(
        "ignoring X-Corediscover-Service={0}: expected a name and port such as `web:8080`, followed by \
         keys such as `TAGS=a,b`"
    )]
    NoService(String),
    /// An earlier line gives the same port a different name.
    #[error(
        "X-Corediscover-Service={0} overrides an earlier name for this port: a port can have only one \
         service, but several tags"
    )]
    SamePort(String),
}

/// Parses the services of a running unit, and returns them with any errors. `texts` are the contents of the
/// unit file and its drop-ins, in the order in which systemd reads them.
pub fn read(name: &str, texts: &[&str]) -> (Facts, Vec<LineError>) {
    let mut lines = Vec::new();
    for option in texts.iter().flat_map(|text| unit_options(text)) {
        if option.key != OPTION || !matches!(option.section.as_str(), "Unit" | "Service") {
            continue;
        }
        // As with systemd's list options, an empty value clears the earlier ones.
        if option.value.trim().is_empty() {
            lines.clear();
        } else {
            lines.push(resolve_specifiers(name, &option.value));
        }
    }
    let mut facts = Facts {
        id: name.to_owned(),
        // Service IDs cannot contain the `@` of an instance name.
        name: name.replace('@', "."),
        network: NetworkMode::Host,
        ..Facts::default()
    };
    let mut errors = Vec::new();
    for line in lines {
        match service(&line) {
            Some((port, variables)) => {
                // The first variable is the name.
                let is_known = variables.first().is_some_and(|name| facts.environment.contains(name));
                if !facts.exposed.insert(port) && !is_known {
                    errors.push(LineError::SamePort(line));
                }
                facts.environment.extend(variables);
            }
            None => errors.push(LineError::NoService(line)),
        }
    }
    (facts, errors)
}

/// Converts a line to its port and the equivalent container variables.
fn service(line: &str) -> Option<(Port, Vec<String>)> {
    let words = words(line);
    let (service, keys) = words.split_first()?;
    let (name, port) = service.split_once(':').filter(|(name, _)| !name.is_empty())?;
    let port: Port = port.parse().ok()?;
    let variable = |key: &str, value: &str| {
        let key = key.strip_prefix("SERVICE_").unwrap_or(key);
        format!("SERVICE_{}_{}_{key}={value}", port.number, port.protocol.as_str())
    };
    let mut variables = vec![variable("NAME", name)];
    for word in keys {
        let (key, value) = word.split_once('=').filter(|(key, _)| !key.is_empty())?;
        variables.push(variable(key, value));
    }
    (port.number != 0).then_some((port, variables))
}
