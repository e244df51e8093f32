//! Tests the manual's site, which `make docs` builds.

use super::chromium::Page;
use crate::support::netns::isolate;

#[test]
fn manual_site_shows_its_diagrams_and_finds_a_configuration_key() {
    let start = concat!(env!("CARGO_MANIFEST_DIR"), "/target/manual/concepts.html");
    assert!(std::path::Path::new(start).exists(), "the site is missing: `make docs` builds it");
    let _namespace = isolate();
    let mut page = Page::open(&format!("file://{start}"));
    page.until("[...document.querySelectorAll('main img')].filter(image => image.naturalWidth).length >= 2");
    page.navigate(&format!("file://{start}?search=retry_join"));
    page.until("document.querySelector('#mdbook-searchresults a[href*=configuration-keys]')");
}
