//! Enforces architecture rules that Cargo cannot: pure modules do no I/O, certain libraries are used only in
//! designated modules, and files stay small.

use std::fs;
use std::path::{Path, PathBuf};

/// The maximum number of lines in a file, excluding its tests.
const LINES_MAX: usize = 500;

/// The directories with pure logic, and the only modules of their own crate that they may import. `None` allows all.
const PURE: &[(&str, Option<&[&str]>)] = &[
    ("crates/model/src/", None),
    ("crates/fleet/src/doctor/", Some(&["doctor", "model"])),
    ("crates/fleet/src/model/", Some(&["doctor", "model"])),
    ("crates/migrate/src/model/", Some(&["model"])),
    ("crates/provision/src/model/", Some(&["model"])),
    ("crates/proxy/src/model/", Some(&["model"])),
    ("crates/resolver/src/model/", Some(&["model"])),
    ("crates/template/src/model/", Some(&["model"])),
];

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

/// The agent's subsystems. They may interact only through `handle`, `rpc` and the code that starts them.
const AGENT_PARTS: &[&str] =
    &["checks", "config", "consensus", "dns", "http", "leader", "local", "membership", "replica"];

/// Restricted crates and calls, each with the only paths that may use it.
const PLACES: &[(&str, &[&str])] = &[
    (
        "bollard",
        &[
            "crates/registrator/src/docker.rs",
            "crates/registrator/src/docker/",
            "crates/agent/src/checks/docker.rs",
            "crates/host/src/docker_client.rs",
        ],
    ),
    ("etcd_client", &["crates/bootstrap/src/etcd_v3/"]),
    ("openraft::", &["crates/agent/src/consensus/"]),
    ("hickory_", &["crates/agent/src/dns/", "crates/host/src/names/"]),
    // These functions call `getaddrinfo` when given a string, and Clippy cannot forbid just that case. The
    // listed files pass IP addresses.
    (
        "TcpStream::connect(",
        &["crates/host/src/names/", "crates/agent/src/checks/dial.rs", "crates/agent/src/dns/forward.rs"],
    ),
    (
        "TcpListener::bind(",
        &[
            "crates/agent/src/http/transport/listeners.rs",
            "crates/provision/src/server.rs",
            "crates/proxy/src/",
        ],
    ),
    (
        "UdpSocket::bind(",
        &[
            "crates/host/src/",
            "crates/agent/src/checks/udp.rs",
            "crates/agent/src/dns/forward.rs",
            "crates/agent/src/telemetry/push.rs",
            "src/cli/up/dns_probe.rs",
            "crates/resolver/src/probe.rs",
        ],
    ),
    ("jwtk::", &["crates/agent/src/login/"]),
    ("ssh2::", &["crates/fleet/src/"]),
    ("tera::", &["crates/provision/src/model/render.rs", "crates/template/src/model/native/"]),
    (
        "reqwest",
        &[
            "crates/client/src/",
            "crates/bootstrap/src/etcd_v2/",
            "crates/agent/src/login/fetch.rs",
            "crates/agent/src/watches/post.rs",
            "crates/template/src/vault/client.rs",
            "crates/host/src/names/",
        ],
    ),
    ("clap::", &["src/cli/"]),
    ("hyper::", &["crates/agent/src/http/", "crates/agent/src/checks/http", "crates/provision/src/"]),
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
        violations(Path::new("crates/model/src/a.rs"), clock),
        ["crates/model/src/a.rs:3: must not use `SystemTime`"]
    );
    let sideways = "use crate::http::Server;\n";
    assert_eq!(
        violations(Path::new("crates/agent/src/dns/a.rs"), sideways),
        ["crates/agent/src/dns/a.rs:1: dns must not import its sibling module http"]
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
    let mut found = Vec::new();
    for (number, line) in code.lines().enumerate() {
        let line = line.split("//").next().unwrap_or_default();
        let mut say = |what: String| found.push(format!("{name}:{}: {what}", number + 1));
        if let Some((_, own)) = PURE.iter().find(|(directory, _)| name.starts_with(directory)) {
            for word in IMPURE.iter().filter(|word| names(line, word)) {
                say(format!("must not use `{word}`"));
            }
            let features =
                ["corediscover_provision::", "corediscover_resolver::"].map(|root| (root, &["model"][..]));
            for (root, allowed) in features.into_iter().chain(own.map(|own| ("crate::", own))) {
                for module in modules_below(line, root).filter(|module| !allowed.contains(module)) {
                    say(format!("pure logic must not import `{root}{module}`"));
                }
            }
        }
        for (word, places) in PLACES {
            let allowed = places.iter().any(|place| name.starts_with(place));
            if names(line, word) && !allowed {
                say(format!("`{word}` may only be used in {}", places.join(", ")));
            }
        }
        if let Some(part) = part_of(name) {
            for other in AGENT_PARTS.iter().filter(|other| **other != part) {
                if line.contains(&format!("crate::{other}")) {
                    say(format!("{part} must not import its sibling module {other}"));
                }
            }
        }
    }
    found
}

/// Whether `line` contains `word` as a whole word.
fn names(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || c == '_')
    })
}

/// The first segment of each path in `line` that begins with `root`.
fn modules_below<'a>(line: &'a str, root: &'a str) -> impl Iterator<Item = &'a str> {
    line.split(root).skip(1).filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next())
}

fn part_of(name: &str) -> Option<&str> {
    let part = name.strip_prefix("crates/agent/src/")?.split('/').next()?;
    AGENT_PARTS.contains(&part).then_some(part)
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
