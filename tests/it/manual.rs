//! Reads the shell examples of the operator's manual, so that tests run them exactly as the pages show them.

use std::path::Path;

use crate::docs::{shell_lines, sources};

/// The pages in `docs/` whose examples must all be run by a test.
const PAGES: [&str; 12] = [
    "automation",
    "backup",
    "configuration",
    "datacenters",
    "fleet",
    "machines",
    "migrate",
    "monitoring",
    "operate",
    "reboots",
    "troubleshooting",
    "upgrading",
];

/// The content of `docs/NAME.md`.
pub(crate) fn page(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("docs/{name}.md"))).unwrap()
}

/// The command lines in the section with this heading, without comments. The caller binds each line to a name, so its
/// test fails when the section gains a line.
#[track_caller]
pub(crate) fn lines<const COUNT: usize>(section: &str) -> [String; COUNT] {
    let (pages, heading) = (PAGES.map(page), format!("\n## {section}\n"));
    let found: Vec<&str> = pages.iter().filter_map(|page| Some(page.split_once(&heading)?.1)).collect();
    let [text] = found[..] else { panic!("{} pages have the section {section:?}", found.len()) };
    let lines = command_lines(text.split("\n## ").next().unwrap());
    lines.try_into().unwrap_or_else(|lines| panic!("{section}: expected {COUNT} lines, found {lines:?}"))
}

fn command_lines(text: &str) -> Vec<String> {
    shell_lines(text).into_iter().filter(|line| !line.is_empty()).collect()
}

#[test]
fn every_example_in_the_operators_manual_is_run_by_a_test() {
    let sources = sources();
    let mut count = 0;
    for page in PAGES.map(page) {
        let mut sections = page.split("\n## ");
        assert_eq!(
            command_lines(sections.next().unwrap()),
            [""; 0],
            "a page has commands before its first section"
        );
        for section in sections {
            let (name, text) = section.split_once('\n').unwrap();
            if !command_lines(text).is_empty() {
                assert!(
                    sources.contains(&format!("lines({name:?});")),
                    "no test runs the commands of {name:?}"
                );
                count += 1;
            }
        }
    }
    assert!(count > 5, "only {count} sections have commands");
}
