//! Proves that the top-level modules of each crate do not import each other in a cycle. Cargo proves it between crates.
//!
//! An item that `lib.rs` imports or re-exports belongs to the module that defines it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;

use super::{code_of, sources};

/// For each module, the modules that it imports, each with one file that does so.
type Imports<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a str>>;
/// The code of a crate's files, by their paths below `src/`.
type Files = BTreeMap<String, String>;

static PATH_START: LazyLock<Regex> = LazyLock::new(|| Regex::new("crate::|(super::)+").unwrap());
static IMPORT: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("use (?:self::|crate::)?([[:word:]]+)::([^;]+);").unwrap());

#[test]
fn no_crate_has_a_cycle_between_its_top_level_modules() {
    let mut crates: BTreeMap<String, Files> = BTreeMap::new();
    for path in sources() {
        let (directory, file) = path.to_str().unwrap().split_once("src/").unwrap();
        let code = code_of(&path)
            .split_inclusive('\n')
            .filter(|line| !line.trim_start().starts_with("//"))
            .collect();
        crates.entry(directory.to_owned()).or_default().insert(file.to_owned(), code);
    }
    let cycles: Vec<String> = crates
        .iter()
        .flat_map(|(directory, files)| {
            cyclic_imports(files).into_iter().map(move |import| format!("{directory}src/{import}"))
        })
        .collect();
    assert!(cycles.is_empty(), "these imports form cycles:\n{}", cycles.join("\n"));
}

#[test]
fn cycles_are_found_through_groups_relative_paths_and_re_exports() {
    let mut files: Files = [
        ("lib.rs", "pub use self::a::{First, Second};"),
        ("a.rs", "use crate::{\n    d::{One, Two},\n    b,\n};"),
        ("b/inner.rs", "use super::a;\nfn run() { super::super::c::run() }"),
        ("c/mod.rs", "use super::Second;"),
        ("d.rs", ""),
    ]
    .map(|(file, code)| (file.to_owned(), code.to_owned()))
    .into();
    assert_eq!(cyclic_imports(&files), ["a.rs imports b", "b/inner.rs imports c", "c/mod.rs imports a"]);
    files.insert("c/mod.rs".to_owned(), "use super::d;".to_owned());
    std::assert_matches!(cyclic_imports(&files)[..], []);
}

/// Describes each import that is part of a cycle.
fn cyclic_imports(files: &Files) -> Vec<String> {
    let imports = imports(files);
    let mut found = Vec::new();
    for (module, targets) in &imports {
        for (target, file) in targets {
            if reachable(&imports, target).contains(module) {
                found.push(format!("{file} imports {target}"));
            }
        }
    }
    found
}

fn reachable<'a>(imports: &Imports<'a>, start: &'a str) -> BTreeSet<&'a str> {
    let mut visited = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(module) = pending.pop() {
        if visited.insert(module) {
            pending.extend(imports.get(module).into_iter().flat_map(BTreeMap::keys));
        }
    }
    visited
}

fn imports(files: &Files) -> Imports<'_> {
    let owners = owners(files);
    let mut imports = Imports::new();
    for (file, code) in files {
        let module = first_word(file);
        let depth = file.trim_end_matches("/mod.rs").split('/').count();
        let from_root = PATH_START
            .find_iter(code)
            .filter(|start| start.as_str() == "crate::" || start.as_str().matches("super").count() == depth);
        for name in from_root.flat_map(|start| first_segments(&code[start.end()..])) {
            if let Some(target) = owners.get(name).filter(|target| **target != module) {
                imports.entry(module).or_default().insert(target, file);
            }
        }
    }
    imports
}

/// Maps each name in the crate's root to the top-level module that it is, or comes from.
fn owners(files: &Files) -> BTreeMap<&str, &str> {
    let mut owners: BTreeMap<_, _> = files.keys().map(|file| (first_word(file), first_word(file))).collect();
    for (_, [module, items]) in IMPORT.captures_iter(&files["lib.rs"]).map(|import| import.extract()) {
        for item in items.split(is_separator).filter(|item| !item.is_empty()) {
            owners.entry(item).or_insert(module);
        }
    }
    owners
}

/// Returns the first segment of the path that `code` begins with, or of each path in a group such as `{a::B, c}`.
fn first_segments(code: &str) -> Vec<&str> {
    if !code.starts_with('{') {
        return vec![first_word(code)];
    }
    let mut segments = Vec::new();
    let mut depth = 0;
    for (at, character) in code.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 1 => break,
            '}' => depth -= 1,
            _ => {}
        }
        if depth == 1 && matches!(character, '{' | ',') {
            segments.push(first_word(code[at + 1..].trim_start()));
        }
    }
    segments
}

fn first_word(text: &str) -> &str {
    text.split(is_separator).next().unwrap_or_default()
}

fn is_separator(character: char) -> bool {
    !character.is_alphanumeric() && character != '_'
}
