//! Tests shell completion (in a real bash) and the manual pages.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use crate::cli::commands;
use crate::support::{binary, corediscover};

/// Runs a command, asserts that it succeeds, and returns its stdout.
#[track_caller]
fn printed(arguments: &[&str]) -> String {
    let output = corediscover().args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Types `keys` into an interactive bash with the completions loaded, and returns the terminal output.
fn type_at_bash(keys: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    symlink(binary(), dir.path().join("corediscover")).unwrap();
    let mut terminal = Command::new("script")
        .args(["--quiet", "--command", "bash --noprofile --norc -i", "/dev/null"])
        .env("PATH", format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap()))
        .env("TERM", "dumb")
        .env("HISTFILE", dir.path().join("history"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script is installed (bsdutils)");
    let typed = format!("source <(corediscover completions bash)\n{keys}\nexit\n");
    terminal.stdin.take().unwrap().write_all(typed.as_bytes()).unwrap();
    String::from_utf8(terminal.wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn bash_completes_commands_flags_and_values() {
    // This completes to `version --format json`. The JSON output shows that all three words were completed.
    let seen = type_at_bash("corediscover vers\t--for\tjs\t");
    assert!(seen.contains(r#""Version": ""#), "{seen}");
}

#[test]
fn generates_zsh_and_fish_completions_and_rejects_unknown_shells() {
    assert!(printed(&["completions", "zsh"]).starts_with("#compdef corediscover\n"));
    assert!(printed(&["completions", "fish"]).contains("complete -c corediscover "));
    let output = corediscover().args(["completions", "tcsh"]).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{errors}");
    assert!(errors.contains("bash, zsh, fish"), "{errors}");
}

#[test]
fn every_command_has_a_manual_page_that_man_can_show() {
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("new/man1");
    let listed = printed(&["man", pages.to_str().unwrap()]);
    let written: BTreeSet<String> = fs::read_dir(&pages)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    assert_eq!(listed.lines().count(), written.len());
    for words in commands() {
        let page = format!("corediscover-{}.1", words.join("-"));
        assert!(written.contains(&page), "{page} is missing: {written:?}");
    }
    assert_eq!(printed(&["man"]), fs::read_to_string(pages.join("corediscover.1")).unwrap());
    for name in written {
        // `man` also renders pages with groff. These options produce plain text.
        let output = Command::new("groff")
            .args(["-man", "-Tascii", "-P-cbou"])
            .arg(pages.join(&name))
            .output()
            .expect("groff is installed (groff-base)");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
        let called = name.trim_end_matches(".1");
        assert!(text.contains("SYNOPSIS") && text.contains(called), "{name}: {text}");
    }
}
