//! docs/templates.md: its first use is typed, and its example is a configuration.

use std::fs;

use super::Desk;
use crate::docs::shell_lines;

const PAGE: &str = include_str!("../../../docs/templates.md");

fn section(name: &str) -> &'static str {
    let (_, text) = PAGE.split_once(&format!("\n## {name}\n")).expect("docs/templates.md has the section");
    text.split("\n## ").next().unwrap()
}

#[test]
fn the_manuals_first_use_of_templates_is_three_commands() {
    let desk = Desk::new();
    let lines = shell_lines(section("Quick start"));
    let lines: Vec<&String> = lines.iter().filter(|line| !line.is_empty()).collect();
    assert_eq!(lines.len(), 3, "{lines:?}");
    for line in lines {
        let (code, _, errors) = desk.machine.types(line);
        assert_eq!(code, 0, "{line}: {errors}");
    }
    assert_eq!(fs::read_to_string(desk.machine.home().join("web.conf")).unwrap(), "maxconn 200\n");
}

#[test]
fn the_manuals_configuration_of_templates_is_accepted() {
    let desk = Desk::new();
    let (_, example) = section("Configuration").split_once("```hcl\n").unwrap();
    desk.write("haproxy.hcl", example.split("```").next().unwrap());
    desk.write("haproxy.ctmpl", "maxconn {{ key \"limits/web\" }}\n");
    assert_eq!(desk.run(&["-parse-only", "-config", "haproxy.hcl"]), (0, String::new(), String::new()));
}
