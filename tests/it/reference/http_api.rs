//! Generates the list of endpoints in `docs/http-api.md` from the route table, and runs the page's examples.

use std::fmt::Write as _;

use corediscover_http::{Permission, Route, routes};
use serde_json::Value;

use super::{cell, file};
use crate::manual::lines;
use crate::support::machine::{Machine, formed};

const MARKER: &str = "<!-- `make regenerate` writes the rest of this page. -->\n";

/// Each heading, and the first path segments of its routes.
const SECTIONS: &[(&str, &[&str])] = &[
    ("Catalog and health", &["catalog", "health"]),
    ("KV store, sessions and events", &["kv", "txn", "session", "event"]),
    ("Agent", &["agent"]),
    ("Prepared queries and coordinates", &["query", "coordinate"]),
    ("ACLs", &["acl"]),
    ("Cluster operation", &["status", "operator", "snapshot", "pre-reboot", "steady-state"]),
    ("Scheduler and container network", &["scheduler", "network"]),
    ("Connect and configuration entries", &["connect", "config", "discovery-chain"]),
    ("Web interface", &["internal"]),
];

/// The name of a path's parameter, which the route table writes as `*`.
fn parameter(prefix: &str) -> &'static str {
    match prefix.split_terminator('/').collect::<Vec<_>>()[..] {
        [.., "kv"] => "KEY",
        [.., "config"] => "KIND[/NAME]",
        [.., "join"] => "ADDRESS",
        [.., "state"] => "STATE",
        [.., "plain-text"] => "allow\\|refuse",
        [.., "agent", "token"] => "KIND",
        [.., "acl", "token" | "explain"] | [.., "translate"] => "ACCESSOR_ID",
        [.., "node" | "node-services" | "force-leave"] => "NODE",
        [.., "check", _] => "CHECK_ID",
        [.., "agent", "service"] | [.., "service", "id" | "deregister" | "maintenance"] => "SERVICE_ID",
        [.., "health" | "catalog", _] | [.., "leaf" | "discovery-chain"] => "SERVICE",
        [.., "session", _] | [.., "query" | "policy" | "role" | "binding-rule"] => "ID",
        [.., "name" | "auth-method" | "preview" | "explain" | "fire" | "networks" | "renew"] => "NAME",
        _ => panic!("the parameter of {prefix}* has no name"),
    }
}

fn permission(route: &Route) -> &'static str {
    match route.permission {
        Permission::Anyone => "none",
        Permission::Visible => "filtered",
        Permission::PerItem => "per item",
        Permission::AclRead => "`acl:read`",
        Permission::AclWrite => "`acl:write`",
        Permission::AgentRead => "`agent:read`",
        Permission::AgentWrite => "`agent:write`",
        Permission::EventWrite => "`event:write`",
        Permission::KeyWrite => "`key:write`",
        Permission::KeyringRead => "`keyring:read`",
        Permission::KeyringWrite => "`keyring:write`",
        Permission::NodeWrite => "`node:write`",
        Permission::OperatorRead => "`operator:read`",
        Permission::OperatorWrite => "`operator:write`",
    }
}

#[test]
fn http_api_reference_is_current() {
    let file = file("http-api");
    let mut page = [file.data().split_once(MARKER).unwrap().0, MARKER].concat();
    let mut rest: Vec<Route> = routes().collect();
    rest.sort_by_key(|route| route.path);
    for (heading, segments) in SECTIONS {
        write!(page, "\n### {heading}\n\n| Request | Permission | Description |\n|---|---|---|\n").unwrap();
        for route in rest.extract_if(.., |route| segments.contains(&route.path.split('/').nth(2).unwrap())) {
            let path = match route.path.split_once('*') {
                Some((prefix, suffix)) => [prefix, parameter(prefix), suffix].concat(),
                None => route.path.to_owned(),
            };
            writeln!(
                page,
                "| `{} {path}` | {} | {} |",
                route.method,
                permission(&route),
                cell(route.summary())
            )
            .unwrap();
        }
    }
    assert_eq!(rest, [], "these routes belong to no section");
    file.assert_eq(&page);
}

#[test]
fn example_requests_register_a_service_and_store_a_value() {
    let machine = Machine::agent("m1", &["-dev"]).started();
    formed(&[&machine], 1);
    let [_, instances, _, value] = lines("First requests").map(|line| {
        let (status, output, errors) =
            machine.types(&line.replace("localhost:8500", &machine.socket(8500).to_string()));
        assert_eq!(status, 0, "{line}: {errors}");
        output
    });
    assert_eq!(serde_json::from_str::<Value>(&instances).unwrap()[0]["Service"]["Port"], 8080);
    assert_eq!(value, "blue");
}
