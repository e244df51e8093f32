//! Checks in both directions that docs/compatibility.md matches the implementation: endpoints, commands,
//! `agent` flags and configuration keys.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_agent::config::{Dialect, Fragment, KEYS, Settings, parse_file};
use corediscover_base::configuration::table::Support;
use corediscover_http::routes;
use corediscover_registrator::{RegistryUri, RegistryUriError};
use serde_json::json;

use crate::cli::{commands, help};
use crate::docs::flags_of_help;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{corediscover, decode_output, eventually};

const PAGE: &str = include_str!("../../docs/compatibility.md");
/// The state of features that corediscover rejects.
const UNSUPPORTED: &str = "unsupported";
/// The state of features that corediscover accepts but ignores.
const NO_EFFECT: &str = "no effect";

/// The entries of a section's table, each with its state.
#[track_caller]
fn table(heading: &str) -> BTreeMap<String, String> {
    let (_, section) = PAGE.split_once(&format!("\n{heading}\n")).unwrap_or_else(|| panic!("no {heading}"));
    let rows = section.lines().skip_while(|line| !line.starts_with('|')).skip(2);
    let mut found = BTreeMap::new();
    for row in rows.take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let states = ["works", "differs", NO_EFFECT, UNSUPPORTED, "extension"];
        assert!(states.contains(&cells[2]), "{heading}: no state in {row}");
        for entry in cells[1].split('`').skip(1).step_by(2) {
            let twice = found.insert(entry.to_owned(), cells[2].to_owned());
            assert!(twice.is_none(), "{heading}: {entry} is listed twice");
        }
    }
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
    let (extra, missing) = (listed.difference(&known), known.difference(&listed));
    assert_eq!(
        (extra.collect::<Vec<_>>(), missing.collect::<Vec<_>>()),
        (Vec::new(), Vec::new()),
        "(documented but not implemented, implemented but not documented)"
    );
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
    let listed = supported(&table);
    let covers = |command: &String, entry: &String| {
        let parts = |whole: &String, start: &String| whole.starts_with(&format!("{start} "));
        command == entry || parts(command, entry) || parts(entry, command)
    };
    let missing: Vec<&String> =
        commands.iter().filter(|command| !listed.iter().any(|entry| covers(command, entry))).collect();
    assert!(missing.is_empty(), "docs/compatibility.md lacks commands: {missing:?}");
}

#[test]
fn agent_flag_table_matches_the_help() {
    let table = table("### Flags of `agent`");
    let is_shown = |state: &String| ![UNSUPPORTED, NO_EFFECT].contains(&state.as_str());
    let shown = table.iter().filter(|(_, state)| is_shown(state));
    let listed: BTreeSet<String> = shown.map(|(flag, _)| flag.trim_start_matches('-').to_owned()).collect();
    assert_eq!(listed, flags_of_help(&["agent".to_owned()]));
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
    let entries = supported(&table);
    let listed: BTreeSet<&str> = entries.iter().filter_map(|entry| entry.strip_prefix('-')).collect();
    let mut known = flags_of_help(&["registrator".to_owned()]);
    known.remove("version");
    assert_eq!(listed, known.iter().map(String::as_str).collect::<BTreeSet<_>>());
    for (scheme, state) in table.iter().filter(|(entry, _)| entry.ends_with("://")) {
        let read = format!("{scheme}127.0.0.1:1/x").parse::<RegistryUri>();
        let is_unknown =
            matches!(read, Err(RegistryUriError::NotBuilt(_) | RegistryUriError::Unrecognised(_)));
        assert_eq!(is_unknown, state == UNSUPPORTED, "{scheme}: {read:?}");
    }
}

/// Parses `key` with values of every type. Returns the accepted configurations and the errors.
fn parsed(key: &str) -> (Vec<Fragment>, Vec<String>) {
    let values = [
        json!("x"),
        json!("10s"),
        json!("deny"),
        json!(1),
        json!(-1),
        json!(true),
        json!({ "name": "web" }),
        json!({ "name": "web", "ttl": "10s" }),
        json!({ "web": "10s" }),
        json!({ "type": "nodes", "args": "true" }),
    ];
    let (mut accepted, mut errors) = (Vec::new(), Vec::new());
    for value in values {
        let whole = key.rsplit('.').fold(value, |inner, name| json!({ name: inner }));
        match parse_file("test.json", Dialect::Json, &whole.to_string()) {
            Ok(fragment) => accepted.push(fragment),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    (accepted, errors)
}

#[test]
fn configuration_key_table_matches_the_parser() {
    let table = table("## Configuration keys");
    let does_nothing =
        |fragment: &Fragment| Fragment { warnings: Vec::new(), ..fragment.clone() } == Fragment::default();
    let is_refused = |fragment: Fragment| {
        let dev = Fragment { dev: Some(true), ..Fragment::default() };
        Settings::check(fragment.merge(dev), "host").is_err()
    };
    for (key, support) in KEYS {
        let state = table.get(*key).unwrap_or_else(|| panic!("docs/compatibility.md lacks `{key}`"));
        let (accepted, errors) = parsed(key);
        let is_right = match support {
            Support::Works => {
                ["works", "differs", "extension"].contains(&state.as_str())
                    && accepted.iter().any(|fragment| !does_nothing(fragment))
            }
            Support::NoEffect => state == NO_EFFECT && errors.is_empty() && accepted.iter().all(does_nothing),
            Support::NotSupported(_) | Support::Protects(_) => {
                let harmless = |fragment: Fragment| does_nothing(&fragment) || is_refused(fragment);
                state == UNSUPPORTED && accepted.into_iter().all(harmless)
            }
        };
        assert!(is_right, "`{key}` is documented as: {state}; errors: {errors:?}");
    }
    let unknown: Vec<&String> =
        table.keys().filter(|listed| !KEYS.iter().any(|(key, _)| key == listed)).collect();
    assert!(unknown.is_empty(), "docs/compatibility.md lists unknown keys: {unknown:?}");
}
