//! Checks that the Debian package has the text of every licence that `deny.toml` lets into the binary.

use serde::Deserialize;

#[derive(Deserialize)]
struct Policy {
    licenses: Licences,
}

#[derive(Deserialize)]
struct Licences {
    allow: Vec<String>,
}

#[test]
fn debian_copyright_file_lists_every_allowed_licence() {
    let policy: Policy = toml::from_str(include_str!("../../deny.toml")).unwrap();
    let copyright = include_str!("../../packaging/debian/copyright");
    for licence in policy.licenses.allow {
        // Debian calls the MIT licence Expat, and ignores case in the names of licences.
        let name = if licence == "MIT" { "Expat" } else { licence.as_str() };
        let field = format!("License: {name}");
        let found = copyright.lines().any(|line| line.eq_ignore_ascii_case(&field));
        assert!(found, "packaging/debian/copyright has no stanza for {licence}");
    }
}
