//! Enforces architecture rules that Cargo cannot: pure modules do no I/O, certain libraries are used only in
//! designated modules, modules form no cycles, crates do not wait for each other needlessly, and files stay small.

mod crate_graph;
mod cycles;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

/// The maximum number of lines in a file, excluding its tests.
const LINES_MAX: usize = 500;

/// The crates and top-level modules with pure logic. Of our own code, they may import only each other.
const PURE: &[&str] = &[
    "crates/base",
    "crates/catalog",
    "crates/election",
    "crates/gossip",
    "crates/registration",
    "crates/snapshot",
    "crates/apps/src/model",
    "crates/dns/src/explain",
    "crates/dns/src/model",
    "crates/doctor/src/model",
    "crates/fleet/src/model",
    "crates/migrate/src/model",
    "crates/acme/src/model",
    "crates/alerts/src/model",
    "crates/backup/src/model",
    "crates/volumes/src/model",
    "crates/network/src/model",
    "crates/provision/src/model",
    "crates/proxy/src/model",
    "crates/resolver/src/model",
    "crates/scheduler/src/fleetctl",
    "crates/scheduler/src/model",
    "crates/scheduler/src/signature",
    "crates/scheduler/src/unmanaged",
    "crates/ssh/src/model",
    "crates/template/src/model",
];

/// The start of a path into one of our crates: the crate, unless it is the current one, and the top-level module.
static OWN_PATH: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("(?:crate|corediscover_([a-z_]+))::([[:word:]]*)").unwrap());

/// Names that pure logic must not use, because they give access to I/O, clocks, randomness, the environment
/// or logging.
const IMPURE: &[&str] = &[
    "corediscover_client",
    "corediscover_host",
    "tokio",
    "reqwest",
    "hyper",
    "bollard",
    "etcd_client",
    "hickory_",
    "openraft",
    "tracing",
    "ssh2",
    "nix::",
    "rustix",
    "socket2",
    "rand::",
    "std::fs",
    "std::env",
    "std::process",
    "std::thread",
    "std::net::Tcp",
    "std::net::Udp",
    "Instant::now",
    "SystemTime",
];

/// The agent's subsystems, each with the paths that name it. They may interact only through the agent's handle, `rpc`,
/// their pure logic, and the code that starts them.
const AGENT_PARTS: &[(&str, &[&str])] = &[
    ("crates/agent-config", &["corediscover_agent_config::"]),
    ("crates/agent/src/membership", &["crate::membership"]),
    ("crates/agent/src/tasks/leader", &["crate::tasks::leader"]),
    ("crates/dns", &["corediscover_dns::"]),
    ("crates/http", &["corediscover_http::"]),
    ("crates/local/src/checks", &["crate::checks", "corediscover_local::checks"]),
    ("crates/local/src/local", &["crate::local", "corediscover_local::local"]),
    ("crates/raft/src/consensus", &["crate::consensus", "corediscover_raft::consensus"]),
    ("crates/raft/src/replica", &["crate::replica", "corediscover_raft::replica"]),
];

/// Restricted crates and calls, each with the only paths that may use it.
const PLACES: &[(&str, &[&str])] = &[
    (
        "bollard",
        &[
            "crates/apps/src/container/",
            "crates/registrator/src/docker/",
            "crates/local/src/checks/docker.rs",
            "crates/network/src/docker.rs",
            "crates/host/src/docker_client.rs",
        ],
    ),
    ("etcd_client", &["crates/bootstrap/src/etcd_v3/"]),
    ("openraft::", &["crates/raft/src/consensus/"]),
    ("hickory_", &["crates/dns/src/", "crates/host/src/names/"]),
    // These functions call `getaddrinfo` when given a string, and Clippy cannot forbid just that case. The
    // listed files pass IP addresses.
    (
        "TcpStream::connect(",
        &["crates/host/src/names/", "crates/local/src/checks/dial.rs", "crates/dns/src/forward.rs"],
    ),
    (
        "TcpListener::bind(",
        &[
            "crates/http/src/transport/listeners.rs",
            "crates/provision/src/server.rs",
            "crates/fleet/src/address_test.rs",
            "crates/proxy/src/",
            "crates/apps/src/container/calls.rs",
            "crates/tunnel/src/local_port.rs",
            "crates/volumes/src/holder/mod.rs",
        ],
    ),
    (
        "UdpSocket::bind(",
        &[
            "crates/host/src/",
            "crates/local/src/checks/udp.rs",
            "crates/fleet/src/address_test.rs",
            "crates/dns/src/forward.rs",
            "crates/agent-core/src/telemetry/push.rs",
            "crates/sandbox/src/dns_probe.rs",
            "crates/resolver/src/probe.rs",
            "crates/network/src/kernel/wireguard/creation.rs",
            "crates/network/src/resolver/server.rs",
        ],
    ),
    ("wireguard_uapi", &["crates/network/src/kernel/wireguard/"]),
    ("neli::", &["crates/network/src/kernel/conntrack.rs"]),
    ("instant_acme", &["crates/acme/src/authority/", "crates/acme/src/transport.rs"]),
    ("rusty_s3", &["crates/backup/src/bucket.rs"]),
    ("jwtk::", &["crates/agent/src/login/"]),
    ("ssh2::", &["crates/ssh/src/"]),
    ("tera::", &["crates/provision/src/model/render.rs", "crates/template/src/model/native/"]),
    (
        "reqwest",
        &[
            "crates/client/src/",
            "crates/bootstrap/src/etcd_v2/",
            "crates/agent/src/login/fetch.rs",
            "crates/agent/src/watches/post.rs",
            "crates/template/src/vault/client.rs",
            "crates/template/src/vault_error.rs",
            "crates/acme/src/probe.rs",
            "crates/acme/src/transport.rs",
            "crates/alerts/src/sender.rs",
            "crates/backup/src/bucket.rs",
            "crates/host/src/web.rs",
            "crates/host/src/names/",
        ],
    ),
    ("clap::", &["src/cli/"]),
    (
        "hyper::",
        &[
            "crates/http/src/",
            "crates/local/src/checks/http",
            "crates/acme/src/",
            "crates/provision/src/",
            "crates/tunnel/src/",
            "crates/volumes/src/holder/",
        ],
    ),
    ("println!", &["src/cli/output.rs"]),
    ("eprintln!", &["src/cli/output.rs"]),
    ("unsafe ", &["crates/host/src/openssl.rs"]),
];

#[test]
fn pure_logic_does_no_io_and_libraries_are_used_only_where_allowed() {
    let broken: Vec<String> = sources().iter().flat_map(|path| violations(path, &code_of(path))).collect();
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

#[test]
fn forbidden_imports_are_reported_with_file_and_line() {
    let clock = "//! Fine: crate::agent in a comment.\nuse std::net::IpAddr;\nlet now = SystemTime::now();\n";
    assert_eq!(
        violations(Path::new("crates/base/src/a.rs"), clock),
        ["crates/base/src/a.rs:3: must not use `SystemTime`"]
    );
    let sideways = "use corediscover_http::Server;\n";
    assert_eq!(
        violations(Path::new("crates/dns/src/a.rs"), sideways),
        ["crates/dns/src/a.rs:1: must reach crates/http through the agent's handle"]
    );
    let impure = "use crate::model::Site;\nuse crate::process::Running;\nuse corediscover_resolver::model::Mode;\n\
                  use corediscover_resolver::status;\n";
    assert_eq!(
        violations(Path::new("crates/proxy/src/model/a.rs"), impure),
        [
            "crates/proxy/src/model/a.rs:2: pure logic must not import `crate::process`",
            "crates/proxy/src/model/a.rs:4: pure logic must not import `corediscover_resolver::status`"
        ]
    );
    assert_eq!(
        violations(Path::new("crates/fleet/src/a.rs"), "use clap::Args;\n"),
        ["crates/fleet/src/a.rs:1: `clap::` may only be used in src/cli/"]
    );
}

#[test]
fn the_rules_name_only_code_that_exists() {
    let sources = sources();
    let places = PLACES.iter().flat_map(|(_, places)| *places);
    for prefix in PURE.iter().chain(AGENT_PARTS.iter().map(|(part, _)| part)).chain(places) {
        assert!(sources.iter().any(|path| path.to_str().unwrap().starts_with(prefix)), "{prefix} is gone");
    }
}

#[test]
fn every_file_is_small_and_begins_with_a_module_comment() {
    let mut broken = Vec::new();
    for path in sources() {
        let text = fs::read_to_string(&path).unwrap();
        if !text.starts_with("//!") {
            broken.push(format!("{}: does not begin with `//!`", path.display()));
        }
        let lines = code_of(&path).lines().count();
        if lines > LINES_MAX && !is_test_file(&path) {
            broken.push(format!("{}: has {lines} lines; the limit is {LINES_MAX}", path.display()));
        }
    }
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

fn violations(path: &Path, code: &str) -> Vec<String> {
    let name = path.to_str().unwrap();
    let must_be_pure = is_pure(path);
    let is_agent_part = AGENT_PARTS.iter().any(|(part, _)| path.starts_with(part));
    let siblings: Vec<_> =
        AGENT_PARTS.iter().filter(|(part, _)| is_agent_part && !path.starts_with(part)).collect();
    let mut found = Vec::new();
    for (number, line) in code.lines().enumerate() {
        let line = line.split("//").next().unwrap_or_default();
        let mut report = |problem: String| found.push(format!("{name}:{}: {problem}", number + 1));
        if must_be_pure {
            for word in IMPURE.iter().filter(|word| names(line, word)) {
                report(format!("must not use `{word}`"));
            }
            for import in impure_imports(name, line) {
                report(format!("pure logic must not import `{import}`"));
            }
        }
        for (word, places) in PLACES {
            if names(line, word) && !places.iter().any(|place| name.starts_with(place)) {
                report(format!("`{word}` may only be used in {}", places.join(", ")));
            }
        }
        for (sibling, paths) in &siblings {
            if paths.iter().any(|path| line.contains(path)) && !impure_imports(name, line).is_empty() {
                report(format!("must reach {sibling} through the agent's handle"));
            }
        }
    }
    found
}

fn is_pure(path: &Path) -> bool {
    let module = path.with_extension("");
    PURE.iter().any(|pure| module.starts_with(pure))
}

/// The paths in a line of `file` that lead to our own code, but not to pure logic.
fn impure_imports<'a>(file: &str, line: &'a str) -> Vec<&'a str> {
    let own_crate = file.split('/').nth(1).unwrap();
    let impure = OWN_PATH.captures_iter(line).filter(|path| {
        let directory = path.get(1).map_or(own_crate, |name| name.as_str()).replace('_', "-");
        !is_pure(Path::new(&format!("crates/{directory}/src/{}", &path[2])))
    });
    impure.map(|path| path.get(0).unwrap().as_str()).collect()
}

/// Whether `line` contains `word` as a whole word.
fn names(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || c == '_')
    })
}

fn sources() -> Vec<PathBuf> {
    let mut files = Vec::new();
    for dir in ["src", "crates"] {
        collect(Path::new(dir), &mut files);
    }
    files.sort();
    assert!(files.len() > 20, "the test must run in the package's root");
    files
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

fn is_test_file(path: &Path) -> bool {
    path.components().any(|part| {
        let part = part.as_os_str().to_string_lossy();
        part == "tests"
            || part == "tests.rs"
            || part.ends_with("_tests")
            || part.ends_with("_tests.rs")
            || part == "testing.rs"
    })
}

/// The lines of a file without its inline tests; empty for a file that only has tests.
fn code_of(path: &Path) -> String {
    if is_test_file(path) {
        return String::new();
    }
    let text = fs::read_to_string(path).unwrap();
    let mut code = String::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        if line == "#[cfg(test)]"
            && lines.peek().is_some_and(|next| next.starts_with("mod ") && next.ends_with('{'))
        {
            break;
        }
        code.push_str(line);
        code.push('\n');
    }
    code
}
