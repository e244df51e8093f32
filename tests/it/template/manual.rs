//! Checks docs/templates.md by running its quick start commands and parsing its example configuration.

use std::fs;

use super::Fixture;
use crate::docs::shell_lines;

const PAGE: &str = include_str!("../../../docs/templates.md");

fn section(name: &str) -> &'static str {
    let (_, text) = PAGE.split_once(&format!("\n## {name}\n")).expect("docs/templates.md has the section");
    text.split("\n## ").next().unwrap()
}

#[test]
fn documented_quick_start_works_in_three_commands() {
    let fixture = Fixture::new();
    let lines = shell_lines(section("Quick start"));
    let lines: Vec<&String> = lines.iter().filter(|line| !line.is_empty()).collect();
    assert_eq!(lines.len(), 3, "{lines:?}");
    for line in lines {
        let (code, _, errors) = fixture.machine.types(line);
        assert_eq!(code, 0, "{line}: {errors}");
    }
    assert_eq!(fs::read_to_string(fixture.machine.home().join("web.conf")).unwrap(), "maxconn 200\n");
}

#[test]
fn documented_example_configuration_is_valid() {
    let fixture = Fixture::new();
    let (_, example) = section("Configuration").split_once("```hcl\n").unwrap();
    fixture.write("haproxy.hcl", example.split("```").next().unwrap());
    fixture.write("haproxy.ctmpl", "maxconn {{ key \"limits/web\" }}\n");
    assert_eq!(fixture.run(&["-parse-only", "-config", "haproxy.hcl"]), (0, String::new(), String::new()));
}
