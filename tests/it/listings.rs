//! Tests that names and values from the cluster cannot control the terminal that lists them.

use corediscover_base::url::escape;
use serde_json::json;

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// Clears the screen in two ways, and begins a line of its own.
const HOSTILE: &str = "a\u{1b}[2J\u{9b}2J\nforged";
const ESCAPED: &str = r"a\u{1b}[2J\u{9b}2J\nforged";

#[test]
fn listings_are_escaped_on_a_terminal_and_unchanged_in_a_pipe() {
    let machine = Machine::agent("m1", &["-dev"]).started();
    formed(&[&machine], 1);
    let encoded = escape(HOSTILE);
    assert!(machine.put(&format!("/v1/kv/{encoded}"), HOSTILE));
    assert!(machine.put("/v1/kv/plain", HOSTILE));
    assert!(machine.put(&format!("/v1/agent/maintenance?enable=true&reason={encoded}"), ""));
    assert!(machine.put("/v1/agent/service/register", &json!({ "Name": HOSTILE }).to_string()));
    eventually(TIMEOUT, "the service is in the catalog", || {
        machine.get("/v1/catalog/services")?.get(HOSTILE).map(drop)
    });
    assert_eq!(machine.types("corediscover snapshot save saved && corediscover kv export >exported").0, 0);
    let on_terminal = |command: &str| {
        machine.types(&format!("script --quiet --command 'corediscover {command}' /dev/null")).1
    };
    for command in [
        "maint",
        "kv get -keys",
        "kv get -recurse",
        "kv get -recurse -detailed",
        "kv import @exported",
        "catalog services",
        "snapshot inspect -kvdetails saved",
    ] {
        let shown = on_terminal(command);
        assert!(shown.contains(ESCAPED) && !shown.contains(['\u{1b}', '\u{9b}']), "{command}: {shown:?}");
        let (_, piped, _) = machine.types(&format!("corediscover {command}"));
        assert!(piped.contains(HOSTILE), "{command}: {piped:?}");
    }
    // A single value is printed as it is, like a file by `cat`.
    assert!(on_terminal("kv get plain").contains("a\u{1b}[2J"));
}
