//! Fetches the result of one Vault query, and waits until it must be fetched again.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::fault;
use serde_json::{Value, json};

use super::client::{Refusal, Vault, redact};
use super::lease::Lease;
use super::pki;
use crate::model::{Operation, VaultQuery};

pub(crate) struct SecretWatch {
    pub(crate) vault: Arc<Vault>,
    query: VaultQuery,
    /// The lease of the last result.
    lease: Option<Lease>,
}

impl SecretWatch {
    pub(crate) fn new(vault: Arc<Vault>, query: VaultQuery) -> Self {
        Self { vault, query, lease: None }
    }

    /// Returns Vault's response.
    pub(crate) async fn fetch(&mut self) -> anyhow::Result<Value> {
        let settings = &self.vault.settings;
        if settings.address.is_empty() {
            return Err(fault("Vault is not configured", "set VAULT_ADDR, -vault-addr or vault.address"));
        }
        let now = jiff::Timestamp::now().as_second().unsigned_abs();
        if let (Operation::Issue { destination }, None) = (&self.query.operation, &self.lease)
            && let Some(response) = pki::rendered(Path::new(destination), self.query.data.get("common_name"))
            && let Some(left) = pki::time_left(&response, settings, now)
        {
            self.lease = Some(Lease::Fixed(left));
            return Ok(response);
        }
        let response = self.request().await?;
        for warning in response["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            tracing::warn!("{}: {}", self.query, redact(warning.to_owned(), &json!(self.query.data)));
        }
        self.lease = Some(Lease::of(&response, settings, now));
        Ok(response)
    }

    /// Maintains the lease of the last result, and returns when that result must be replaced.
    pub(crate) async fn until_due(&self) {
        let lease = self.lease.as_ref().unwrap_or(&Lease::Fixed(Duration::ZERO));
        lease.maintain(&self.vault, &self.query.to_string()).await;
    }

    async fn request(&self) -> anyhow::Result<Value> {
        let VaultQuery { operation, path, data } = &self.query;
        let versioned = match operation {
            Operation::Issue { .. } => None,
            _ => self.versioned_mount().await?.map(|mount| versioned_path(path, &mount, operation)),
        };
        let path = versioned.as_ref().unwrap_or(path);
        match operation {
            Operation::Read => {
                self.vault.read(path).await?.with_context(|| format!("no secret exists at {path}"))
            }
            Operation::List => Ok(self.vault.read(&format!("{path}?list=true")).await?.unwrap_or_default()),
            Operation::Write if versioned.is_some() => self.vault.write(path, &json!({ "data": data })).await,
            Operation::Write | Operation::Issue { .. } => self.vault.write(path, &json!(data)).await,
        }
    }

    /// The mount point of the query's path, if it is a KV store of version 2.
    async fn versioned_mount(&self) -> anyhow::Result<Option<String>> {
        let path = self.query.path.split('?').next().unwrap_or_default();
        let mount = match self.vault.read(&format!("sys/internal/ui/mounts/{path}")).await {
            // The request for the secret itself reports a missing permission.
            Err(error) if Refusal::is_final(&error) => return Ok(None),
            response => response?.unwrap_or_default()["data"].take(),
        };
        Ok(mount["path"].as_str().filter(|_| mount["options"]["version"] == "2").map(str::to_owned))
    }
}

/// Inserts `data/` or `metadata/` after the mount point, unless the path already has it.
fn versioned_path(path: &str, mount: &str, operation: &Operation) -> String {
    // The mount point may begin with namespaces that the path omits.
    let mut mounts =
        std::iter::successors(Some(mount.trim_end_matches('/')), |mount| Some(mount.split_once('/')?.1));
    let split = |mount| {
        Some((mount, path.strip_prefix(mount).filter(|rest| rest.is_empty() || rest.starts_with('/'))?))
    };
    let Some((mount, rest)) = mounts.find_map(split) else { return path.to_owned() };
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
