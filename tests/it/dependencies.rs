//! What the program is made of: licences, sources, and crates that must not be in it.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use spdx::{Expression, ParseMode};

/// Licences that we can ship under ours.
const LICENCES: [&str; 8] =
    ["Apache-2.0", "BSD-3-Clause", "ISC", "MIT", "MPL-2.0", "Unicode-3.0", "Unlicense", "Zlib"];

/// Crates that must not come in, with the reason.
const BANNED: [(&str, &str); 3] = [
    ("aws-lc-rs", "there is one TLS provider: ring"),
    ("bincode", "it is unmaintained; rmp-serde is our encoding"),
    ("serde_yaml", "it is deprecated, and YAML 1.1 parsers misread its output; serde-saphyr is used"),
];

const REGISTRY: &str = "registry+https://github.com/rust-lang/crates.io-index";

fn packages(target: &str) -> Vec<Value> {
    let cargo = Command::new(env!("CARGO"))
        .args(["metadata", "--locked", "--format-version=1", "--filter-platform", target])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(cargo.status.success(), "{}", String::from_utf8_lossy(&cargo.stderr));
    let mut metadata: Value = serde_json::from_slice(&cargo.stdout).unwrap();
    let used: Vec<Value> =
        metadata["resolve"]["nodes"].as_array().unwrap().iter().map(|node| node["id"].clone()).collect();
    let Value::Array(packages) = metadata["packages"].take() else { panic!("there are no packages") };
    packages.into_iter().filter(|package| used.contains(&package["id"])).collect()
}

#[test]
fn every_dependency_has_a_licence_that_we_can_ship_and_comes_from_crates_io() {
    for target in ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"] {
        let packages = packages(target);
        assert!(packages.len() > 100, "{}", packages.len());
        for package in &packages {
            let name = package["name"].as_str().unwrap();
            let manifest = Path::new(package["manifest_path"].as_str().unwrap());
            if manifest.starts_with(env!("CARGO_MANIFEST_DIR")) {
                let unbound =
                    package["dependencies"].as_array().unwrap().iter().find(|one| one["req"] == "*");
                assert_eq!(unbound, None, "a dependency needs a version");
                continue;
            }
            if let Some((_, reason)) = BANNED.iter().find(|(banned, _)| *banned == name) {
                panic!("{name} is a dependency for {target}: {reason}");
            }
            assert_eq!(package["source"], REGISTRY, "{name}");
            let licence = package["license"].as_str().unwrap_or_else(|| panic!("{name} names no licence"));
            let expression = Expression::parse_mode(licence, ParseMode::LAX).unwrap();
            let allowed = expression
                .evaluate(|part| part.license.id().is_some_and(|licence| LICENCES.contains(&licence.name)));
            assert!(allowed, "{name} has the licence {licence}");
        }
    }
}

/// Its wrapper leaves out the bitcode that the benchmarks are linked with, and not every toolchain has it.
#[test]
fn clippy_compiles_only_tests_and_only_when_asked() {
    let uses_clippy = |words: &[&str]| {
        let mut make = Command::new("make");
        make.env_remove("LINT").env_remove("MAKEFLAGS").current_dir(env!("CARGO_MANIFEST_DIR"));
        let planned = make.args(["--dry-run", "--assume-old=target/it"]).args(words).output().unwrap();
        assert!(planned.status.success(), "{}", String::from_utf8_lossy(&planned.stderr));
        String::from_utf8(planned.stdout).unwrap().contains(".ci/clippy")
    };
    assert!(uses_clippy(&["compile-it", "LINT=1"]));
    assert!(!uses_clippy(&["compile-it"]));
    assert!(!uses_clippy(&["bench", "LINT=1"]));
}
