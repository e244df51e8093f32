//! Reads the examples of the manual, so that tests run them exactly as the pages show them.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The part of a page from one `##` heading to the next. The introduction has an empty heading.
pub(crate) struct Section {
    pub(crate) page: String,
    pub(crate) heading: String,
    pub(crate) text: String,
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs")
}

/// The content of `docs/NAME.md`.
pub(crate) fn page(name: &str) -> String {
    std::fs::read_to_string(directory().join(format!("{name}.md"))).unwrap()
}

/// The sections of all pages.
pub(crate) fn sections() -> &'static [Section] {
    static SECTIONS: LazyLock<Vec<Section>> = LazyLock::new(|| {
        let mut sections = Vec::new();
        for entry in std::fs::read_dir(directory()).unwrap() {
            let file = entry.unwrap().file_name().into_string().unwrap();
            let Some(name) = file.strip_suffix(".md") else { continue };
            for part in format!("\n{}", page(name)).split("\n## ") {
                let (heading, text) = part.split_once('\n').unwrap();
                sections.push(Section { page: name.into(), heading: heading.into(), text: text.into() });
            }
        }
        sections
    });
    &SECTIONS
}

/// The text of the only section that has this heading and an example.
#[track_caller]
fn section(heading: &str) -> &'static str {
    let found: Vec<&Section> = sections()
        .iter()
        .filter(|section| section.heading == heading && section.text.contains("```"))
        .collect();
    let pages: Vec<&str> = found.iter().map(|section| section.page.as_str()).collect();
    assert_eq!(found.len(), 1, "the section {heading:?} has examples in these pages: {pages:?}");
    &found[0].text
}

/// The command lines in the section with this heading, without comments. The caller binds each line to a name, so its
/// test fails when the section gains a line.
#[track_caller]
pub(crate) fn lines<const COUNT: usize>(heading: &str) -> [String; COUNT] {
    let mut lines = shell_lines(section(heading));
    lines.retain(|line| !line.is_empty());
    lines.try_into().unwrap_or_else(|lines| panic!("{heading}: expected {COUNT} lines, found {lines:?}"))
}

/// The first code block of this language in the section with this heading.
#[track_caller]
pub(crate) fn block(heading: &str, language: &str) -> String {
    let found = section(heading).split_once(&format!("```{language}\n"));
    let (_, rest) = found.unwrap_or_else(|| panic!("the section {heading:?} has no {language} block"));
    rest.split_once("```").unwrap().0.to_owned()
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
