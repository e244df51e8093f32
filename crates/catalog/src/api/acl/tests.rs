//! Tests for decoding and rendering tokens, policies and roles.

use serde_json::{Value, json};

use super::{
    PolicyRow, PolicyStub, RoleRow, TokenRow, changed_token, check_policy, check_role, decode_policy,
    decode_role, decode_token, new_token,
};
use crate::encoding::go;

/// 2024-01-01 in nanoseconds since 1970.
const NOW: u64 = 1_704_067_200_000_000_000;

/// Returns the JSON of the token that `body` creates, or the error message.
fn created(body: &Value) -> String {
    let given = match decode_token(body) {
        Ok(given) => given,
        Err(error) => return format!("Token decoding failed: {error}"),
    };
    match new_token(given, NOW) {
        Ok(token) => String::from_utf8(go::compact(&TokenRow::new(&token, true)).unwrap()).unwrap(),
        Err(error) => error,
    }
}

#[test]
fn token_response_contains_only_the_fields_that_are_set() {
    let empty = r#"{"AccessorID":"","SecretID":"","Description":"","Local":false,"CreateTime":"2024-01-01T00:00:00Z","Hash":"","CreateIndex":0,"ModifyIndex":0}"#;
    for body in [Value::Null, json!({}), json!({"Policies": null, "CreateTime": "0001-01-01T00:00:00Z"})] {
        assert_eq!(created(&body), empty, "{body}");
    }
    let full = json!({
        "SecretID": "11111111-aaaa-4111-8111-111111111111", "Policies": [{"Name": "p"}, {"Name": "p"}],
        "Roles": [{"ID": "r"}], "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1"]}],
        "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}], "ExpirationTTL": "1h",
        "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "db"}}],
    });
    let shown = created(&full);
    for part in [
        r#""SecretID":"11111111-aaaa-4111-8111-111111111111""#,
        r#""Policies":[{"ID":"","Name":"p"}],"Roles":[{"ID":"r","Name":""}]"#,
        r#""ServiceIdentities":[{"ServiceName":"web","Datacenters":["dc1"]}]"#,
        r#""NodeIdentities":[{"NodeName":"n1","Datacenter":"dc1"}]"#,
        r#""TemplatedPolicies":[{"TemplateName":"builtin/service","TemplateVariables":{"name":"db"}}]"#,
        r#""ExpirationTime":"2024-01-01T01:00:00Z""#,
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    let token = new_token(decode_token(&full).unwrap(), NOW).unwrap();
    let hidden = String::from_utf8(go::compact(&TokenRow::new(&token, false)).unwrap()).unwrap();
    assert!(hidden.contains(r#""SecretID":"\u003chidden\u003e""#), "{hidden}");
    assert!(!hidden.contains("aaaa") && !format!("{token:?}").contains("aaaa"));
}

#[test]
fn invalid_tokens_get_consuls_error_messages() {
    for (body, want) in [
        (
            json!({"AccessorID": "x"}),
            "Failed acl token lookup by accessor: failed acl token lookup: index error: UUID must be 36 characters",
        ),
        (json!({"SecretID": "x"}), "Invalid Token: SecretID is not a valid UUID"),
        (json!({"ExpirationTTL": "1s"}), "ExpirationTime cannot be less than 1m0s in the future (was 1s)"),
        (json!({"ExpirationTTL": "x"}), "Token decoding failed: time: invalid duration \"x\""),
        (json!({"ExpirationTTL": "-1h"}), "Token Expiration TTL '-1h0m0s' should be > 0"),
        (json!({"ExpirationTime": "2020-01-01T00:00:00Z"}), "ExpirationTime cannot be before CreateTime"),
        (
            json!({"ExpirationTTL": "1h", "ExpirationTime": "2100-01-01T00:00:00Z"}),
            "Token Expiration TTL and Expiration Time cannot both be set",
        ),
        (
            json!({"ServiceIdentities": [{"ServiceName": "Bad Name"}]}),
            "Service identity \"Bad Name\" has an invalid name. Only alphanumeric characters, '-' and '_' are allowed",
        ),
        (
            json!({"ServiceIdentities": [{}]}),
            "Service identity is missing the service name field on this token",
        ),
        (
            json!({"NodeIdentities": [{"NodeName": "n"}]}),
            "Node identity is missing the datacenter field on this token",
        ),
        (json!({"Foo": 1}), "Token decoding failed: json: unknown field \"Foo\""),
        (json!({"Rules": "x"}), "Rules cannot be specified for this token"),
        (
            json!({"Local": true, "ServiceIdentities": [{"ServiceName": "x", "Datacenters": ["dc1"]}]}),
            "Service identity \"x\" cannot specify a list of datacenters on a local token",
        ),
        (
            json!({"TemplatedPolicies": [{"TemplateName": "builtin/node"}]}),
            "validation error for templated policy \"builtin/node\": name is required",
        ),
    ] {
        assert_eq!(created(&body), want, "{body}");
    }
    let given = |body| decode_token(&body).unwrap();
    assert!(changed_token(given(json!({"AccessorID": "foo"})), NOW).is_err());
    let id = "11111111-aaaa-4111-8111-111111111111";
    assert_eq!(changed_token(given(json!({"AccessorID": id})), NOW).unwrap().expires_at, None);
    let later = changed_token(given(json!({"AccessorID": id, "ExpirationTTL": "2h"})), NOW).unwrap();
    assert!(later.expires_at.is_some(), "the expiration must be set so that the catalog rejects the update");
}

#[test]
fn policies_and_roles_are_rendered_and_validated_like_consul() {
    let policy = decode_policy(&json!({"Name": "p", "Rules": "acl = \"read\"", "Datacenters": []})).unwrap();
    assert_eq!(check_policy(&policy), Ok(()));
    assert_eq!(
        go::compact(&PolicyRow::from(&policy)).unwrap(),
        br#"{"ID":"","Name":"p","Description":"","Rules":"acl = \"read\"","Hash":"","CreateIndex":0,"ModifyIndex":0}"#
    );
    assert_eq!(
        go::compact(&PolicyStub::from(&policy)).unwrap(),
        br#"{"ID":"","Name":"p","Description":"","Datacenters":null,"Hash":"","CreateIndex":0,"ModifyIndex":0}"#
    );
    let role = decode_role(&json!({"Name": "r", "ServiceIdentities": [{"ServiceName": "web"}]})).unwrap();
    assert_eq!(check_role(&role), Ok(()));
    assert_eq!(
        go::compact(&RoleRow::from(&role)).unwrap(),
        br#"{"ID":"","Name":"r","Description":"","ServiceIdentities":[{"ServiceName":"web"}],"Hash":"","CreateIndex":0,"ModifyIndex":0}"#
    );
    let body = json!({"Name": "x".repeat(129)});
    assert!(
        check_role(&decode_role(&body).unwrap()).is_ok()
            && check_policy(&decode_policy(&body).unwrap()).is_err()
    );
    let long = "x".repeat(257);
    for (name, want) in
        [("", "no Name is set"), ("a b", "invalid Name. Only"), (long.as_str(), "invalid Name. Only")]
    {
        let body = json!({"Name": name});
        let policy = check_policy(&decode_policy(&body).unwrap()).unwrap_err();
        let role = check_role(&decode_role(&body).unwrap()).unwrap_err();
        assert!(policy.starts_with(&format!("Invalid Policy: {want}")), "{policy}");
        assert!(role.starts_with(&format!("Invalid Role: {want}")), "{role}");
    }
    let wrong = decode_policy(&json!({"Name": "p", "Rules": "nope"})).unwrap();
    assert!(check_policy(&wrong).unwrap_err().starts_with("Failed to parse ACL rules: line 1"));
}
