//! The fuzz target for JWTs, key sets, auth methods and binding rules.

use std::time::Duration;

use corediscover_catalog::acl::jwt::{JwtConfig, KeySource};
use corediscover_catalog::api::acl::{AuthMethodRequest, LoginRequest, decode_binding_rule};
use corediscover_catalog::encoding::syntax;
use corediscover_catalog::login::{Jwt, check_rule};

use super::key_set::KeySet;

const CONFIG: &str = r#"{"JWTValidationPubKeys": [""], "BoundAudiences": ["a"],
    "ClaimMappings": {"sub": "name", "/a/0": "first"}, "ListClaimMappings": {"groups": "groups"}}"#;
/// The public key of RFC 8037, appendix A. No seed is signed with it.
const KEYS: &str =
    r#"{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

/// Reads the bytes as every kind of input that a login depends on. Nothing is fetched.
pub fn input(bytes: &[u8]) {
    let config = JwtConfig::parse(CONFIG).expect("the configuration is valid");
    let now = Duration::from_secs(1000);
    drop(KeySet::from_jwks(bytes));
    if let Ok(jwt) = Jwt::parse(&String::from_utf8_lossy(bytes)) {
        assert!(!KeySet::from_jwks(KEYS.as_bytes()).expect("the key set is valid").verifies(&jwt));
        drop(jwt.claims().and_then(|claims| config.attributes(&claims, now)));
    }
    let Ok(value) = syntax::parse_first(bytes) else { return };
    drop(config.attributes(&value, now));
    drop(LoginRequest::decode(&value).map(|login| login.description()));
    drop(decode_binding_rule(&value).map(|rule| check_rule(&rule, &config)));
    if let Ok(Ok(method)) = AuthMethodRequest::decode(&value).map(|request| request.check(false))
        && let KeySource::Static(pems) = JwtConfig::parse(&method.config).expect("it was validated").keys
    {
        drop(KeySet::from_pems(&pems));
    }
}
