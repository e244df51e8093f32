//! Enforces `deny.toml` (licences, banned crates and sources), so that `make test` does not need cargo-deny.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use serde::Deserialize;
use serde::de::IgnoredAny;
use spdx::{Expression, ParseMode};

const POLICY: &str = include_str!("../../deny.toml");
/// Cargo's identifier of its default registry.
const REGISTRY: &str = "registry+https://github.com/rust-lang/crates.io-index";

/// The settings of cargo-deny that these tests implement. Any other setting is an error, because it would not be enforced.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Policy {
    graph: Graph,
    licenses: Licences,
    bans: Bans,
    sources: Sources,
    /// Only cargo-deny checks advisories, because it must download the current list.
    #[serde(rename = "advisories")]
    _advisories: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Graph {
    targets: Vec<String>,
    all_features: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Licences {
    include_dev: bool,
    allow: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Bans {
    multiple_versions: String,
    wildcards: String,
    deny: Vec<Ban>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ban {
    #[serde(rename = "crate")]
    name: String,
    /// The packages that may depend directly on the banned crate.
    #[serde(default)]
    wrappers: Vec<String>,
    reason: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Sources {
    unknown_registry: String,
    unknown_git: String,
}

/// The output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    resolve: Resolve,
}

#[derive(Deserialize)]
struct Package {
    id: String,
    name: String,
    license: Option<String>,
    source: Option<String>,
    manifest_path: PathBuf,
    dependencies: Vec<Requirement>,
}

#[derive(Deserialize)]
struct Requirement {
    name: String,
    req: String,
}

#[derive(Deserialize)]
struct Resolve {
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    id: String,
    dependencies: Vec<String>,
}

fn policy() -> Policy {
    toml::from_str(POLICY).unwrap()
}

fn metadata(target: &str) -> Metadata {
    let cargo = Command::new(env!("CARGO"))
        .args(["metadata", "--locked", "--all-features", "--format-version=1", "--filter-platform", target])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(cargo.status.success(), "{}", String::from_utf8_lossy(&cargo.stderr));
    serde_json::from_slice(&cargo.stdout).unwrap()
}

#[track_caller]
fn check_source(package: &Package) {
    let name = &package.name;
    if package.source.is_none() && package.manifest_path.starts_with(env!("CARGO_MANIFEST_DIR")) {
        for dependency in &package.dependencies {
            assert_ne!(dependency.req, "*", "{name} must require a version of {}", dependency.name);
        }
    } else {
        assert_eq!(package.source.as_deref(), Some(REGISTRY), "{name} is not from the default registry");
    }
}

#[track_caller]
fn check_licence(package: &Package, allowed: &[String]) {
    let name = &package.name;
    let licence = package.license.as_deref().unwrap_or_else(|| panic!("{name} declares no licence"));
    let expression = Expression::parse_mode(licence, ParseMode::LAX).unwrap();
    let accepted = expression
        .evaluate(|part| part.license.id().is_some_and(|id| allowed.iter().any(|allow| allow == id.name)));
    assert!(accepted, "{name} has the licence {licence}, which deny.toml does not allow");
}

#[track_caller]
fn check_bans(user: &str, dependency: &str, bans: &[Ban]) {
    for ban in bans.iter().filter(|ban| ban.name == dependency) {
        let allowed = ban.wrappers.iter().any(|wrapper| wrapper == user);
        assert!(allowed, "{user} depends on {dependency}, which deny.toml bans: {}", ban.reason);
    }
}

#[test]
fn every_dependency_has_an_allowed_licence_and_source_and_is_not_banned() {
    let policy = policy();
    for target in &policy.graph.targets {
        let metadata = metadata(target);
        let packages: BTreeMap<&str, &Package> =
            metadata.packages.iter().map(|package| (package.id.as_str(), package)).collect();
        let nodes = &metadata.resolve.nodes;
        assert!(nodes.len() > 100, "{target} has only {} packages", nodes.len());
        for node in nodes {
            let package = packages[node.id.as_str()];
            check_source(package);
            check_licence(package, &policy.licenses.allow);
            for dependency in &node.dependencies {
                check_bans(&package.name, &packages[dependency.as_str()].name, &policy.bans.deny);
            }
        }
    }
}

/// The test above implements only these values. With other values, it would disagree with cargo-deny.
#[test]
fn deny_toml_has_only_settings_that_the_tests_enforce() {
    let Policy { graph, licenses, bans, sources, .. } = policy();
    assert!(graph.targets.iter().any(|target| target == "x86_64-unknown-linux-gnu"));
    assert!(graph.all_features);
    assert!(licenses.include_dev);
    assert_eq!(bans.multiple_versions, "allow");
    assert_eq!(bans.wildcards, "deny");
    assert_eq!(sources.unknown_registry, "deny");
    assert_eq!(sources.unknown_git, "deny");
    for ban in &bans.deny {
        assert!(!ban.name.contains(['@', ':']), "version-specific bans are not enforced: {}", ban.name);
    }
}

#[test]
fn debian_copyright_file_lists_every_allowed_licence() {
    let copyright = include_str!("../../packaging/debian/copyright");
    for licence in policy().licenses.allow {
        // Debian calls the MIT licence Expat, and ignores case in the names of licences.
        let name = if licence == "MIT" { "Expat" } else { licence.as_str() };
        let field = format!("License: {name}");
        let found = copyright.lines().any(|line| line.eq_ignore_ascii_case(&field));
        assert!(found, "packaging/debian/copyright has no stanza for {licence}");
    }
}
