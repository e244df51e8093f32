//! Checks that the files, commands, flags and tests that the documentation mentions exist.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cli::{commands, help};
use crate::support::binary;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the path and content of each documentation file.
fn documents() -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for dir in [root().to_owned(), root().join("docs")] {
        let Ok(entries) = std::fs::read_dir(&dir) else { continue };
        for entry in entries {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|extension| extension == "md") {
                let text = std::fs::read_to_string(&path).unwrap();
                found.push((path, text));
            }
        }
    }
    assert!(!found.is_empty());
    found
}

/// The lines of shell code blocks, without comments and with continued lines joined.
pub(crate) fn shell_lines(text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut inside = false;
    let mut continued = String::new();
    for line in text.lines() {
        let line = line.trim();
        if let Some(language) = line.strip_prefix("```") {
            inside = !inside && matches!(language.trim(), "sh" | "shell" | "bash" | "console");
            continue;
        }
        if !inside {
            continue;
        }
        let line = line.split(" #").next().unwrap().trim().trim_start_matches("$ ");
        if let Some(start) = line.strip_suffix('\\') {
            continued.push_str(start);
            continue;
        }
        continued.push_str(line);
        lines.push(std::mem::take(&mut continued));
    }
    lines
}

/// Returns the inline code spans outside fenced blocks.
fn inline_code(text: &str) -> Vec<String> {
    let mut fenced = false;
    let mut found = Vec::new();
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
        } else if !fenced {
            found.extend(line.split('`').skip(1).step_by(2).map(str::to_owned));
        }
    }
    found
}

/// Returns the arguments of each `corediscover` invocation in `text`.
fn calls(text: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for line in shell_lines(text).into_iter().chain(inline_code(text)) {
        let words: Vec<&str> = line.split_whitespace().collect();
        for (position, word) in words.iter().enumerate() {
            let before = words[..position].join(" ");
            let is_image = (before.contains("docker run") || before.contains("docker image"))
                && !before.ends_with("--network");
            let name = word.trim_start_matches(['(', '$']);
            if (position == 0 || is_image || word.starts_with("$("))
                && matches!(name, "corediscover" | "corediscover:latest")
            {
                let rest = words[position + 1..].iter();
                let rest = rest.take_while(|word| !matches!(**word, ">" | "|" | "&&" | ";" | "&"));
                found.push(rest.map(|word| word.trim_end_matches(')').to_owned()).collect());
            }
        }
    }
    found
}

fn is_placeholder(word: &str) -> bool {
    word.chars().all(|character| character.is_ascii_uppercase() || "[]…|".contains(character))
}

#[test]
fn every_documented_command_and_flag_exists() {
    let known: BTreeSet<Vec<String>> = commands().into_iter().collect();
    let mut seen = 0;
    for (path, text) in documents() {
        for call in calls(&text) {
            let Some(first) = call.first().filter(|word| !is_placeholder(word)) else { continue };
            if first.starts_with('-') {
                continue;
            }
            let mut command = vec![first.clone()];
            assert!(known.contains(&command), "{}: `corediscover {}`", path.display(), call.join(" "));
            while let Some(part) = call.get(command.len()) {
                let with_part: Vec<String> = command.iter().chain([part]).cloned().collect();
                if !known.contains(&with_part) {
                    break;
                }
                command = with_part;
            }
            let help = help(&command.iter().map(String::as_str).collect::<Vec<_>>());
            // After their first argument, `cmd:run` takes Docker's flags and `fleet ssh` takes a remote command.
            let passes_flags_on = command == ["cmd:run"] || command == ["fleet", "ssh"];
            let ours = if passes_flags_on { command.len() + 1 } else { call.len() };
            for word in call.iter().take(ours).take_while(|word| *word != "--") {
                if word.starts_with('-') && word.len() > 2 {
                    let name = word.trim_start_matches('-').split('=').next().unwrap();
                    assert!(
                        help.contains(&format!("--{name}")),
                        "{}: {command:?} has no flag {word}",
                        path.display()
                    );
                }
            }
            seen += 1;
        }
    }
    assert!(seen > 5, "only {seen} invocations were found in the documentation");
}

#[test]
fn documented_commands_that_only_generate_output_succeed() {
    let dir = tempfile::tempdir().unwrap();
    let programs = dir.path().join("bin");
    std::fs::create_dir(&programs).unwrap();
    symlink(binary(), programs.join("corediscover")).unwrap();
    let system = std::env::var("PATH").unwrap();
    let pure = ["cloud-config", "cloud-init", "ignition", "units", "compose", "version"];
    let is_pure = |line: &String| {
        let mut words = line.split_whitespace();
        words.next() == Some("corediscover") && words.next().is_some_and(|command| pure.contains(&command))
    };
    let mut run = BTreeSet::new();
    for (path, text) in documents() {
        for line in shell_lines(&text).into_iter().filter(is_pure) {
            let output = Command::new("sh")
                .args(["-ec", &line])
                .current_dir(dir.path())
                .env_clear()
                .env("PATH", format!("{}:{system}", programs.display()))
                .stdin(Stdio::null())
                .output()
                .unwrap();
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{}: {line}: {errors}", path.display());
            run.insert(line);
        }
    }
    assert!(run.len() > 4, "too few examples generate user-data or units: {run:?}");
}

/// The cluster tests run the commands in docs/provision.md, so this ensures that they cover the README's
/// quick start too.
#[test]
fn readme_provisioning_commands_also_appear_in_the_manual() {
    let read = |name: &str| std::fs::read_to_string(root().join(name)).unwrap();
    let manual = shell_lines(&read("docs/provision.md"));
    let readme = read("README.md");
    let (_, section) = readme.split_once("## From blank machines to a cluster\n").unwrap();
    let lines = shell_lines(section.split("\n## ").next().unwrap());
    assert!(!lines.is_empty());
    for line in lines {
        assert!(manual.contains(&line), "docs/provision.md has no line `{line}`");
    }
}

#[test]
fn readme_index_lists_every_page_of_the_manual() {
    let (_, index) = include_str!("../../README.md").split_once("\n## Manual\n").unwrap();
    for (path, _) in documents() {
        let page = path.strip_prefix(root()).unwrap().to_str().unwrap();
        assert!(
            !page.starts_with("docs/") || index.contains(&format!("]({page})")),
            "the index lacks {page}"
        );
    }
}

/// Names of long flags in a text, without their dashes.
fn flags_of(text: &str) -> BTreeSet<String> {
    let words = text.split(|character: char| !(character.is_alphanumeric() || "-_".contains(character)));
    let flags = words.filter(|word| word.starts_with('-') && word.trim_start_matches('-').len() > 1);
    flags.map(|flag| flag.trim_start_matches('-').to_owned()).collect()
}

/// Returns the flags that a command's help lists.
pub(crate) fn flags_of_help(command: &[String]) -> BTreeSet<String> {
    let text = help(&command.iter().map(String::as_str).collect::<Vec<_>>());
    let options = text.lines().skip_while(|line| *line != "Options:").skip(1);
    // Descriptions are indented further, and may also begin with a flag.
    let is_head = |line: &&str| line.trim_start().starts_with('-') && !line.starts_with("        ");
    let heads = options.filter(is_head);
    let heads = heads.map(|line| line.split("  ").find(|part| part.starts_with('-')).unwrap_or_default());
    let mut flags: BTreeSet<String> = heads.flat_map(flags_of).collect();
    flags.remove("help");
    flags
}

#[test]
fn command_reference_lists_exactly_the_commands_and_flags_in_the_help() {
    let page = std::fs::read_to_string(root().join("docs/commands.md")).unwrap();
    let mut groups = BTreeMap::new();
    let mut rows = BTreeMap::new();
    for line in page.lines().filter(|line| line.starts_with("| ")) {
        let cells: Vec<&str> = line.trim_matches('|').split(" | ").collect();
        let [name, .., flags] = &cells[..] else { panic!("{line}") };
        if let Some(name) = name.trim().strip_prefix("**").and_then(|name| name.strip_suffix("**")) {
            groups.insert(name.to_owned(), flags_of(flags));
        } else if let Some(name) = name.split('`').nth(1) {
            let shared = groups.iter().filter(|(group, _)| flags.contains(&format!("*{group}*")));
            let flags = flags_of(flags).into_iter().chain(shared.flat_map(|(_, flags)| flags.clone()));
            rows.insert(name.to_owned(), flags.collect::<BTreeSet<String>>());
        }
    }
    let there = commands();
    let has_parts = |command: &[String]| {
        there.iter().any(|other| other.len() > command.len() && other.starts_with(command))
    };
    let names = there.iter().filter(|command| !has_parts(command) || !flags_of_help(command).is_empty());
    let wanted: BTreeMap<String, BTreeSet<String>> =
        names.map(|command| (command.join(" "), flags_of_help(command))).collect();
    for (name, flags) in &wanted {
        assert_eq!(rows.get(name), Some(flags), "docs/commands.md: `{name}`");
    }
    let unknown: Vec<&String> = rows.keys().filter(|name| !wanted.contains_key(*name)).collect();
    assert!(unknown.is_empty(), "docs/commands.md lists commands that do not exist: {unknown:?}");
}

#[test]
fn links_between_documents_point_to_existing_files() {
    let mut broken = Vec::new();
    for (path, text) in documents() {
        let dir = path.parent().unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
        let files = links.filter(|link| !link.contains("://") && !link.starts_with(['#', '<']));
        let named = inline_code(&text);
        // Files in backticks are relative to the repository's root.
        let named = named.iter().filter(|word| {
            let is_document = Path::new(word).extension().is_some_and(|extension| extension == "md");
            is_document && !word.contains([' ', '*', '<', '{'])
        });
        for link in files {
            let file = link.split('#').next().unwrap();
            if !dir.join(file).exists() {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
        for name in named {
            if !root().join(name).exists() && !dir.join(name).exists() {
                broken.push(format!("{}: {name}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// The anchors that GitHub generates for the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let titles = headings.map(|heading| heading.trim_start_matches('#').trim().to_lowercase());
    let is_kept = |character: &char| character.is_alphanumeric() || "-_".contains(*character);
    titles.map(|title| title.replace(' ', "-").chars().filter(is_kept).collect()).collect()
}

#[test]
fn links_to_sections_match_a_heading() {
    let mut broken = Vec::new();
    for (path, text) in documents() {
        let links = text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
        for link in links.filter(|link| !link.contains("://")) {
            let Some((file, anchor)) = link.split_once('#') else { continue };
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            if !anchors(&std::fs::read_to_string(target).unwrap_or_default()).contains(anchor) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_test_named_in_the_guarantees_exists() {
    let page = std::fs::read_to_string(root().join("docs/guarantees.md")).unwrap();
    let sources = sources();
    let is_test = |word: &String| {
        word.matches('_').count() >= 3
            && word
                .chars()
                .all(|character| character.is_ascii_lowercase() || "_0123456789".contains(character))
    };
    let named: Vec<String> = inline_code(&page).into_iter().filter(is_test).collect();
    assert!(named.len() > 20, "{named:?}");
    let missing: Vec<&String> = named.iter().filter(|name| !test_exists(&sources, name)).collect();
    assert!(missing.is_empty(), "docs/guarantees.md names tests that do not exist: {missing:?}");
    // A guarantee is in bold; the tests for it are in the same list item.
    let mut points: Vec<String> = Vec::new();
    let mut inside = false;
    for line in page.lines() {
        if line.starts_with("- **") {
            points.push(line.to_owned());
            inside = true;
        } else if inside && line.starts_with("  ") {
            points.iter_mut().last().unwrap().push_str(line);
        } else {
            inside = false;
        }
    }
    assert!(points.len() > 20, "{points:?}");
    let unshown: Vec<&String> =
        points.iter().filter(|point| !inline_code(point).iter().any(is_test)).collect();
    assert!(unshown.is_empty(), "no test is named for these guarantees: {unshown:#?}");
}

/// Returns all Rust sources, including tests, as one string.
pub(crate) fn sources() -> String {
    let mut sources = String::new();
    let mut dirs = ["src", "crates", "tests"].map(|dir| root().join(dir)).to_vec();
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                sources.push_str(&std::fs::read_to_string(&path).unwrap());
            }
        }
    }
    sources
}

/// Whether there is a test function with this name.
fn test_exists(sources: &str, name: &str) -> bool {
    let Some((before, _)) = sources.split_once(&format!("fn {name}(")) else { return false };
    let attributes = before.rsplit('\n').skip(1).take_while(|line| line.trim_start().starts_with("#["));
    attributes.into_iter().any(|line| line.contains("test"))
}
