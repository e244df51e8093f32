//! Renews leases and tokens, and decides when a secret must be read again.

use std::time::Duration;

use corediscover_host::hint::causes;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::VaultSettings;
use super::client::Vault;
use crate::query_name::QueryName;
use crate::vault_error::Refusal;

const DELAY_MIN: Duration = Duration::from_millis(250);
/// Retry interval for a token that Vault does not renew. The token file may get a new one.
const REFUSED_TOKEN_DELAY: Duration = Duration::from_mins(1);

/// How a secret is kept valid.
#[derive(PartialEq, Eq)]
pub(super) enum Lease {
    /// The secret is read again after this time.
    Fixed(Duration),
    /// The secret is read again when Vault stops extending the lease.
    Renewable { id: String, ttl: Duration },
    /// Like `Renewable`, for a secret that is a token.
    Token { token: String, ttl: Duration },
}

fn seconds(value: &Value) -> Option<Duration> {
    // The upper bound keeps deadlines representable.
    value
        .as_u64()
        .filter(|seconds| *seconds > 0)
        .map(|seconds| Duration::from_secs(seconds.min(u32::MAX.into())))
}

fn ttl_of(response: &Value) -> Option<Duration> {
    seconds(&response["auth"]["lease_duration"]).or(seconds(&response["lease_duration"]))
}

impl VaultSettings {
    /// The configured part of a lifetime, varied by up to 5 % of it so that machines do not renew together.
    pub(super) fn usable_part(&self, lifetime: Duration) -> Duration {
        lifetime.mul_f64((self.renewal_threshold + rand::random_range(-0.05..0.05)).clamp(0.01, 0.99))
    }
}

impl Lease {
    /// Applies consul-template's rules to a response. `now` is in seconds since 1970.
    pub(super) fn of(response: &Value, settings: &VaultSettings, now: u64) -> Self {
        let (data, auth) = (&response["data"], &response["auth"]);
        let id = response["lease_id"].as_str().unwrap_or_default();
        let lifetime = match (ttl_of(response), auth["client_token"].as_str()) {
            (Some(ttl), Some(token)) if auth["renewable"] == true => {
                return Self::Token { token: token.to_owned(), ttl };
            }
            (Some(ttl), _) if !id.is_empty() && response["renewable"] == true => {
                return Self::Renewable { id: id.to_owned(), ttl };
            }
            (ttl, _) if !id.is_empty() => ttl,
            // A static role's password changes when `ttl` has passed.
            _ if data["ttl"].is_u64()
                && data.get("rotation_period").or(data.get("rotation_schedule")).is_some() =>
            {
                return Self::Fixed(seconds(&data["ttl"]).unwrap_or_default() + Duration::from_secs(1));
            }
            (ttl, _) => match data.get("certificate").and(data["expiration"].as_u64()) {
                Some(end) => seconds(&end.saturating_sub(now).into()),
                None => data.get("secret_id").and(seconds(&data["secret_id_ttl"])).or(ttl),
            },
        };
        // Identity tokens, OAuth tokens and wrapping tokens expire without a lease. These fields can only shorten the
        // interval, because `ttl` is a mere setting in other responses, such as that for a role.
        let limits = [&data["ttl"], &data["token_ttl"], &response["wrap_info"]["ttl"]];
        let lifetime = lifetime.unwrap_or_else(|| {
            limits.into_iter().filter_map(seconds).fold(settings.default_lease, Duration::min)
        });
        Self::Fixed(settings.usable_part(lifetime))
    }

    /// Returns when the secret must be read again. `name` identifies it in the log.
    pub(super) async fn maintain(&self, vault: &Vault, name: &QueryName) {
        let ttl = match self {
            Self::Fixed(delay) => return sleep(DELAY_MIN.max(*delay)).await,
            Self::Renewable { ttl, .. } | Self::Token { ttl, .. } => *ttl,
        };
        // The old secret must stay valid while the new one is rendered.
        let margin = ttl.mul_f64(rand::random_range(0.1..0.2));
        let mut expires = Instant::now() + ttl;
        loop {
            let left = expires.saturating_duration_since(Instant::now());
            if left <= 2 * margin {
                return sleep(left.saturating_sub(margin)).await;
            }
            sleep(left / 3).await;
            let sent = Instant::now();
            match self.renew(vault).await {
                Ok(response) => expires = sent + ttl_of(&response).unwrap_or_default(),
                Err(error) => {
                    let is_final = Refusal::is_final(&error);
                    tracing::warn!("{name}: cannot renew the lease: {}", causes(&name.redact(error)));
                    if is_final {
                        return;
                    }
                }
            }
        }
    }

    async fn renew(&self, vault: &Vault) -> anyhow::Result<Value> {
        match self {
            Self::Fixed(_) => Ok(Value::Null),
            Self::Renewable { id, .. } => vault.write("sys/leases/renew", &json!({ "lease_id": id })).await,
            Self::Token { token, .. } => vault.renew_token(&token.as_str().into()).await,
        }
    }
}

/// Keeps the configured token valid for as long as Vault allows.
pub(crate) async fn renew_token(vault: &Vault) -> ! {
    if !vault.settings.renew_token || vault.settings.address.is_empty() {
        std::future::pending::<!>().await;
    }
    let (mut failures, mut refused) = (0_u32, None);
    loop {
        let delay = match async { vault.renew_token(&vault.token().await?).await }.await {
            Ok(response) => {
                failures = 0;
                ttl_of(&response).map_or(REFUSED_TOKEN_DELAY, |ttl| ttl / 3)
            }
            Err(error) if Refusal::is_final(&error) => {
                if refused.replace(causes(&error)) != refused {
                    let hint = "set vault.renew_token = false if the token does not expire";
                    tracing::warn!(hint, "Vault does not renew the token: {}", causes(&error));
                }
                REFUSED_TOKEN_DELAY
            }
            Err(error) => {
                tracing::warn!("cannot renew the Vault token: {}", causes(&error));
                failures = failures.saturating_add(1);
                vault.settings.retry.pause_after(failures)
            }
        };
        sleep(delay.max(DELAY_MIN)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_without_a_renewable_lease_is_read_again_before_it_expires() {
        for (response, range) in [
            (json!({ "lease_duration": 0 }), 255..=285),
            (json!({ "lease_id": "a", "lease_duration": 100 }), 85..=95),
            (json!({ "data": { "certificate": "", "expiration": 1100 } }), 85..=95),
            (json!({ "data": { "secret_id": "", "secret_id_ttl": 100 } }), 85..=95),
            (json!({ "data": { "rotation_period": 3600, "ttl": 100 } }), 101..=101),
            (json!({ "data": { "token": "", "ttl": 100 } }), 85..=95),
            (json!({ "data": { "token": "", "token_ttl": 100 } }), 85..=95),
            (json!({ "wrap_info": { "ttl": 100 } }), 85..=95),
            (json!({ "data": { "ttl": 86_400 } }), 255..=285),
            (json!({ "data": { "ttl": 0 } }), 255..=285),
        ] {
            let lease = Lease::of(&response, &VaultSettings::default(), 1000);
            assert!(matches!(lease, Lease::Fixed(delay) if range.contains(&delay.as_secs())), "{response}");
        }
    }
}
