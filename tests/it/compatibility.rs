//! Checks the endpoints, commands, flags and registries in docs/compatibility.md against the implementation.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_http::routes;
use corediscover_registrator::{RegistryUri, RegistryUriError};

use crate::cli::{commands, help};
use crate::docs::flags_of_help;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{corediscover, decode_output, eventually};

const PAGE: &str = include_str!("../../docs/compatibility.md");
/// The state of features that corediscover rejects.
const UNSUPPORTED: &str = "unsupported";
/// The state of features that corediscover accepts but ignores.
const NO_EFFECT: &str = "no effect";

/// The entries of all tables in a section and its subsections, each with its state.
#[track_caller]
fn table(heading: &str) -> BTreeMap<String, String> {
    let (_, section) = PAGE.split_once(&format!("\n{heading}\n")).unwrap_or_else(|| panic!("no {heading}"));
    let section = section.split("\n## ").next().unwrap();
    let tables = section.split("\n\n").map(str::trim).filter(|block| block.starts_with('|'));
    let mut found = BTreeMap::new();
    for row in tables.flat_map(|table| table.lines().skip(2)) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        assert!(["differs", NO_EFFECT, UNSUPPORTED].contains(&cells[2]), "{heading}: no state in {row}");
        for entry in cells[1].split('`').skip(1).step_by(2) {
            let twice = found.insert(entry.to_owned(), cells[2].to_owned());
            assert!(twice.is_none(), "{heading}: {entry} is listed twice");
        }
    }
    assert!(!found.is_empty(), "{heading} has no entries");
    found
}

/// Returns the table entries that are not marked as unsupported.
fn supported(table: &BTreeMap<String, String>) -> BTreeSet<String> {
    table.iter().filter(|(_, state)| *state != UNSUPPORTED).map(|(entry, _)| entry.clone()).collect()
}

/// Expands `GET, PUT /v1/kv/KEY` to `GET /v1/kv/*` and `PUT /v1/kv/*`.
fn requests(entry: &str) -> Vec<String> {
    let (methods, path) = entry.rsplit_once(' ').unwrap();
    let is_parameter = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_uppercase());
    let parts: Vec<&str> = path.split('/').map(|part| if is_parameter(part) { "*" } else { part }).collect();
    methods.split(", ").map(|method| format!("{method} {}", parts.join("/"))).collect()
}

#[test]
fn endpoint_table_matches_the_routes() {
    let table = table("## HTTP API");
    let listed: BTreeSet<String> = supported(&table).iter().flat_map(|entry| requests(entry)).collect();
    let known: BTreeSet<String> = routes().map(|route| format!("{} {}", route.method, route.path)).collect();
    assert!(listed.is_subset(&known), "unknown routes: {:?}", &listed - &known);
    // A running agent rejects the endpoints that are documented as unsupported.
    let machine = Machine::agent("m1", &["-dev"]).started();
    eventually(TIMEOUT, "the agent responds", || machine.get("/v1/agent/self"));
    for (entry, _) in table.iter().filter(|(_, state)| *state == UNSUPPORTED) {
        for request in requests(entry) {
            let (method, path) = request.split_once(' ').unwrap();
            let (status, ..) = machine.request(method, &path.replace('*', "x"), b"").unwrap();
            assert!(matches!(status, 404 | 405), "{request}: {status}");
        }
    }
}

#[test]
fn command_table_matches_the_cli() {
    let table = table("## Commands");
    let commands: BTreeSet<String> = commands().iter().map(|command| command.join(" ")).collect();
    for (command, state) in &table {
        assert_eq!(commands.contains(command), state != UNSUPPORTED, "`{command}` is documented as: {state}");
        if state == UNSUPPORTED {
            let (code, _, errors) = decode_output(&corediscover().args(command.split(' ')).output().unwrap());
            assert_eq!(code, 1, "{command}: {errors}");
            assert!(errors.starts_with(&format!("error: `{command}` is not supported: ")), "{errors}");
            assert!(errors.contains("\nhint: "), "{errors}");
        }
    }
}

#[test]
fn agent_flag_table_matches_the_help() {
    let table = table("## Flags of `agent`");
    let is_shown = |state: &String| ![UNSUPPORTED, NO_EFFECT].contains(&state.as_str());
    let shown = table.iter().filter(|(_, state)| is_shown(state));
    let listed: BTreeSet<String> = shown.map(|(flag, _)| flag.trim_start_matches('-').to_owned()).collect();
    let known = flags_of_help(&["agent".to_owned()]);
    assert!(listed.is_subset(&known), "unknown flags: {:?}", &listed - &known);
    let text = help(&["agent"]);
    let errors = |line: &[&str]| decode_output(&corediscover().arg("agent").args(line).output().unwrap()).2;
    for (flag, state) in table.iter().filter(|(_, state)| !is_shown(state)) {
        assert!(!text.contains(&format!("-{flag} ")), "{flag} appears in the help");
        let given = format!("{flag}=true");
        if state == UNSUPPORTED {
            let errors = errors(&[given.as_str()]);
            assert!(errors.contains(&format!("{flag} is not supported: ")), "{errors}");
        } else {
            // Only the unknown flag is reported as an error.
            let errors = errors(&[given.as_str(), "-no-such-flag"]);
            assert!(errors.contains("-no-such-flag") && !errors.contains(flag.as_str()), "{flag}: {errors}");
        }
    }
}

#[test]
fn registrator_table_matches_its_flags_and_registries() {
    let table = table("## Registrator");
    let known = flags_of_help(&["registrator".to_owned()]);
    for (flag, state) in table.iter().filter(|(entry, _)| entry.starts_with('-')) {
        assert_eq!(known.contains(flag.trim_start_matches('-')), state != UNSUPPORTED, "{flag}");
    }
    for (scheme, state) in table.iter().filter(|(entry, _)| entry.ends_with("://")) {
        let read = format!("{scheme}127.0.0.1:1/x").parse::<RegistryUri>();
        let is_unknown =
            matches!(read, Err(RegistryUriError::NotBuilt(_) | RegistryUriError::Unrecognised(_)));
        assert_eq!(is_unknown, state == UNSUPPORTED, "{scheme}: {read:?}");
    }
}
