//! Describes which services a machine's proxy makes public, for `fleet up`, `fleet start` and `doctor`.

use std::collections::BTreeSet;

use corediscover_base::container::unit::OPTION;
use corediscover_base::unit_file::{command_words, unit_options};
use corediscover_provision::model::proxy::ONLY_ROUTES_VARIABLE;
use corediscover_registration::address::is_loopback;
use corediscover_registration::metadata::is_no;
use serde_json::Value;

use crate::model::command_line::{commands, values};
use crate::model::one_line;

/// The beginning of every notice, by which `fleet doctor` finds it among a machine's notes.
pub const NOTICE_START: &str = "the proxy is public: ";
/// The tag that excludes an instance from the proxy.
const NO_PROXY: &str = "no-proxy";
/// The number of services, and of ports, that a notice names.
const NAMES_MAX: usize = 20;

/// The command line of a proxy's unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyCommand {
    words: Vec<String>,
    only_routes: bool,
}

impl ProxyCommand {
    /// Reads the unit and its drop-ins. Returns `None` if they start nothing.
    pub fn of(texts: &[&str]) -> Option<Self> {
        let words = commands(texts).into_iter().find(|command| command.option == "ExecStart")?.words;
        let variables = values(texts, |key| key == "Environment");
        let pairs: Vec<String> = variables.iter().flat_map(|(_, line)| command_words(line)).collect();
        let value =
            pairs.iter().rev().find_map(|pair| pair.strip_prefix(ONLY_ROUTES_VARIABLE)?.strip_prefix('='));
        let only_routes = value == Some("true") || words.iter().any(|word| word == "--only-routes");
        Some(Self { words, only_routes })
    }

    /// Whether the proxy derives no routes from the names of services.
    pub fn has_only_routes(&self) -> bool {
        self.only_routes
    }

    fn values(&self, flag: &'static str) -> impl Iterator<Item = &str> {
        self.words.iter().enumerate().filter_map(move |(at, word)| match word.strip_prefix(flag)? {
            "" => self.words.get(at + 1).map(String::as_str),
            rest => rest.strip_prefix('='),
        })
    }

    /// The value of `--only-tag`.
    pub fn only_tag(&self) -> Option<&str> {
        self.values("--only-tag").last()
    }

    /// Whether the command has no flags besides those of the generated unit.
    pub fn is_default(&self) -> bool {
        self.words.iter().skip(2).step_by(2).all(|flag| matches!(flag.as_str(), "--http-addr" | "--run-dir"))
    }

    /// Says that `subject` is public, and how to stop that. Returns `None` if the proxy listens only on loopback.
    pub fn notice(&self, subject: &str) -> Option<String> {
        self.notice_for_ports(&[self.http_port()], subject)
    }

    fn http_port(&self) -> &str {
        self.values("--http-port").last().unwrap_or("80")
    }

    fn notice_for_ports(&self, ports: &[&str], subject: &str) -> Option<String> {
        let addresses: Vec<&str> = self.values("--bind").flat_map(|list| list.split(',')).collect();
        if !addresses.is_empty() && addresses.into_iter().all(is_loopback) {
            return None;
        }
        let ports = match ports {
            [port] => format!("port {port}"),
            _ => format!("ports {}", abridged(ports)),
        };
        let remedy = match self.only_tag() {
            Some(tag) => format!("remove its tag `{tag}`"),
            None if self.only_routes => "remove its `ports:`, `x-routes:` or `urlprefix-` tags".to_owned(),
            None => format!(
                "give it the tag `{NO_PROXY}` (`-e SERVICE_TAGS={NO_PROXY}`). To serve only chosen services, add \
                 `--only-tag public` with `systemctl edit corediscover-proxy` on every machine"
            ),
        };
        Some(one_line(&format!(
            "{NOTICE_START}anyone who can connect to its {ports} can reach {subject}, without a token. To keep a \
             service private, {remedy}"
        )))
    }

    /// The notice for all present and future services.
    pub fn general_notice(&self) -> Option<String> {
        match self.only_tag() {
            Some(tag) => self.notice(&format!("every service with the tag `{tag}`")),
            None if self.only_routes => self.notice("the services that request a route"),
            None => self.notice("every service, including databases"),
        }
    }

    /// The notice for the services that have a route without `allow=` in a response of `catalog/proxy-routes`.
    pub fn notice_for_routes(&self, report: &Value) -> Option<String> {
        fn strings(list: &Value) -> impl Iterator<Item = &str> {
            list.as_array().into_iter().flatten().filter_map(Value::as_str)
        }
        let open = report["Routes"].as_array()?.iter().filter(|route| {
            let is_by_name = route["Match"].as_str().is_some_and(|route| route.ends_with(".*/"));
            route["Closed"] == false
                && !(self.only_routes && is_by_name)
                && !strings(&route["Options"]).any(|option| option.starts_with("allow="))
        });
        let (mut names, mut ports) = (BTreeSet::new(), BTreeSet::new());
        for route in open {
            names.extend(strings(&route["Services"]).map(|name| format!("`{name}`")));
            let tcp_route = route["Match"].as_str().filter(|_| route["Protocol"] == "tcp");
            ports.insert(tcp_route.map_or_else(|| self.http_port(), |port| port.trim_start_matches(':')));
        }
        if names.is_empty() {
            return None;
        }
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        self.notice_for_ports(&Vec::from_iter(ports), &abridged(&names))
    }

    /// Whether the proxy would serve a port of this unit. Only the unit's text is known, so the settings in images,
    /// scripts and environment files are not considered.
    pub fn serves_unit(&self, text: &str) -> bool {
        unit_options(text).iter().any(|option| {
            // Splitting at quotes also finds the words of `sh -c '…'`.
            let is_separator = |one: char| one.is_whitespace() || "\"'".contains(one);
            let words: Vec<&str> = option.value.split(is_separator).filter(|word| !word.is_empty()).collect();
            let values =
                |key: &'static str| words.iter().filter_map(move |word| Some(word.split_once(key)?.1));
            let is_service = option.key == OPTION && !words.is_empty();
            let mut tags =
                values(if is_service { "TAGS=" } else { "SERVICE_TAGS=" }).flat_map(|list| list.split(','));
            (is_service || (option.key.starts_with("ExecStart") && publishes_port(&words)))
                && values("SERVICE_IGNORE=").all(is_no)
                && !tags.any(|tag| tag == NO_PROXY)
                && (!self.only_routes || text.contains("urlprefix-"))
                && self.only_tag().is_none_or(|tag| text.contains(tag))
        })
    }
}

/// Lists the first [`NAMES_MAX`] items, and counts the others.
fn abridged(items: &[&str]) -> String {
    match items.split_at_checked(NAMES_MAX) {
        Some((shown, others @ [_, ..])) => {
            format!("{} and {} more (see Routes in the web UI)", shown.join(", "), others.len())
        }
        _ => items.join(", "),
    }
}

/// Whether a command starts a container that other machines can probably reach.
fn publishes_port(words: &[&str]) -> bool {
    let is_engine =
        |word: &&str| ["docker", "podman", "docker-compose"].iter().any(|name| word.ends_with(name));
    let Some(engine) = words.iter().position(is_engine) else { return false };
    let words: Vec<&str> = words[engine..].iter().flat_map(|word| word.splitn(2, '=')).collect();
    let is_public = |ports: &str| !ports.starts_with("127.") && !ports.ends_with("/udp");
    let is_compose = words.iter().any(|word| word.ends_with("compose")) && words.contains(&"up");
    let publishes = |pair: &[&str]| match pair[0] {
        "--publish-all" => true,
        "--publish" => is_public(pair[1]),
        "--net" | "--network" => pair[1] == "host",
        word => word.strip_prefix('-').is_some_and(|flags| {
            let flags = flags.trim_start_matches(['d', 'i', 't']);
            let ports = flags.strip_prefix('p').map(|rest| if rest.is_empty() { pair[1] } else { rest });
            flags.starts_with('P') || ports.is_some_and(is_public)
        }),
    };
    is_compose
        || (words.iter().any(|word| matches!(*word, "run" | "create")) && words.windows(2).any(publishes))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::ProxyCommand;

    fn proxy(flags: &str) -> ProxyCommand {
        let drop_in = format!("[Service]\nExecStart=\nExecStart=/bin/corediscover proxy {flags}");
        ProxyCommand::of(&["[Service]\nExecStart=/bin/corediscover proxy", &drop_in]).unwrap()
    }

    #[test]
    fn finds_the_units_whose_ports_the_proxy_serves() {
        for (line, is_served) in [
            ("ExecStart=/usr/bin/docker run -p 5432 postgres", true),
            ("ExecStart=/bin/sh -c 'podman run -itP postgres'", true),
            ("ExecStart=docker run --network=host postgres", true),
            ("X-Corediscover-Service=db:5432", true),
            ("X-Corediscover-Service=db:5432 TAGS=no-proxy", false),
            ("ExecStart=docker run -P -e SERVICE_TAGS=a,no-proxy postgres", false),
            ("ExecStart=docker run -P -e SERVICE_IGNORE=1 postgres", false),
            ("ExecStart=docker run -p 127.0.0.1:5432:5432 postgres", false),
            ("ExecStartPre=/bin/mkdir -p /data", false),
        ] {
            let unit = format!("[Service]\n{line}\n");
            assert_eq!(proxy("").serves_unit(&unit), is_served, "{line}");
            assert!(!proxy("--only-tag=public").serves_unit(&unit), "{line}");
        }
    }

    #[test]
    fn the_notice_names_only_services_that_anyone_can_reach() {
        let report = json!({ "Routes": [
            { "Services": ["db\u{1b}"], "Closed": false, "Options": [] },
            { "Services": ["staff"], "Closed": false, "Options": ["allow=ip:10.0.0.0/8"] },
            { "Services": ["broken"], "Closed": true, "Options": [] },
        ] });
        let notice = proxy("--http-port 81").notice_for_routes(&report).unwrap();
        assert!(
            notice.contains("port 81 can reach `db `, without") && notice.contains("no-proxy"),
            "{notice}"
        );
        assert_eq!(proxy("--bind 127.0.0.1,::1").notice_for_routes(&report), None);
    }

    #[test]
    fn the_notice_names_the_ports_of_tcp_routes() {
        let db = json!({ "Match": ":5432", "Protocol": "tcp", "Services": ["db"], "Closed": false });
        let web = json!({ "Match": "shop.test/", "Protocol": "http", "Services": ["web"], "Closed": false });
        let notice = |routes| proxy("").notice_for_routes(&json!({ "Routes": routes })).unwrap();
        assert!(notice(json!([db])).contains("its port 5432 can reach `db`, without"));
        assert!(notice(json!([db, web])).contains("its ports 5432, 80 can reach `db`, `web`, without"));
    }
}
