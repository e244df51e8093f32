//! Tests which certificates `pkiCert` reuses after a restart, and which it replaces.

use serde_json::{Value, json};

use super::Fixture;
use super::vault::{ONCE, prepare};
use crate::support::replay::{Replay, recorded};

const ISSUERS: &str = "GET /v1/pki/issuers?list=true";

fn template(body: &str) -> String {
    [r#"{{ with pkiCert "pki/issue/web" "common_name=web" }}"#, body, "{{ end }}"].concat()
}

/// A field of the certificate that Vault issues.
fn issued(field: &str) -> String {
    let response: Value = serde_json::from_slice(&recorded("vault/responses/issue.json")).unwrap();
    format!("{}\n", response["data"][field].as_str().unwrap())
}

fn pair(name: &str) -> String {
    String::from_utf8(recorded(&format!("vault/{name}.pem"))).unwrap()
}

fn start_vault(fixture: &Fixture, body: &str) -> Replay {
    let vault = prepare(fixture, &template(body), "retry { enabled = false }");
    let issuer =
        json!({ "data": { "certificate": issued("issuing_ca"), "ca_chain": [issued("issuing_ca")] } });
    vault.on(ISSUERS, 200, r#"{"data": {"keys": ["a"]}}"#);
    vault.on("GET /v1/pki/issuer/a/json", 200, issuer.to_string());
    vault
}

#[test]
fn pair_that_vault_did_not_issue_is_replaced() {
    let fixture = Fixture::without_agent();
    let _vault = start_vault(&fixture, "{{ .Cert }}{{ .Key }}");
    let other_key = issued("certificate") + pair("foreign").split_once("END CERTIFICATE-----").unwrap().1;
    for old in [pair("self-signed"), pair("foreign"), other_key] {
        fixture.write("out", &old);
        assert_eq!(fixture.run(&ONCE), (0, String::new(), String::new()));
        assert_eq!(fixture.read("out").unwrap(), ["certificate", "private_key"].map(issued).concat());
    }
}

#[test]
fn templates_share_one_certificate_across_restarts() {
    let fixture = Fixture::without_agent();
    let vault = start_vault(&fixture, "{{ .Cert }}");
    fixture.write("key.in", &template("{{ .Key }}"));
    fixture.write("ca.in", &template("{{ .CA }}"));
    let flags = [&ONCE[..], &["-template=key.in:key", "-template=ca.in:ca"]].concat();
    let count_after_run = || {
        assert_eq!(fixture.run(&flags).0, 0);
        let files = ["out", "key", "ca"].map(|name| fixture.read(name).unwrap());
        assert_eq!(files, ["certificate", "private_key", "issuing_ca"].map(issued));
        vault.received("PUT /v1/pki").len()
    };
    assert_eq!(count_after_run(), 1);
    fixture.write("ca", "");
    assert_eq!(count_after_run(), 1);
    fixture.write("key", "");
    assert_eq!(count_after_run(), 2);
}

#[test]
fn certificate_is_kept_while_vault_is_sealed_unless_it_is_self_signed() {
    let fixture = Fixture::without_agent();
    let vault = start_vault(&fixture, "{{ .Cert }}{{ .Key }}");
    assert_eq!(fixture.run(&ONCE).0, 0);
    for request in [ISSUERS, "PUT /v1/pki/issue/web"] {
        vault.on(request, 503, r#"{"errors": ["Vault is sealed"]}"#);
    }
    let (code, _, errors) = fixture.run(&ONCE);
    assert!(code == 0 && errors.contains("its issuer cannot be checked"), "{errors}");
    fixture.write("ca.in", &template("{{ .CA }}"));
    let (code, _, errors) = fixture.run(&[&ONCE[..], &["-template=ca.in:ca"]].concat());
    assert_eq!((code, fixture.read("ca")), (14, None), "{errors}");
    fixture.write("out", &pair("self-signed"));
    assert_eq!(fixture.run(&ONCE).0, 14);
}

#[test]
fn denied_list_of_issuers_is_not_treated_as_an_outage() {
    const CA: &str = "GET /v1/pki/cert/ca";
    let fixture = Fixture::without_agent();
    let vault = start_vault(&fixture, "{{ .Cert }}{{ .Key }}");
    for request in [ISSUERS, CA] {
        vault.on(request, 403, r#"{"errors": ["permission denied"]}"#);
    }
    fixture.write("out", &pair("foreign"));
    assert_eq!(fixture.run(&ONCE).0, 0);
    assert_eq!(fixture.read("out").unwrap(), ["certificate", "private_key"].map(issued).concat());

    // Before Vault 1.11, only this path exists.
    vault.on(CA, 200, json!({ "data": { "certificate": issued("issuing_ca") } }).to_string());
    assert_eq!(fixture.run(&ONCE), (0, String::new(), String::new()));
    assert_eq!(vault.received("PUT /v1/pki").len(), 1);
}

#[test]
fn ca_file_is_not_emptied_while_vault_is_sealed() {
    const BODY: &str = r#"{{ .Cert }}{{ .Key }}{{ .CA | writeToFile "ca" "" "" "0644" }}"#;
    // The template renders without Vault only if its destination also has the issuer's certificate.
    for (suffix, status) in [("", 14), ("{{ .CA }}", 0)] {
        let fixture = Fixture::without_agent();
        let vault = start_vault(&fixture, &[BODY, suffix].concat());
        assert_eq!(fixture.run(&ONCE).0, 0);
        for request in [ISSUERS, "PUT /v1/pki/issue/web"] {
            vault.on(request, 503, r#"{"errors": ["Vault is sealed"]}"#);
        }
        let (code, _, errors) = fixture.run(&ONCE);
        assert_eq!((code, fixture.read("ca")), (status, Some(issued("issuing_ca"))), "{errors}");
    }
}

#[test]
fn file_with_the_chain_or_the_whole_result_is_kept_while_vault_is_sealed() {
    for value in [".CAChain | join \"\"", "toJSON .", "print ."] {
        let fixture = Fixture::without_agent();
        let body =
            r#"{{ .Cert }}{{ .Key }}{{ VALUE | writeToFile "copy" "" "" "0600" }}"#.replace("VALUE", value);
        let vault = start_vault(&fixture, &body);
        assert_eq!(fixture.run(&ONCE).0, 0);
        let before = fixture.read("copy").unwrap();
        assert!(before.contains("BEGIN CERTIFICATE"), "{value}: {before}");
        for request in [ISSUERS, "PUT /v1/pki/issue/web"] {
            vault.on(request, 503, r#"{"errors": ["Vault is sealed"]}"#);
        }
        let (code, _, errors) = fixture.run(&ONCE);
        assert_eq!((code, fixture.read("copy")), (14, Some(before)), "{value}: {errors}");
    }
}
