//! Fetches the result of one Vault query, and waits until it must be fetched again.

use std::sync::Arc;
use std::time::Duration;

use corediscover_host::hint::{causes, fault};
use serde_json::{Value, json};

use super::client::{Response, Vault, redact};
use super::lease::Lease;
use super::pki::{Destinations, RenderedPair};
use crate::model::{Operation, VaultQuery};
use crate::query_name::QueryName;
use crate::vault_error::{MissingSecret, Refusal};

/// How long a restart waits for Vault to confirm the issuer of a rendered certificate.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(15);
/// Retry interval for that confirmation.
const CONFIRMATION_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) struct SecretWatch {
    pub(crate) vault: Arc<Vault>,
    query: VaultQuery,
    name: QueryName,
    /// The files that may have a certificate to reuse. The list is cleared once that is decided.
    destinations: Destinations,
    /// The lease of the last result.
    lease: Option<Lease>,
}

impl SecretWatch {
    pub(crate) fn new(
        vault: Arc<Vault>,
        query: VaultQuery,
        name: QueryName,
        destinations: Destinations,
    ) -> Self {
        Self { vault, query, name, destinations, lease: None }
    }

    /// Returns the body of Vault's response.
    pub(crate) async fn fetch(&mut self) -> anyhow::Result<Vec<u8>> {
        if self.vault.settings.address.is_empty() {
            return Err(fault("Vault is not configured", "set VAULT_ADDR, --vault-addr or vault.address"));
        }
        let now = jiff::Timestamp::now().as_second().unsigned_abs();
        if let Some((pair, delay)) = Box::pin(self.reusable_certificate(now)).await {
            self.lease = Some(Lease::Fixed(delay));
            return Ok(pair.response().body);
        }
        let Response { json, body } = Box::pin(self.request()).await?;
        if matches!(self.query.operation, Operation::Issue { .. }) && !json["data"]["certificate"].is_string()
        {
            return Err(fault("Vault's response has no certificate", "use a path such as pki/issue/ROLE"));
        }
        for warning in json["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let warning = if self.name.is_hidden() {
                "Vault sent a warning, which is hidden because it may quote a secret".to_owned()
            } else {
                redact(warning.to_owned(), &json!(self.query.data))
            };
            tracing::warn!("{}: {warning}", self.name);
        }
        self.lease = Some(Lease::of(&json, &self.vault.settings, now));
        Ok(body)
    }

    /// Maintains the lease of the last result, and returns when that result must be replaced.
    pub(crate) async fn until_due(&self) {
        let lease = self.lease.as_ref().unwrap_or(&Lease::Fixed(Duration::ZERO));
        lease.maintain(&self.vault, &self.name).await;
    }

    /// The certificate in the destinations if it is still good, and the delay until the next fetch.
    async fn reusable_certificate(&mut self, now: u64) -> Option<(RenderedPair, Duration)> {
        let destinations = std::mem::take(&mut self.destinations);
        let mut pair = RenderedPair::find(&destinations.paths, &self.query)?;
        let left = pair.time_left(&self.vault.settings, now)?;
        let confirmation =
            tokio::time::timeout(CONFIRMATION_TIMEOUT, pair.fetch_issuer(&self.vault, &self.query)).await;
        match confirmation.unwrap_or_else(|_| Err(anyhow::anyhow!("Vault does not respond"))) {
            Ok(is_from_vault) => is_from_vault.then_some((pair, left)),
            // A denial is no outage.
            Err(error) if Refusal::is_denied(&error) || !destinations.can_render_without_vault(&pair) => None,
            // A service must be able to start with its certificate during an outage of Vault.
            Err(error) => {
                let cause = causes(&self.name.redact(error));
                tracing::warn!(
                    "{}: keeping the existing certificate, although its issuer cannot be checked: {cause}",
                    self.name
                );
                self.destinations = destinations;
                Some((pair, left.min(CONFIRMATION_INTERVAL)))
            }
        }
    }

    async fn request(&self) -> anyhow::Result<Response> {
        let VaultQuery { operation, path, data } = &self.query;
        let mut path = match operation {
            Operation::Read | Operation::Issue { .. } => path.clone(),
            // consul-template does not parse these paths as URLs.
            Operation::Write | Operation::List => path.replace('%', "%25").replace('?', "%3F"),
        };
        let mut body = json!(data);
        let mount = self.versioned_mount(&path).await?;
        if let Some(mount) = mount {
            path = versioned_path(&path, &mount, operation);
            if !split_mount(&path, &mount).is_some_and(|(_, rest)| rest.starts_with("/metadata/")) {
                body = json!({ "data": data });
            }
        }
        match operation {
            Operation::Read => match self.vault.secret(&path, None).await {
                Ok(response) if !response.json.is_null() => Ok(response),
                Err(error) if !Refusal::is_not_found(&error) => Err(error),
                _ => Err(MissingSecret(path.clone()).into()),
            },
            Operation::List => {
                Ok(self.vault.read(&format!("{path}?list=true")).await?.unwrap_or_default().into())
            }
            Operation::Write => self.vault.secret(&path, Some(&body)).await,
            Operation::Issue { .. } => self.vault.write(&path, &body).await.map(Response::from),
        }
    }

    /// The mount point of `path`, if it is a KV store of version 2.
    async fn versioned_mount(&self, path: &str) -> anyhow::Result<Option<String>> {
        // A sealed Vault refuses the lookup, but still serves paths such as `sys/seal-status`.
        if matches!(self.query.operation, Operation::Issue { .. }) || path.starts_with("sys/") {
            return Ok(None);
        }
        let path = path.split('?').next().unwrap_or_default();
        let mount = match self.vault.read(&format!("sys/internal/ui/mounts/{path}")).await {
            // The request for the secret itself reports a missing permission.
            Err(error) if Refusal::is_final(&error) => return Ok(None),
            response => response?.unwrap_or_default()["data"].take(),
        };
        // `generic` is the former name of `kv`.
        let is_versioned =
            matches!(mount["type"].as_str(), Some("kv" | "generic")) && mount["options"]["version"] == "2";
        Ok(mount["path"].as_str().filter(|_| is_versioned).map(str::to_owned))
    }
}

/// Splits `path` after its mount point. `mount` may begin with namespaces that the path omits.
fn split_mount<'a>(path: &'a str, mount: &'a str) -> Option<(&'a str, &'a str)> {
    let mut mounts =
        std::iter::successors(Some(mount.trim_end_matches('/')), |mount| Some(mount.split_once('/')?.1));
    mounts.find_map(|mount| {
        Some((mount, path.strip_prefix(mount).filter(|rest| rest.is_empty() || rest.starts_with('/'))?))
    })
}

/// Inserts `data/` or `metadata/` after the mount point, unless the path already has it.
fn versioned_path(path: &str, mount: &str, operation: &Operation) -> String {
    let Some((mount, rest)) = split_mount(path, mount) else { return path.to_owned() };
    match operation {
        Operation::List if rest.split('/').nth(1) != Some("metadata") => format!("{mount}/metadata{rest}"),
        Operation::List => path.to_owned(),
        _ if ["/data/", "/metadata/", "/subkeys/"].iter().any(|prefix| rest.starts_with(prefix)) => {
            path.to_owned()
        }
        _ => format!("{mount}/data{rest}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_in_a_versioned_store_get_their_prefix_once() {
        for (path, mount, operation, wanted) in [
            ("kv/app?version=1", "kv/", Operation::Read, "kv/data/app?version=1"),
            ("kv/data/app", "kv/", Operation::Write, "kv/data/app"),
            ("kv/database", "team/kv/", Operation::Read, "kv/data/database"),
            ("kv/metadata/app", "kv/", Operation::Read, "kv/metadata/app"),
            ("a/kv", "a/kv/", Operation::List, "a/kv/metadata"),
            ("kv/metadata", "kv/", Operation::List, "kv/metadata"),
        ] {
            assert_eq!(versioned_path(path, mount, &operation), wanted);
        }
    }
}
