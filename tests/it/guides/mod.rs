//! Runs the examples of the guides that no test of a feature runs, and checks that every example has a test.

mod dns;
mod encryption;
mod install;
mod kv;
mod monitoring;
mod provision;
mod security;
mod tokens;

use crate::docs::files;
use crate::manual::{Section, sections, shell_lines};

/// Whether the commands of a section are run without `manual::lines`.
fn is_run_otherwise(section: &Section) -> bool {
    matches!(
        (section.page.as_str(), section.heading.as_str()),
        // `by_manual` and `by_vagrant` in tests/cluster run these as whole scripts.
        ("getting-started", _) | ("provision", "Four ways to set up a cluster")
        // `make test-all` begins with this build, but does not install the binary on the developer's machine.
        | ("install", "Building the binary")
    )
}

#[test]
fn every_example_in_the_manual_is_run_by_a_test() {
    let mut paths = files(&["tests/it", "tests/cluster"]);
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "rs"));
    let sources: String = paths.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let examples: Vec<&Section> =
        sections().iter().filter(|section| !shell_lines(&section.text).is_empty()).collect();
    assert!(examples.len() > 50, "only {} sections have commands", examples.len());
    let untested: Vec<String> = examples
        .iter()
        .filter(|section| {
            !is_run_otherwise(section) && !sources.contains(&format!("lines({:?})", section.heading))
        })
        .map(|section| format!("{}: {}", section.page, section.heading))
        .collect();
    assert!(untested.is_empty(), "no test runs the commands of {untested:#?}");
}
