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

#[cfg(test)]
mod tests {
    use super::read;
    use crate::registration::{Rules, naming};

    /// The services of a unit, and its errors.
    fn services(name: &str, texts: &[&str]) -> (Vec<String>, usize) {
        let (facts, errors) = read(name, texts);
        let rules = Rules {
            hostname: "vm".to_owned(),
            machine_address: Some("10.0.0.1".to_owned()),
            ..Rules::default()
        };
        let describe = |wanted: &crate::registration::DesiredService| {
            let service = &wanted.service;
            let tags = service.tags.join(",");
            format!("{} {} {}:{} {tags}", service.id, service.name, service.address, service.port)
        };
        (naming::read(&facts, &rules).services.iter().map(describe).collect(), errors.len())
    }

    #[test]
    fn line_defines_service_name_port_and_keys() {
        let unit = "[Unit]\nX-Corediscover-Service=metrics:9100\n\
                    [Service]\nExecStart=/bin/redis\nX-Corediscover-Service=cache:6379 \"TAGS=small, eu\" CHECK_TCP=1\n\
                    [Install]\nX-Corediscover-Service=no:1\n";
        let wanted = [
            "vm:redis.service:6379 cache 10.0.0.1:6379 small,eu",
            "vm:redis.service:9100 metrics 10.0.0.1:9100 ",
        ];
        assert_eq!(services("redis.service", &[unit]), (wanted.map(str::to_owned).to_vec(), 0));
    }

    #[test]
    fn instances_have_their_own_ports_and_drop_ins_can_reset_the_list() {
        let unit = "[Service]\nX-Corediscover-Service=web:%i\n";
        let of_instance = vec!["vm:web.8001.service:8001 web 10.0.0.1:8001 ".to_owned()];
        assert_eq!(services("web@8001.service", &[unit]), (of_instance, 0));
        let drop_in = "[Service]\nX-Corediscover-Service=\nX-Corediscover-Service=dns:53/udp\n";
        let changed = vec!["vm:web.1.service:53:udp dns 10.0.0.1:53 udp".to_owned()];
        assert_eq!(services("web@1.service", &[unit, drop_in]), (changed, 0));
    }

    #[test]
    fn a_second_name_for_a_port_is_reported() {
        let with = |line: &str| {
            let unit = format!("[Service]\nX-Corediscover-Service=web:80\nX-Corediscover-Service={line}\n");
            services("a.service", &[&unit])
        };
        let one = |name: &str| vec![format!("vm:a.service:80 {name} 10.0.0.1:80 ")];
        assert_eq!(with("api:80"), (one("api"), 1));
        assert_eq!(with("web:80"), (one("web"), 0));
        assert_eq!(with("api:81").1, 0);
    }

    #[test]
    fn lines_without_a_name_or_a_port_are_reported() {
        for wrong in ["web", ":80", "web:http", "web:0", "web:80 TAGS", "web:80 =x"] {
            let unit =
                format!("[Service]\nX-Corediscover-Service={wrong}\nX-Corediscover-Service=right:81\n");
            let (services, errors) = services("a.service", &[&unit]);
            assert_eq!((services.len(), errors), (1, 1), "{wrong}");
        }
    }
}
