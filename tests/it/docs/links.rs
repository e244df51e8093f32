//! Checks the links between documents, and the references to the manual that the binary prints.

use std::collections::BTreeSet;
use std::path::Path;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use regex::Regex;

use super::{documents, files, inline_code, root};
use crate::manual::page;

/// Returns the targets of a page's links and images, except for those on other sites.
fn links(text: &str) -> Vec<String> {
    let targets = Parser::new_ext(text, Options::ENABLE_TABLES).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
            Some(dest_url.into_string())
        }
        _ => None,
    });
    targets.filter(|target| !target.contains("://")).collect()
}

/// The anchor that GitHub and mdBook generate for a heading.
fn anchor(heading: &str) -> String {
    let is_kept = |character: &char| character.is_alphanumeric() || "-_".contains(*character);
    heading.to_lowercase().replace(' ', "-").chars().filter(is_kept).collect()
}

fn anchors(path: &Path) -> BTreeSet<String> {
    let text = std::fs::read_to_string(path).unwrap();
    let (mut anchors, mut heading) = (BTreeSet::new(), String::new());
    for event in Parser::new(&text) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(part) | Event::Code(part) => heading.push_str(&part),
            Event::End(TagEnd::Heading(_)) => _ = anchors.insert(anchor(&heading)),
            _ => {}
        }
    }
    anchors
}

fn exists(path: &Path, anchor: &str) -> bool {
    path.exists() && (anchor.is_empty() || anchors(path).contains(anchor))
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    let mut broken = Vec::new();
    for (path, text) in documents() {
        for link in links(&text) {
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let leaves_the_site = path.starts_with(root().join("docs")) && file.starts_with("..");
            if leaves_the_site || !exists(&target, anchor) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
        for name in inline_code(&text).iter().filter(|word| !word.contains([' ', '*', '<', '{'])) {
            let is_document = Path::new(name).extension().is_some_and(|extension| extension == "md");
            if is_document && !root().join(name).exists() && !path.with_file_name(name).exists() {
                broken.push(format!("{}: {name}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn pages_and_sections_in_messages_and_comments_exist() {
    let continuation = Regex::new(r"\\\n\s*").unwrap();
    let reference =
        Regex::new(r#"(?:"([^"\\\n]+)\\?" in `?)?(docs/[a-z-]+\.md)(?:#([a-z0-9_-]+))?"#).unwrap();
    let mut text = String::new();
    for path in files(&["src", "crates", "templates", "units", "packaging", "examples", "benches"]) {
        let content = String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned();
        if content.contains("docs/") {
            text.push_str(&continuation.replace_all(&content, ""));
        }
    }
    let found: Vec<_> = reference.captures_iter(&text).collect();
    assert!(found.len() > 20, "only {} references were found", found.len());
    let broken = found.iter().filter(|found| {
        let section = found.get(1).or(found.get(3)).map_or("", |section| section.as_str());
        !exists(&root().join(&found[2]), &anchor(section))
    });
    assert_eq!(broken.map(|found| &found[0]).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn table_of_contents_lists_every_page() {
    let listed: BTreeSet<String> = links(&page("SUMMARY")).into_iter().collect();
    let pages = documents()
        .into_iter()
        .filter_map(|(path, _)| Some(path.strip_prefix(root().join("docs")).ok()?.display().to_string()));
    assert_eq!(listed, pages.filter(|name| name != "SUMMARY.md").collect());
}
