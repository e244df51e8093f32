//! The `Config` of an auth method of type `jwt`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use crate::encoding::fields::{DecodeError, Fields, Table, is_zero};

/// Maximum number of signing keys of an auth method. A JWT without a key id is checked against each of them.
pub const KEYS_MAX: usize = 128;
/// Maximum size of the configuration as JSON.
const BYTES_MAX: usize = 256 * 1024;
/// Maximum number of entries in `ClaimMappings`, and in `ListClaimMappings`.
const MAPPINGS_MAX: usize = 128;
/// All of these are asymmetric. With HMAC, anybody who knows the public key could sign.
const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA"];
/// Consul's defaults.
const CLAIM_LEEWAY: Duration = Duration::from_secs(150);
const CLOCK_SKEW_LEEWAY: Duration = Duration::from_mins(1);

const CONFIG: Table = Table {
    type_name: "ssoauth.Config",
    names: &[
        "JWTValidationPubKeys",
        "JWKSURL",
        "JWKSCACert",
        "OIDCDiscoveryURL",
        "OIDCDiscoveryCACert",
        "JWTSupportedAlgs",
        "BoundIssuer",
        "BoundAudiences",
        "ClaimMappings",
        "ListClaimMappings",
        "ExpirationLeeway",
        "NotBeforeLeeway",
        "ClockSkewLeeway",
    ],
    aliases: &[],
};

/// The keys of the type `oidc`. Consul's Go client sends them with empty values for the type `jwt` too.
const OIDC_ONLY: Table = Table {
    type_name: CONFIG.type_name,
    names: &[
        "OIDCClientID",
        "OIDCClientSecret",
        "OIDCClientAssertion",
        "OIDCClientUsePKCE",
        "OIDCScopes",
        "OIDCACRValues",
        "AllowedRedirectURIs",
        "VerboseOIDCLogging",
    ],
    aliases: &[],
};
const LEEWAYS: [&str; 3] = ["ExpirationLeeway", "NotBeforeLeeway", "ClockSkewLeeway"];

/// The source of the signing keys. `ca` holds PEM certificates; if it is empty, the machine's CAs are trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    /// Public keys or certificates in PEM format.
    Static(Vec<String>),
    Jwks {
        url: String,
        ca: String,
    },
    Discovery {
        issuer: String,
        ca: String,
    },
}

/// A validated configuration, with defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtConfig {
    pub keys: KeySource,
    algorithms: Vec<String>,
    pub(super) issuer: String,
    pub(super) audiences: Vec<String>,
    /// Maps claim names and JSON pointers to the names below `value`.
    pub(crate) values: BTreeMap<String, String>,
    /// Maps claim names and JSON pointers to the names below `list`.
    pub(crate) lists: BTreeMap<String, String>,
    pub(super) expiration_leeway: Duration,
    pub(super) not_before_leeway: Duration,
    pub(super) clock_skew_leeway: Duration,
}

impl JwtConfig {
    /// Parses the configuration from JSON.
    ///
    /// # Errors
    /// The message names the invalid key.
    pub fn parse(json: &str) -> Result<Self, String> {
        if json.len() > BYTES_MAX {
            return Err(format!(
                "Config is limited to {BYTES_MAX} bytes; remove unused keys or certificates"
            ));
        }
        let value: Value =
            serde_json::from_str(json).map_err(|error| format!("Config is not JSON: {error}"))?;
        let value = without_oidc_keys(value)?;
        let fields = CONFIG.take(&value).map_err(undecodable)?;
        let algorithms = strings(&fields, "JWTSupportedAlgs")?;
        if let Some(name) = algorithms.iter().find(|name| !ALGORITHMS.contains(&name.as_str())) {
            return Err(format!("Invalid supported algorithm: {name}; use one of {}", ALGORITHMS.join(", ")));
        }
        Ok(Self {
            keys: key_source(&fields)?,
            algorithms,
            issuer: fields.text("BoundIssuer").map_err(undecodable)?,
            audiences: strings(&fields, "BoundAudiences")?,
            values: mappings(&fields, "ClaimMappings")?,
            lists: mappings(&fields, "ListClaimMappings")?,
            expiration_leeway: leeway(&fields, "ExpirationLeeway", CLAIM_LEEWAY)?,
            not_before_leeway: leeway(&fields, "NotBeforeLeeway", CLAIM_LEEWAY)?,
            clock_skew_leeway: leeway(&fields, "ClockSkewLeeway", CLOCK_SKEW_LEEWAY)?,
        })
    }

    /// Returns a warning for each leeway that is a bare number, and was probably meant as seconds.
    pub fn leeway_warnings(config: &Value) -> Vec<String> {
        let config = without_oidc_keys(config.clone()).unwrap_or_default();
        let Ok(fields) = CONFIG.take(&config) else { return Vec::new() };
        let warning = |name: &'static str| match fields.nanoseconds(name) {
            Err(DecodeError::NoUnit { number, .. }) => Some(format!(
                "{name} is {number} nanoseconds, as in Consul; for seconds, write \"{number}s\""
            )),
            _ => None,
        };
        LEEWAYS.into_iter().filter_map(warning).collect()
    }

    /// Whether the configuration has a key of the type `oidc`, even with an empty value.
    pub(crate) fn has_oidc_keys(config: &Value) -> bool {
        config.as_object().is_some_and(|object| object.keys().any(|key| OIDC_ONLY.name_of(key).is_some()))
    }

    /// Whether a JWT may be signed with this algorithm.
    pub fn accepts(&self, algorithm: &str) -> bool {
        ALGORITHMS.contains(&algorithm)
            && (self.algorithms.is_empty() || self.algorithms.iter().any(|name| name == algorithm))
    }
}

/// Removes the keys of the type `oidc`. Fails if one of them has a value, which would not be enforced.
fn without_oidc_keys(mut config: Value) -> Result<Value, String> {
    if let Some(object) = config.as_object_mut() {
        let mut set = object.iter().filter(|(_, value)| !is_zero(value));
        if let Some(name) = set.find_map(|(key, _)| OIDC_ONLY.name_of(key)) {
            return Err(format!("'{name}' must not be set for type \"jwt\"; remove the key"));
        }
        object.retain(|key, _| OIDC_ONLY.name_of(key).is_none());
    }
    Ok(config)
}

fn undecodable(error: DecodeError) -> String {
    format!("error decoding config: {error}")
}

fn key_source(fields: &Fields<'_>) -> Result<KeySource, String> {
    for (ca, url) in [("JWKSCACert", "JWKSURL"), ("OIDCDiscoveryCACert", "OIDCDiscoveryURL")] {
        if fields.is_set(ca) && !fields.is_set(url) {
            return Err(format!("'{ca}' should not be set unless '{url}' is set"));
        }
    }
    let text = |name| fields.text(name).map_err(undecodable);
    let keys = strings(fields, "JWTValidationPubKeys")?;
    if keys.len() > KEYS_MAX {
        return Err(format!("JWTValidationPubKeys is limited to {KEYS_MAX} keys; remove the unused ones"));
    }
    let (url, issuer) = (text("JWKSURL")?, text("OIDCDiscoveryURL")?);
    match (keys.is_empty(), url.is_empty(), issuer.is_empty()) {
        (false, true, true) => Ok(KeySource::Static(keys)),
        (true, false, true) => Ok(KeySource::Jwks { url, ca: text("JWKSCACert")? }),
        (true, true, false) => Ok(KeySource::Discovery { issuer, ca: text("OIDCDiscoveryCACert")? }),
        _ => Err("exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for \
                  type \"jwt\""
            .to_owned()),
    }
}

/// As in Consul, a single string is accepted in place of a list.
fn strings(fields: &Fields<'_>, name: &'static str) -> Result<Vec<String>, String> {
    match fields.get(name) {
        Some(Value::String(text)) => Ok(vec![text.clone()]),
        _ => fields.texts(name).map_err(undecodable),
    }
}

fn mappings(fields: &Fields<'_>, name: &'static str) -> Result<BTreeMap<String, String>, String> {
    let mappings = fields.text_map(name).map_err(undecodable)?.unwrap_or_default();
    if mappings.len() > MAPPINGS_MAX {
        return Err(format!(
            "{name} is limited to {MAPPINGS_MAX} entries; map only the claims that rules use"
        ));
    }
    if let Some((claim, _)) = mappings.iter().find(|(_, target)| target.is_empty()) {
        return Err(format!("{name} has no name for the claim {claim:?}; give it one, or remove the entry"));
    }
    let mut targets = BTreeSet::new();
    if let Some(target) = mappings.values().find(|target| !targets.insert((*target).clone())) {
        return Err(format!("{name} contains multiple mappings for key {target:?}"));
    }
    Ok(mappings)
}

/// Zero selects the default, and a negative value disables the leeway. As in Consul, a number means nanoseconds.
fn leeway(fields: &Fields<'_>, name: &'static str, default: Duration) -> Result<Duration, String> {
    let given = fields.get(name).and_then(Value::as_f64).filter(|number| *number >= 1.0);
    if let (Some(number), Err(DecodeError::NoUnit { .. })) = (given, fields.nanoseconds(name)) {
        return Ok(Duration::from_secs_f64(number / 1e9));
    }
    Ok(match fields.nanoseconds(name).map_err(|error| format!("invalid {name}: {error}"))? {
        0 => default,
        nanoseconds => Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(0)),
    })
}
