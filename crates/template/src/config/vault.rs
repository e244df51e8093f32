//! Parses the `vault` block of the template configuration.

use std::path::{Path, PathBuf};

use corediscover_base::configuration::item::{Converted, Item};

use crate::VaultSettings;

/// Environment variables and the keys of the block that they set.
pub(super) const VARIABLES: &[(&str, &str)] = &[
    ("VAULT_ADDR", "vault.address"),
    ("VAULT_NAMESPACE", "vault.namespace"),
    ("VAULT_TOKEN", "vault.token"),
    ("VAULT_RENEW_TOKEN", "vault.renew_token"),
    ("VAULT_UNWRAP_TOKEN", "vault.unwrap_token"),
    ("VAULT_CACERT", "vault.ssl.ca_cert"),
    ("VAULT_CACERT_BYTES", "vault.ssl.ca_cert_bytes"),
    ("VAULT_CAPATH", "vault.ssl.ca_path"),
    ("VAULT_CLIENT_CERT", "vault.ssl.cert"),
    ("VAULT_CLIENT_KEY", "vault.ssl.key"),
    ("VAULT_TLS_SERVER_NAME", "vault.ssl.server_name"),
    ("VAULT_SKIP_VERIFY", "vault.ssl.skip_verify"),
];

#[derive(Default)]
pub(super) struct VaultDraft {
    settings: VaultSettings,
    renew_token: Option<bool>,
    retries: Option<bool>,
}

impl VaultDraft {
    pub(super) fn set(&mut self, key: &str, item: Item<'_>) -> Converted<()> {
        let (own, path) = (&mut self.settings, || item.text().map(PathBuf::from));
        match key {
            "address" => own.address = item.text()?,
            "namespace" => own.namespace = item.text()?,
            "token" => own.token = item.text()?.into(),
            "vault_agent_token_file" => own.token_file = path()?,
            "renew_token" | "renew" => self.renew_token = Some(item.boolean()?),
            "unwrap_token" => own.unwrap_token = item.boolean()?,
            "default_lease_duration" => own.default_lease = item.duration()?,
            "lease_renewal_threshold" => {
                let part = item.single().value.as_f64().or_else(|| item.text().ok()?.parse().ok());
                own.renewal_threshold =
                    part.filter(|part| *part > 0.0 && *part <= 1.0).ok_or("use a fraction such as 0.9")?;
            }
            "retry.enabled" => self.retries = Some(item.boolean()?),
            "retry.attempts" => {
                own.retry.attempts = u32::try_from(item.number()?).ok().filter(|count| *count > 0);
            }
            "retry.backoff" => own.retry.pause = item.duration()?,
            "retry.max_backoff" => own.retry.pause_max = item.duration()?,
            // The address decides whether Vault is used, and whether with TLS.
            "enabled" | "ssl.enabled" => _ = item.boolean()?,
            "ssl.verify" => own.verify = item.boolean()?,
            "ssl.skip_verify" => own.verify = !item.boolean()?,
            "ssl.ca_cert" => own.ca_cert = path()?,
            "ssl.ca_cert_bytes" => own.ca_cert_bytes = item.text()?,
            "ssl.ca_path" => own.ca_path = path()?,
            "ssl.cert" => own.client_cert = path()?,
            "ssl.key" => own.client_key = path()?,
            "ssl.server_name" => own.server_name = item.text()?,
            other => return Err(format!("unknown key `{other}`")),
        }
        Ok(())
    }

    pub(super) fn settings(&self) -> VaultSettings {
        let mut settings = self.settings.clone();
        let has_agent = !settings.token_file.as_os_str().is_empty();
        if !has_agent && settings.token.is_empty() {
            let saved = std::env::var_os("HOME").map(|home| Path::new(&home).join(".vault-token"));
            settings.token_file = saved.filter(|path| path.is_file()).unwrap_or_default();
        }
        let has_token = !settings.token.is_empty() || !settings.token_file.as_os_str().is_empty();
        // Vault Agent renews its own token.
        settings.renew_token = has_token && self.renew_token.unwrap_or(!has_agent);
        if self.retries == Some(false) {
            settings.retry.attempts = Some(0);
        }
        settings
    }

    /// Returns environment variables that let commands reach the same Vault. The token is not among them.
    pub(super) fn variables(&self) -> Vec<(String, String)> {
        let (own, text) = (&self.settings, |path: &Path| path.display().to_string());
        let all = [
            ("VAULT_ADDR", own.address.clone()),
            ("VAULT_CACERT", text(&own.ca_cert)),
            ("VAULT_CAPATH", text(&own.ca_path)),
            ("VAULT_CLIENT_CERT", text(&own.client_cert)),
            ("VAULT_CLIENT_KEY", text(&own.client_key)),
            ("VAULT_TLS_SERVER_NAME", own.server_name.clone()),
            ("VAULT_SKIP_VERIFY", if own.verify { "" } else { "true" }.to_owned()),
        ];
        all.into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }
}
