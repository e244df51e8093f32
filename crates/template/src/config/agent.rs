//! Parses the `consul` block of the template configuration, which describes how to connect to the agent.

use std::path::{Path, PathBuf};

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_client::Address;

/// The settings from which the agent's client is built. `Debug` is not derived because they contain credentials.
pub struct AgentConnection<'a> {
    pub address: Address,
    /// The ACL token; empty if none is set.
    pub token: &'a str,
    pub token_file: Option<&'a Path>,
    /// The user name and password for HTTP basic authentication.
    pub login: Option<&'a (String, String)>,
    pub tls: &'a AgentTls,
    /// Whether to verify the agent's certificate.
    pub verifies: bool,
}

/// The certificates and the server name of the `consul.ssl` block.
#[derive(Debug, Clone, Default)]
pub struct AgentTls {
    pub ca_file: Option<PathBuf>,
    pub ca_path: Option<PathBuf>,
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    pub server_name: Option<String>,
}

/// Connection settings. Empty strings mean "not set".
#[derive(Default)]
pub(crate) struct AgentDraft {
    address: String,
    token: String,
    token_file: Option<PathBuf>,
    login: Option<(String, String)>,
    /// Whether to use HTTPS. If unset, configuring a certificate enables it.
    is_encrypted: Option<bool>,
    verifies: Option<bool>,
    tls: AgentTls,
}

impl AgentDraft {
    /// Applies a key of the `consul` block.
    pub(super) fn set(&mut self, key: &str, item: Item<'_>) -> Converted<()> {
        let path = || item.text().map(PathBuf::from);
        match key {
            "address" => self.address = item.text()?,
            // Of `token` and `token_file`, the one that is set last applies.
            "token" => (self.token, self.token_file) = (item.text()?, None),
            "token_file" => self.token_file = Some(path()?),
            "auth" => self.login = login(item)?,
            "ssl.enabled" => self.is_encrypted = Some(item.boolean()?),
            "ssl.verify" => self.verifies = Some(item.boolean()?),
            "ssl.ca_cert" => self.tls.ca_file = Some(path()?),
            "ssl.ca_path" => self.tls.ca_path = Some(path()?),
            "ssl.cert" => self.tls.client_cert = Some(path()?),
            "ssl.key" => self.tls.client_key = Some(path()?),
            "ssl.server_name" => self.tls.server_name = Some(item.text()?),
            other => return Err(format!("unknown key `{other}`")),
        }
        Ok(())
    }

    /// Uses HTTPS unless it is disabled explicitly.
    pub(super) fn encrypt_by_default(&mut self) {
        self.is_encrypted.get_or_insert(true);
    }

    pub(crate) fn connection(&self) -> anyhow::Result<AgentConnection<'_>> {
        let address = if self.address.is_empty() { Address::default() } else { self.address.parse()? };
        let address = if self.is_encrypted() { address.with_tls() } else { address };
        Ok(AgentConnection {
            address,
            token: &self.token,
            token_file: self.token_file.as_deref(),
            login: self.login.as_ref(),
            tls: &self.tls,
            verifies: self.verifies.unwrap_or(true),
        })
    }

    /// Returns environment variables that let commands reach the same agent with the same credentials.
    pub(super) fn variables(&self) -> Vec<(String, String)> {
        let login = self.login.as_ref().map(|(name, password)| format!("{name}:{password}"));
        let token_file = self.token_file.as_ref().map(|path| path.display().to_string());
        let texts = [
            ("CONSUL_HTTP_ADDR", self.address.clone()),
            ("CONSUL_HTTP_AUTH", login.unwrap_or_default()),
            ("CONSUL_HTTP_TOKEN", self.token.clone()),
            ("CONSUL_HTTP_TOKEN_FILE", token_file.unwrap_or_default()),
        ];
        let texts = texts.into_iter().filter(|(_, value)| !value.is_empty());
        let switches = [
            ("CONSUL_HTTP_SSL", self.is_encrypted()),
            ("CONSUL_HTTP_SSL_VERIFY", self.verifies.unwrap_or(true)),
        ];
        let switches = switches.map(|(name, value)| (name, value.to_string()));
        texts.chain(switches).map(|(name, value)| (name.to_owned(), value)).collect()
    }

    fn is_encrypted(&self) -> bool {
        let paths = [&self.tls.ca_file, &self.tls.ca_path, &self.tls.client_cert];
        let has_certificate = paths.into_iter().flatten().any(|path| !path.as_os_str().is_empty());
        self.is_encrypted.unwrap_or(has_certificate)
    }
}

/// Parses `NAME:PASSWORD`, or a block with both.
fn login(item: Item<'_>) -> Converted<Option<(String, String)>> {
    if !item.single().value.is_object() {
        let text = item.text()?;
        let (name, password) = text.split_once(':').unwrap_or((&text, ""));
        return Ok(Some((name.to_owned(), password.to_owned())).filter(|(name, _)| !name.is_empty()));
    }
    let (mut is_enabled, mut name, mut password) = (true, String::new(), String::new());
    for (key, item) in item.members()? {
        match key.to_ascii_lowercase().as_str() {
            "enabled" => is_enabled = item.boolean()?,
            "username" => name = item.text()?,
            "password" => password = item.text()?,
            other => return Err(format!("invalid config key {other}")),
        }
    }
    Ok(Some((name, password)).filter(|(name, _)| is_enabled && !name.is_empty()))
}

#[cfg(test)]
mod tests {
    use corediscover_base::configuration::item::Item;
    use corediscover_base::lines::Lines;
    use serde_json::{Value, json};

    use super::AgentDraft;

    fn draft(keys: &[(&str, Value)]) -> AgentDraft {
        let mut draft = AgentDraft::default();
        for (key, value) in keys {
            draft.set(key, Item { value, lines: &Lines::at(1) }).unwrap();
        }
        draft
    }

    #[test]
    fn address_and_ssl_settings_select_the_scheme() {
        for (keys, address) in [
            (vec![], "http://127.0.0.1:8500"),
            (vec![("address", json!("10.0.0.1:80"))], "http://10.0.0.1:80"),
            (
                vec![("address", json!("10.0.0.1:8501")), ("ssl.enabled", json!(true))],
                "https://10.0.0.1:8501",
            ),
            (vec![("address", json!("unix:///run/a.sock"))], "unix:///run/a.sock"),
        ] {
            assert_eq!(draft(&keys).connection().unwrap().address.to_string(), address);
        }
        let error = draft(&[("address", json!("a b"))]).connection().err().unwrap();
        assert!(error.to_string().contains("is not a valid agent address"), "{error}");
    }

    #[test]
    fn commands_reach_the_same_agent_with_the_same_token() {
        let keys = [("address", json!("10.0.0.1:80")), ("token", json!("secret")), ("auth", json!("a:b"))];
        let variables = draft(&keys).variables().into_iter();
        assert_eq!(
            variables.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>(),
            [
                "CONSUL_HTTP_ADDR=10.0.0.1:80",
                "CONSUL_HTTP_AUTH=a:b",
                "CONSUL_HTTP_TOKEN=secret",
                "CONSUL_HTTP_SSL=false",
                "CONSUL_HTTP_SSL_VERIFY=true"
            ]
        );
    }

    #[test]
    fn auth_is_a_string_or_a_block() {
        let login = |value| draft(&[("auth", value)]).login;
        let both = Some(("a".to_owned(), "b:c".to_owned()));
        assert_eq!(login(json!("a:b:c")), both);
        assert_eq!(login(json!({"enabled": true, "username": "a", "password": "b:c"})), both);
        assert_eq!(login(json!({"enabled": false, "username": "a"})), None);
        assert_eq!(login(json!("")), None);
    }
}
