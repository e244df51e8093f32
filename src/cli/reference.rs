//! Generates `docs/commands.md` from the definitions that also produce `--help`.

use std::fmt::Write as _;

use clap::{Arg, Args, Command, CommandFactory as _};
use expect_test::expect_file;

use super::CommandLine;
use super::connection::LocalConnectionArgs;
use super::help::GROUPS;
use super::remote::RemoteArgs;
use super::spec_args::SpecArgs;

const MARKER: &str = "<!-- `make regenerate` writes the rest of this page. -->\n";

/// Flags that the page lists once, and to which each command that has all of them refers.
struct SharedFlags {
    link: String,
    rows: Vec<String>,
}

impl SharedFlags {
    /// Writes the section for the flags of `T`.
    fn write<T: Args>(page: &mut String, title: &str) -> Self {
        let mut command = T::augment_args(Command::new("shared"));
        command.build();
        let rows: Vec<String> = visible(&command).map(row).collect();
        write!(page, "\n## {title}\n{}", table(&rows)).unwrap();
        Self { link: format!("[{}](#{})", title.to_lowercase(), anchor(title)), rows }
    }
}

fn anchor(title: &str) -> String {
    title.to_lowercase().replace(' ', "-").replace(':', "")
}

fn visible(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_id() != "help")
}

/// Converts help text to Markdown, and restores the full stop that clap removes.
fn sentences(help: &str) -> String {
    // Every second part is a code span, in which nothing needs escaping.
    let parts = help.split('`').enumerate().map(|(position, part)| match position % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    });
    let text = parts.collect::<Vec<_>>().join("`");
    if text.ends_with(['.', ']']) { text } else { text + "." }
}

fn code_list(words: impl IntoIterator<Item = String>) -> String {
    words.into_iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
}

fn row(argument: &Arg) -> String {
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let aliases = argument.get_visible_aliases().unwrap_or_default();
    let names = short.map(|short| format!("-{short}")).into_iter().chain([argument.to_string()]);
    let names = code_list(names.chain(aliases.iter().map(|alias| format!("--{alias}"))));
    let help = argument.get_long_help().or(argument.get_help());
    let mut text = sentences(&help.unwrap_or_else(|| panic!("{argument} has no help")).to_string());
    let mut note = |title: &str, words: Vec<String>| {
        if words.iter().any(|word| !word.is_empty()) {
            write!(text, " {title}: {}.", code_list(words)).unwrap();
        }
    };
    if !argument.is_hide_possible_values_set() {
        let values = argument.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
        note("Values", values.map(|value| value.get_name().to_owned()).collect());
    }
    if argument.get_action().takes_values() && !argument.is_hide_default_value_set() {
        note(
            "Default",
            argument.get_default_values().iter().map(|value| value.display().to_string()).collect(),
        );
    }
    note("Environment variable", argument.get_env().iter().map(|name| name.display().to_string()).collect());
    let [names, text] =
        [names, text].map(|cell| cell.replace('|', "\\|").replace("\n\n", " ").replace('\n', " "));
    format!("| {names} | {text} |\n")
}

fn table(rows: &[String]) -> String {
    if rows.is_empty() {
        String::new()
    } else {
        format!("\n| Argument | Meaning |\n|---|---|\n{}", rows.concat())
    }
}

/// Writes the sections of a command and of its subcommands.
fn write_command(page: &mut String, name: &str, command: &Command, shared: &[&SharedFlags]) {
    let level = if name.contains(' ') { "####" } else { "###" };
    let about = sentences(&command.get_long_about().or(command.get_about()).unwrap().to_string());
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    write!(page, "\n{level} {name}\n\n{about}\n\n```text\n{}\n```\n", usage.join("\n")).unwrap();

    let mut rows: Vec<String> = visible(command).map(row).collect();
    let mut links = Vec::new();
    for flags in shared {
        if !flags.rows.is_empty() && flags.rows.iter().all(|row| rows.contains(row)) {
            rows.retain(|row| !flags.rows.contains(row));
            links.push(flags.link.as_str());
        }
    }
    page.push_str(&table(&rows));
    if !links.is_empty() {
        write!(page, "\nIt accepts the {}.\n", links.join(" and the ")).unwrap();
    }

    let global = SharedFlags {
        link: format!("[common flags of `{name}`](#{})", anchor(name)),
        rows: visible(command).filter(|argument| argument.is_global_set()).map(row).collect(),
    };
    let shared = [shared, &[&global]].concat();
    for part in command.get_subcommands().filter(|part| !part.is_hide_set()) {
        write_command(page, &format!("{name} {}", part.get_name()), part, &shared);
    }
}

#[test]
fn command_reference_is_current() {
    let mut root = CommandLine::command().disable_help_subcommand(true);
    root.build();
    let file = expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/docs/commands.md")];
    let mut page = [file.data().split_once(MARKER).unwrap().0, MARKER].concat();
    page.push_str("\n| Group | Commands |\n|---|---|\n");
    for (heading, names) in GROUPS {
        let links: Vec<String> = names.iter().map(|name| format!("[`{name}`](#{})", anchor(name))).collect();
        writeln!(page, "| {heading} | {} |", links.join(", ")).unwrap();
    }
    let connection = SharedFlags::write::<LocalConnectionArgs>(&mut page, "Connection flags");
    let remote = SharedFlags::write::<RemoteArgs>(&mut page, "Cluster flags");
    let spec = SharedFlags::write::<SpecArgs>(&mut page, "Spec flags");
    for (heading, names) in GROUPS {
        writeln!(page, "\n## {heading}").unwrap();
        for name in *names {
            write_command(
                &mut page,
                name,
                root.find_subcommand(name).unwrap(),
                &[&connection, &remote, &spec],
            );
        }
    }
    file.assert_eq(&page);
}
