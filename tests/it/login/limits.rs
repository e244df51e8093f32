//! Tests the limits on the tokens of a JWT and on the rules of an auth method.

use serde_json::{Value, json};

use super::issuer::Key;
use super::{accepted, claims, login, merged, put, ready, refused, server, set_up};
use crate::acl::{ask, machine};
use crate::support::concurrent::count_accepted;

#[test]
fn jwt_gets_1024_tokens_across_agents_and_restarts_and_does_not_affect_other_jwts() {
    const LIMIT: &str = "a JWT is limited to 1024 tokens";
    let (mut server, key) = (server(), Key::rsa(2048));
    let client = ready(machine("c1", &["-retry-join", &server.address.to_string()]));
    set_up(&server, &json!({"JWTValidationPubKeys": [key.pem()]}));
    let jwt = key.sign("RS256", &claims());
    let first = accepted(login(&server, &jwt));
    assert_eq!(
        count_accepted(1100, (429, LIMIT), |number| login([&server, &client][number % 2], &jwt)),
        1023
    );
    server.kill();
    let server = ready(server);
    refused(login(&server, &format!("{jwt}==")), 429, LIMIT);
    accepted(login(&server, &key.sign("RS256", &merged(claims(), &json!({"jti": "other"})))));
    accepted(
        ask(&server, first["SecretID"].as_str().unwrap(), "POST", "/v1/acl/logout", &Value::Null).unwrap(),
    );
    accepted(login(&server, &jwt));
}

#[test]
fn concurrent_requests_create_at_most_1024_binding_rules() {
    let server = server();
    set_up(&server, &json!({"JWTValidationPubKeys": [Key::rsa(2048).pem()]}));
    let rule = json!({"AuthMethod": "ci", "BindType": "service", "BindName": "web"});
    let create = |_| put(&server, "binding-rule", &rule);
    assert_eq!(count_accepted(1100, (500, "limited to 1024 binding rules"), create), 1023);
}
