//! Generates the manual's reference pages, and fails if a committed page differs. `make regenerate` rewrites them.
//!
//! The commands and the metrics are private to their crates, so unit tests named `reference` generate those pages.

mod configuration;
mod http_api;

use std::path::Path;

use expect_test::{ExpectFile, expect_file};

fn file(page: &str) -> ExpectFile {
    expect_file![Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("docs/{page}.md"))]
}

/// Compares a page that is generated as a whole.
fn assert_current(page: &str, content: &str) {
    file(page).assert_eq(&format!("<!-- `make regenerate` writes this page. -->\n\n{content}"));
}

/// Escapes Markdown for a table cell.
fn cell(text: &str) -> String {
    text.trim().replace('|', "\\|").replace('\n', " ")
}

#[test]
fn compose_key_reference_is_current() {
    assert_current("compose-keys", &corediscover_apps::model::keys::reference());
}
