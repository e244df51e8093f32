//! Checks that the files, commands and flags that the documentation mentions exist.

mod links;

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cli::{commands, help};
use crate::manual::{sections, shell_lines};
use crate::support::binary;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the path and content of each documentation file.
fn documents() -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for dir in ["", "docs", "packaging", "tests", "units", "vagrant"] {
        let entries = std::fs::read_dir(root().join(dir)).unwrap();
        for entry in entries {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|extension| extension == "md") {
                let text = std::fs::read_to_string(&path).unwrap();
                found.push((path, text));
            }
        }
    }
    std::assert_matches!(found[..], [_, ..]);
    found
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
            if (position == 0 || before == "sudo" || is_image || word.starts_with("$("))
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
        for mut call in calls(&text) {
            if call.first().is_some_and(|word| word == "help") {
                call.remove(0);
            }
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

/// Other tests run the manual's commands, so this ensures that they cover the README too.
#[test]
fn commands_in_the_readme_also_appear_in_the_manual() {
    let manual: Vec<String> = sections().iter().flat_map(|section| shell_lines(&section.text)).collect();
    let mut lines = shell_lines(&std::fs::read_to_string(root().join("README.md")).unwrap());
    let programs = ["corediscover", "etcdctl", "fleetctl", "vagrant"];
    lines.retain(|line| programs.iter().any(|program| line.contains(program)));
    std::assert_matches!(lines[..], [_, ..]);
    for line in lines {
        assert!(manual.contains(&line), "the manual has no line `{line}`");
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

/// Returns the paths of all files below these directories of the repository.
pub(crate) fn files(dirs: &[&str]) -> Vec<PathBuf> {
    let root = glob::Pattern::escape(root().to_str().unwrap());
    let paths = dirs.iter().flat_map(|dir| glob::glob(&format!("{root}/{dir}/**/*")).unwrap());
    paths.map(Result::unwrap).filter(|path| path.is_file()).collect()
}
