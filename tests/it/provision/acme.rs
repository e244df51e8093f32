//! Tests the ACME settings of a spec.

use crate::support::{decode_output, shell};

#[test]
fn spec_file_passes_its_settings_to_the_proxy() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| decode_output(&shell(dir.path(), line).output().unwrap());
    let flags = "--acme-domain Example.com --acme-domain example.org --acme-email ops@example.com --acme-directory https://ca.test/dir";
    let (_, unit, errors) = run(&format!(
        "corediscover units --proxy {flags} --print-spec >spec.yaml
        corediscover units --spec-file spec.yaml --out units && cat units/corediscover-proxy.service"
    ));
    let expected = " --acme-domain=example.com,example.org --acme-email=ops@example.com --acme-directory=https://ca.test/dir\n";
    assert!(unit.contains(expected), "{unit}{errors}");
    for (flags, fix) in [
        ("--acme-domain example.com", "add --proxy"),
        ("--proxy --acme-email ops@example.com", "add --acme-domain"),
        ("--proxy --acme-domain shop.org --acme-email ops@example.com", "reserved for examples"),
        ("--proxy --acme-domain '*.example.com'", "omit `*.`"),
    ] {
        let (code, _, errors) = run(&format!("corediscover units --out refused {flags}"));
        assert!(code == 2 && errors.contains(fix), "{flags}: {errors}");
    }
}
