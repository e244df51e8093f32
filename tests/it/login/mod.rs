//! Tests auth methods, binding rules, login and logout with real agents.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

mod commands;
mod issuer;
mod limits;

use openssl::nid::Nid;
use openssl::pkey::PKey;
use serde_json::{Value, json};

use self::issuer::{Key, Site, encode};
use crate::acl::{MANAGEMENT, ask, machine, manage};
use crate::support::machine::Machine;

fn ready(machine: Machine) -> Machine {
    let machine = machine.started();
    manage(&machine, "GET", "/v1/acl/auth-methods", &Value::Null);
    machine
}

fn server() -> Machine {
    ready(machine("s1", &["-server", "-bootstrap"]))
}

fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

fn merged(mut object: Value, changes: &Value) -> Value {
    object.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    object
}

fn claims() -> Value {
    json!({"iss": "ci", "aud": "cluster", "sub": "web", "iat": now() - 7200, "exp": now() + 3600})
}

fn config(keys: &Value) -> Value {
    merged(
        json!({"BoundIssuer": "ci", "BoundAudiences": ["cluster"], "ClaimMappings": {"sub": "name"}}),
        keys,
    )
}

fn put(machine: &Machine, path: &str, body: &Value) -> (u16, String) {
    ask(machine, MANAGEMENT, "PUT", &format!("/v1/acl/{path}"), body).unwrap()
}

fn set_method(machine: &Machine, keys: &Value) -> (u16, String) {
    put(
        machine,
        "auth-method",
        &json!({"Name": "ci", "Type": "jwt", "MaxTokenTTL": "1h", "Config": config(keys)}),
    )
}

fn set_up(machine: &Machine, keys: &Value) {
    accepted(set_method(machine, keys));
    accepted(put(
        machine,
        "binding-rule",
        &json!({"AuthMethod": "ci", "BindType": "service", "BindName": "${value.name}"}),
    ));
}

fn login(machine: &Machine, jwt: &str) -> (u16, String) {
    ask(machine, "", "POST", "/v1/acl/login", &json!({"AuthMethod": "ci", "BearerToken": jwt})).unwrap()
}

fn count(machine: &Machine, list: &str) -> usize {
    let body = manage(machine, "GET", &format!("/v1/acl/{list}"), &Value::Null);
    serde_json::from_str::<Vec<Value>>(&body).unwrap().len()
}

#[track_caller]
fn accepted((status, body): (u16, String)) -> Value {
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

#[track_caller]
fn refused((status, body): (u16, String), expected: u16, reason: &str) {
    assert!(status == expected && body.contains(reason), "expected {reason:?}, got {status} {body}");
}

#[test]
fn login_at_a_client_yields_a_token_until_logout_or_deletion_of_the_method() {
    let (server, key) = (server(), Key::rsa(2048));
    let client = ready(machine("c1", &["-retry-join", &server.address.to_string()]));
    let jwt = key.sign("RS256", &claims());
    refused(login(&client, &jwt), 403, "auth method \"ci\" not found");
    set_up(&client, &json!({"JWTValidationPubKeys": [key.pem()]}));
    let tokens = [(); 2].map(|()| accepted(login(&client, &jwt)));
    assert!(tokens[0]["Local"] == true && tokens[0]["ExpirationTime"].is_string());
    let [first, second] = tokens.each_ref().map(|token| token["SecretID"].as_str().unwrap());
    let register = |token: &str, name: &str| {
        ask(&client, token, "PUT", "/v1/agent/service/register", &json!({"Name": name})).unwrap().0
    };
    assert_eq!([register(first, "web"), register(second, "web"), register(first, "db")], [200, 200, 403]);
    assert_eq!([count(&client, "tokens?authmethod=ci"), count(&client, "tokens?authmethod=other")], [2, 0]);

    let path = format!("token/{}", tokens[1]["AccessorID"].as_str().unwrap());
    refused(put(&client, &format!("{path}/clone"), &json!({})), 500, "Cannot clone");
    let update =
        |method: &str| put(&client, &path, &merged(tokens[1].clone(), &json!({"AuthMethod": method})));
    refused(update("other"), 500, "Cannot change AuthMethod");
    assert_eq!(["ci", ""].map(|method| accepted(update(method))["AuthMethod"].take()), ["ci", "ci"]);

    let logout = |token: &str| ask(&client, token, "POST", "/v1/acl/logout", &Value::Null).unwrap();
    refused(logout(MANAGEMENT), 403, "wasn't created via login");
    // A registration waits only two seconds for the replica, which is too short on a busy machine.
    let catch_up = || manage(&client, "GET", "/v1/catalog/nodes", &Value::Null);
    accepted(logout(first));
    catch_up();
    assert_eq!([register(first, "web"), register(second, "web")], [403, 200]);
    manage(&server, "DELETE", "/v1/acl/auth-method/ci", &Value::Null);
    catch_up();
    assert_eq!((register(second, "web"), count(&client, "binding-rules")), (403, 0));
    assert!(!(server.log() + &client.log()).contains(&jwt));
}

#[test]
fn invalid_jwts_are_refused_and_create_no_token() {
    let (server, key) = (server(), Key::rsa(2048));
    set_up(&server, &json!({"JWTValidationPubKeys": [key.pem()]}));
    let with = |changes: Value| key.sign("RS256", &merged(claims(), &changes));
    let (valid, other) = (with(json!({})), with(json!({"sub": "db"})));
    let unsigned = format!("{}.{}.", encode(r#"{"alg":"none"}"#), encode(claims().to_string()));
    for (jwt, reason) in [
        (with(json!({"exp": now() - 3600})), "expired"),
        (with(json!({"nbf": now() + 3000})), "not valid yet"),
        (with(json!({"iss": "other"})), "issuer"),
        (with(json!({"iss": null})), "issuer"),
        (with(json!({"aud": ["other"]})), "audience"),
        (with(json!({"aud": null})), "audience"),
        (format!("{unsigned}AAAA"), "algorithm"),
        (unsigned, "not signed"),
        (Key::rsa(2048).sign("RS256", &claims()), "signature"),
        (format!("{}.{}", other.rsplit_once('.').unwrap().0, valid.rsplit_once('.').unwrap().1), "signature"),
        (Key(PKey::hmac(key.pem().as_bytes()).unwrap()).sign("HS256", &claims()), "algorithm"),
        (format!("{}.e30.AAAA", encode(r#"{"alg":"RS256","crit":["b64"]}"#)), "extensions"),
        (String::new(), "not a JWT"),
    ] {
        refused(login(&server, &jwt), 403, reason);
    }
    let large = json!({"AuthMethod": "ci", "BearerToken": valid, "Meta": {"k": "x".repeat(4096)}});
    refused(ask(&server, "", "POST", "/v1/acl/login", &large).unwrap(), 400, "Meta is limited");
    assert_eq!(count(&server, "tokens?authmethod=ci"), 0);
    accepted(login(&server, &valid));
}

#[test]
fn every_algorithm_works_unless_the_method_excludes_it() {
    let server = server();
    let keys = [
        (Key::rsa(2048), "RS256 RS384 RS512 PS256 PS384 PS512"),
        (Key::ec(Nid::X9_62_PRIME256V1), "ES256"),
        (Key::ec(Nid::SECP384R1), "ES384"),
        (Key::ec(Nid::SECP521R1), "ES512"),
        (Key(PKey::generate_ed25519().unwrap()), "EdDSA"),
    ];
    let pems = keys.each_ref().map(|(key, _)| key.pem());
    for allowed in [vec![], vec!["PS384"]] {
        set_up(&server, &json!({"JWTValidationPubKeys": pems, "JWTSupportedAlgs": allowed}));
        for (key, algorithms) in &keys {
            for algorithm in algorithms.split(' ') {
                let (status, body) = login(&server, &key.sign(algorithm, &claims()));
                assert_eq!(
                    status == 200,
                    allowed.is_empty() || allowed == [algorithm],
                    "{algorithm}: {body}"
                );
            }
        }
    }
}

#[test]
fn fetched_keys_follow_a_rotation_and_outlast_an_outage() {
    let (server, old, new) = (server(), Key::rsa(2048), Key::rsa(2048));
    let site = Site::start(server.home());
    let url = format!("{}/keys", site.url);
    site.publish("/.well-known/openid-configuration", &json!({"issuer": site.url, "jwks_uri": url}));
    let login_with =
        |key: &Key| login(&server, &key.sign("RS256", &merged(claims(), &json!({"iss": site.url}))));
    for keys in [
        json!({"JWKSURL": url, "JWKSCACert": site.certificate, "BoundIssuer": site.url}),
        json!({"OIDCDiscoveryURL": site.url, "OIDCDiscoveryCACert": site.certificate, "BoundIssuer": ""}),
    ] {
        site.publish("/keys", &old.jwks());
        set_up(&server, &keys);
        accepted(login_with(&old));
        refused(login(&server, &old.sign("RS256", &claims())), 403, "issuer");
        site.publish("/keys", &new.jwks());
        accepted(login_with(&new));
        site.publish("/keys", &json!("out of order"));
        refused(login_with(&old), 403, "signature");
        accepted(login_with(&new));
    }
}

#[test]
fn unusable_methods_are_refused_with_the_cause() {
    let (server, weak) = (server(), Key::rsa(1024));
    let site = Site::start(server.home());
    site.publish("/large", &json!("x".repeat(1 << 20)));
    site.publish("/weak", &weak.jwks());
    site.publish("/.well-known/openid-configuration", &json!({"issuer": "other", "jwks_uri": ""}));
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let at = |path: &str| json!({"JWKSURL": format!("{}{path}", site.url), "JWKSCACert": site.certificate});
    let private = String::from_utf8(weak.0.private_key_to_pem_pkcs8().unwrap()).unwrap();
    for (keys, reason) in [
        (json!({}), "exactly one of"),
        (json!({"BoundAudience": "a"}), "unknown field \"BoundAudience\""),
        (json!({"JWTSupportedAlgs": ["HS256"]}), "Invalid supported algorithm"),
        (json!({"JWTValidationPubKeys": [weak.pem()]}), "2048 bits"),
        (json!({"JWTValidationPubKeys": [private]}), "private key"),
        (json!({"JWKSURL": site.url, "ClaimMappings": {"sub": null}}), "no name for the claim"),
        (json!({"JWKSURL": "keys.json"}), "https://"),
        (json!({"JWKSURL": site.url}), "certificate"),
        (json!({"JWKSURL": site.url, "JWKSCACert": "ca.pem"}), "not its name"),
        (json!({"JWKSURL": format!("http://{}", silent.local_addr().unwrap())}), "did not respond"),
        (
            json!({"OIDCDiscoveryURL": site.url, "OIDCDiscoveryCACert": site.certificate}),
            "issuer is \"other\"",
        ),
        (at("/missing"), "404"),
        (at("/large"), "larger than"),
        (at("/weak"), "no usable signing key"),
    ] {
        refused(set_method(&server, &keys), 500, reason);
    }
    refused(put(&server, "auth-method", &json!({"Name": "k", "Type": "kubernetes"})), 500, "not supported");
    assert_eq!(count(&server, "auth-methods"), 0);
    accepted(set_method(&server, &json!({"JWTValidationPubKeys": [site.certificate]})));
}

#[test]
fn method_is_accepted_while_its_issuer_has_no_keys_yet() {
    let server = server();
    let site = Site::start(server.home());
    site.publish("/keys", &json!({"keys": []}));
    let keys = json!({"JWKSURL": format!("{}/keys", site.url), "JWKSCACert": site.certificate});
    accepted(set_method(&server, &keys));
}
