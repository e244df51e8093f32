//! Tests that imported data is accepted and stored in the same form as data from the API.

use corediscover_catalog::api::catalog::decode_node_service;
use corediscover_catalog::api::decode_service;
use corediscover_catalog::state::LENIENT_SYNTAX;
use corediscover_catalog::state::tables::acl::{AclAuthMethods, AclPolicies};
use serde_json::json;

use super::agent_files;

#[test]
fn a_migration_keeps_policies_and_auth_methods_with_the_newer_syntax() {
    let text = "operator = \"\"\nidentity_prefix \"\" { policy = \"read\" }";
    let policy = json!({ "ID": "aaaaaaaa-0000-4000-8000-000000000001", "Name": "app", "Rules": text });
    let config = json!({ "JWTValidationPubKeys": ["k"], "OIDCClientID": "", "ClockSkewLeeway": 60 });
    let method = json!({ "Name": "nomad", "Type": "jwt", "TokenNameFormat": "x", "Config": config });
    let mut state = rmp_serde::to_vec(&json!({ "LastIndex": 1 })).unwrap();
    for (record_type, record) in [(19, policy), (27, method)] {
        state.push(record_type);
        state.extend(rmp_serde::to_vec(&record).unwrap());
    }
    let (catalog, report) = crate::import::convert(&state[..]).unwrap();
    std::assert_matches!(report.left_out[..], []);
    assert_eq!(catalog.table::<AclPolicies>().named("app").unwrap().rules, text);
    assert!(catalog.table::<AclAuthMethods>().revision("nomad").is_some());
    assert!(catalog.protocol() >= LENIENT_SYNTAX);
}

#[test]
fn native_is_stored_in_one_form_from_the_agent_the_catalog_and_the_files_of_consul() {
    // Consul writes its files itself, always with this spelling.
    let file = json!({"Service": {"Service": "a", "Connect": {"Native": true, "SidecarService": null}}});
    for connect in [json!({"native": true}), json!({"Native": true, "SidecarService": null})] {
        let row = json!({"Service": "a", "Connect": connect});
        for service in [
            decode_service(&json!({"Name": "a", "Connect": connect})).unwrap().service,
            decode_node_service(&row).unwrap(),
            agent_files::service(&file).unwrap().service,
        ] {
            assert_eq!(service.mesh.connect, r#"{"Native":true}"#);
        }
    }
}
