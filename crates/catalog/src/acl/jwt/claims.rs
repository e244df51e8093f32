//! Validates the claims of a JWT, and maps them to the attributes that binding rules use.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use super::LoginError;
use super::config::{JwtConfig, KeySource};

/// The mapped claims. A claim that the JWT lacks has no entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Attributes {
    pub value: BTreeMap<String, String>,
    pub list: BTreeMap<String, Vec<String>>,
}

impl JwtConfig {
    /// Validates the claims of a correctly signed JWT. `now` is the time since 1970.
    pub fn attributes(&self, claims: &Value, now: Duration) -> Result<Attributes, LoginError> {
        self.check_issuer(claims)?;
        self.check_audience(claims)?;
        self.check_times(claims, now.as_secs_f64())?;
        let mut attributes = Attributes::default();
        for (source, target) in &self.values {
            if let Some(value) = claim(claims, source) {
                attributes.value.insert(target.clone(), string(value, source)?);
            }
        }
        for (source, target) in &self.lists {
            if let Some(value) = claim(claims, source) {
                let items = elements(value).iter().map(|item| string(item, source));
                let mut items = items.collect::<Result<Vec<_>, _>>()?;
                items.retain(|item| !item.is_empty());
                attributes.list.insert(target.clone(), items);
            }
        }
        Ok(attributes)
    }

    fn uses_discovery(&self) -> bool {
        matches!(self.keys, KeySource::Discovery { .. })
    }

    fn check_issuer(&self, claims: &Value) -> Result<(), LoginError> {
        let differs = |issuer: &str| !issuer.is_empty() && claims["iss"].as_str() != Some(issuer);
        // Google documents both spellings of its issuer, and Consul accepts both.
        let is_google =
            |issuer: &str| issuer == "https://accounts.google.com" && !differs("accounts.google.com");
        if differs(&self.issuer)
            || matches!(&self.keys, KeySource::Discovery { issuer, .. } if differs(issuer) && !is_google(issuer))
        {
            return Err(LoginError::denied("the JWT's issuer (iss) is not the auth method's issuer"));
        }
        Ok(())
    }

    fn check_audience(&self, claims: &Value) -> Result<(), LoginError> {
        let audiences = claim(claims, "aud").map_or_default(elements);
        let is_accepted = if self.audiences.is_empty() {
            // Consul makes the same exception for OIDC, whose tokens always have an audience.
            audiences.is_empty() || self.uses_discovery()
        } else {
            self.audiences.iter().any(|bound| audiences.iter().any(|audience| audience == bound))
        };
        if !is_accepted {
            return Err(LoginError::denied(
                "the JWT's audience (aud) is not in the auth method's BoundAudiences",
            ));
        }
        Ok(())
    }

    /// As in Consul, a missing end or start of the validity period is derived from the other times.
    fn check_times(&self, claims: &Value, now: f64) -> Result<(), LoginError> {
        let stated_start = time(claims, "iat")?.into_iter().chain(time(claims, "nbf")?).reduce(f64::max);
        let (start, end) = match (stated_start, time(claims, "exp")?) {
            (Some(start), Some(end)) => (start, end),
            (None, Some(end)) if self.uses_discovery() => (0.0, end),
            (None, Some(end)) => (end - self.not_before_leeway.as_secs_f64(), end),
            (Some(start), None) if !self.uses_discovery() => {
                (start, start + self.expiration_leeway.as_secs_f64())
            }
            (_, None) => return Err(LoginError::denied("the JWT has no expiration time (exp)")),
        };
        let skew = self.clock_skew_leeway.as_secs_f64();
        if now - skew > end {
            return Err(LoginError::denied("the JWT is expired (exp); request a new one from its issuer"));
        }
        if now + skew < start {
            return Err(LoginError::denied(if stated_start.is_some() {
                "the JWT is not valid yet (nbf, iat); compare the clocks of its issuer and the servers"
            } else {
                "the JWT is not valid yet: without nbf or iat, it is valid only shortly before it expires; have its \
                 issuer add iat, or raise the auth method's NotBeforeLeeway"
            }));
        }
        Ok(())
    }
}

/// Looks up a claim by its name, or by a JSON pointer if `source` begins with a slash.
fn claim<'a>(claims: &'a Value, source: &str) -> Option<&'a Value> {
    let value = if source.starts_with('/') { claims.pointer(source) } else { claims.get(source) };
    value.filter(|value| !value.is_null())
}

fn time(claims: &Value, name: &str) -> Result<Option<f64>, LoginError> {
    let invalid = || LoginError::denied(format!("the JWT's claim {name:?} is not a number of seconds"));
    claim(claims, name).map(|value| value.as_f64().ok_or_else(invalid)).transpose()
}

/// Issuers often send a list of one element as that element.
fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn string(value: &Value, source: &str) -> Result<String, LoginError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) if number.is_f64() => {
            Ok(number.as_f64().unwrap_or_default().trunc().to_string())
        }
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(LoginError::denied(format!(
            "the JWT's claim {source:?} is not a string, number or boolean; map a list with ListClaimMappings, \
             and a field of an object with a JSON pointer"
        ))),
    }
}
