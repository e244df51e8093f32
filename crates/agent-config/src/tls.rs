//! TLS configuration: `tls { defaults, https, internal_rpc }` and the legacy top-level keys such as
//! `cert_file`.

use std::path::PathBuf;

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::names::Datacenter;
use corediscover_host::hint::fault;
use corediscover_host::tls::cipher_suite;
use rustls::CipherSuite;

use crate::Connect;

/// The settings for one kind of connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Keys {
    ca_file: Option<PathBuf>,
    ca_path: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    min_version: Option<String>,
    cipher_suites: Option<Vec<String>>,
    verify_incoming: Option<bool>,
    verify_outgoing: Option<bool>,
    verify_server_hostname: Option<bool>,
}

impl Keys {
    /// Fills unset fields from `others`.
    fn or(self, others: Self) -> Self {
        Self {
            ca_file: self.ca_file.or(others.ca_file),
            ca_path: self.ca_path.or(others.ca_path),
            cert_file: self.cert_file.or(others.cert_file),
            key_file: self.key_file.or(others.key_file),
            min_version: self.min_version.or(others.min_version),
            cipher_suites: self.cipher_suites.or(others.cipher_suites),
            verify_incoming: self.verify_incoming.or(others.verify_incoming),
            verify_outgoing: self.verify_outgoing.or(others.verify_outgoing),
            verify_server_hostname: self.verify_server_hostname.or(others.verify_server_hostname),
        }
    }

    /// Returns the paths of the certificate and its private key.
    fn certificate(&self) -> anyhow::Result<Option<(PathBuf, PathBuf)>> {
        match (given(self.cert_file.as_ref()), given(self.key_file.as_ref())) {
            (Some(certificate), Some(key)) => Ok(Some((certificate, key))),
            (None, None) => Ok(None),
            _ => Err(fault(
                "cert_file and key_file must be set together",
                "set both, or omit both to generate a certificate at startup",
            )),
        }
    }

    /// Returns the files and directories that contain CA certificates.
    fn authorities(&self) -> Vec<PathBuf> {
        given(self.ca_file.as_ref()).into_iter().chain(given(self.ca_path.as_ref())).collect()
    }

    /// Returns the CAs for verifying client certificates. Fails if there are none.
    fn authorities_of_clients(&self) -> anyhow::Result<Vec<PathBuf>> {
        let authorities = self.authorities();
        if authorities.is_empty() {
            return Err(fault(
                "VerifyIncoming set, and no CA certificate provided!",
                "set ca_file to the CA that signs client certificates",
            ));
        }
        Ok(authorities)
    }
}

/// Treats an empty path as unset, which lets a later file clear an earlier setting.
fn given(path: Option<&PathBuf>) -> Option<PathBuf> {
    path.filter(|path| !path.as_os_str().is_empty()).cloned()
}

/// The TLS keys from one configuration source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFragment {
    defaults: Keys,
    https: Keys,
    internal_rpc: Keys,
    /// The legacy keys `verify_incoming_https` and `verify_incoming_rpc` can enable verification when
    /// `verify_incoming` is off, but cannot disable it.
    verify_incoming_https: Option<bool>,
    verify_incoming_rpc: Option<bool>,
    /// `enable_agent_tls_for_checks`.
    for_checks: Option<bool>,
}

/// The other settings that TLS validation depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct TlsContext<'a> {
    /// Whether the agent has a port for HTTPS.
    serves_https: bool,
    is_server: bool,
    /// Whether the agent obtains its certificate with `auto_encrypt`.
    is_automatic: bool,
    datacenter: &'a str,
    domain: &'a str,
}

impl<'a> TlsContext<'a> {
    pub(super) fn of(
        serves_https: bool,
        is_server: bool,
        connect: &Connect,
        datacenter: &'a Datacenter,
        domain: &'a str,
    ) -> Self {
        Self {
            serves_https,
            is_server,
            is_automatic: connect.requests_certificate,
            datacenter: datacenter.as_str(),
            domain,
        }
    }
}

/// TLS settings for the HTTPS API and for connections between agents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tls {
    /// Paths of the certificate and its private key; `None` generates a certificate at startup.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// CA files and directories for verifying client certificates; `None` if clients need no certificate.
    pub client_authorities: Option<Vec<PathBuf>>,
    /// Whether TLS 1.3 is the minimum version.
    pub newest_only: bool,
    /// Cipher suites offered in addition to those of TLS 1.3; `None` offers all supported suites.
    pub cipher_suites: Option<Vec<CipherSuite>>,
    /// TLS between agents, if certificates are configured for it.
    pub rpc: Option<RpcTls>,
    /// The agent's TLS files, if checks may use them (`enable_agent_tls_for_checks`).
    pub checks: Option<CheckTls>,
}

/// The TLS files for connections between agents, as used by checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckTls {
    /// Paths of the certificate and its private key, for servers that require a client certificate.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// CA files and directories for verifying server certificates. If empty, the system's root certificates
    /// are used.
    pub authorities: Vec<PathBuf>,
}

/// TLS settings for connections between agents, which always use TLS 1.3.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RpcTls {
    /// Paths of the certificate and its private key.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// CA files and directories for verifying the certificates of other agents.
    pub authorities: Vec<PathBuf>,
    /// Incoming connections must present a certificate.
    pub verify_incoming: bool,
    /// Servers must present a certificate.
    pub verify_outgoing: bool,
    /// The name that a server's certificate must contain.
    pub server_name: Option<String>,
}

impl TlsFragment {
    /// Reads a supported key; returns `false` if it is not a TLS key. An empty value clears the setting of an
    /// earlier file.
    pub(super) fn read(&mut self, name: &str, item: Item<'_>) -> Converted<bool> {
        let switch = || Ok::<_, String>(item.asks_for_something() && item.boolean()?);
        // A file may contain both the legacy and the current form of a key. Verification is on if either
        // enables it.
        let more = |before: Option<bool>| Ok::<_, String>(Some(switch()? || before == Some(true)));
        match name {
            "verify_incoming_https" => {
                self.verify_incoming_https = Some(switch()?);
                return Ok(true);
            }
            "verify_incoming_rpc" => {
                self.verify_incoming_rpc = Some(switch()?);
                return Ok(true);
            }
            "enable_agent_tls_for_checks" => {
                self.for_checks = Some(switch()?);
                return Ok(true);
            }
            _ => {}
        }
        let (keys, key) = if let Some(key) = name.strip_prefix("tls.https.") {
            (&mut self.https, key)
        } else if let Some(key) = name.strip_prefix("tls.internal_rpc.") {
            (&mut self.internal_rpc, key)
        } else {
            (&mut self.defaults, name.strip_prefix("tls.defaults.").unwrap_or(name))
        };
        let text = || item.text().map(|text| text.trim().to_owned());
        let path = || text().map(PathBuf::from);
        match key {
            "ca_file" => keys.ca_file = Some(path()?),
            "ca_path" => keys.ca_path = Some(path()?),
            "cert_file" => keys.cert_file = Some(path()?),
            "key_file" => keys.key_file = Some(path()?),
            "tls_min_version" => keys.min_version = Some(text()?),
            "tls_cipher_suites" => {
                // Either a comma-separated string or a list.
                let texts = item.texts()?.join(",");
                let names = texts.split(',').map(|name| name.trim().to_owned());
                keys.cipher_suites = Some(names.filter(|name| !name.is_empty()).collect());
            }
            "verify_incoming" => keys.verify_incoming = more(keys.verify_incoming)?,
            "verify_outgoing" => keys.verify_outgoing = more(keys.verify_outgoing)?,
            "verify_server_hostname" => keys.verify_server_hostname = more(keys.verify_server_hostname)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Merges `later` into `self`; values in `later` take precedence.
    #[must_use]
    pub(super) fn merge(self, later: Self) -> Self {
        Self {
            defaults: later.defaults.or(self.defaults),
            https: later.https.or(self.https),
            internal_rpc: later.internal_rpc.or(self.internal_rpc),
            verify_incoming_https: later.verify_incoming_https.or(self.verify_incoming_https),
            verify_incoming_rpc: later.verify_incoming_rpc.or(self.verify_incoming_rpc),
            for_checks: later.for_checks.or(self.for_checks),
        }
    }

    /// Validates the TLS settings.
    pub(super) fn check(self, around: TlsContext<'_>, warnings: &mut Vec<String>) -> anyhow::Result<Tls> {
        let mut rpc = self.internal_rpc.or(self.defaults.clone());
        rpc.verify_incoming = rpc.verify_incoming.max(self.verify_incoming_rpc);
        let checks = if self.for_checks == Some(true) {
            Some(CheckTls { certificate: rpc.certificate()?, authorities: rpc.authorities() })
        } else {
            None
        };
        let rpc = check_rpc(&rpc, around)?;
        let mut https = self.https.or(self.defaults);
        https.verify_incoming = https.verify_incoming.max(self.verify_incoming_https);
        if !around.serves_https {
            let verifies = rpc.as_ref().is_some_and(|rpc| rpc.verify_incoming || rpc.verify_outgoing);
            if !verifies
                && checks.is_none()
                && (given(https.cert_file.as_ref()).is_some() || given(https.key_file.as_ref()).is_some())
            {
                warnings.push(
                    "cert_file and key_file are not used yet: set ports.https to enable the HTTPS API, or \
                    verify_outgoing to verify certificates between agents"
                        .to_owned(),
                );
            }
            return Ok(Tls { rpc, checks, ..Tls::default() });
        }
        let named = https.cipher_suites.as_deref().filter(|names| !names.is_empty());
        Ok(Tls {
            certificate: https.certificate()?,
            client_authorities: if https.verify_incoming == Some(true) {
                Some(https.authorities_of_clients()?)
            } else {
                None
            },
            newest_only: newest_only(https.min_version.as_deref())?,
            cipher_suites: named.map(|names| cipher_suites(names, warnings)),
            rpc,
            checks,
        })
    }
}

/// Validates the settings for connections between agents; returns `None` if they use no certificates.
fn check_rpc(keys: &Keys, around: TlsContext<'_>) -> anyhow::Result<Option<RpcTls>> {
    // A client with `auto_encrypt` is never promoted, so it accepts no connections.
    let verify_incoming = keys.verify_incoming == Some(true) && !around.is_automatic;
    let names_count = keys.verify_server_hostname == Some(true);
    // As in Consul, verifying the host name implies verifying the certificate.
    let verify_outgoing = names_count
        || keys.verify_outgoing == Some(true)
        // The request for a certificate contains a token.
        || (around.is_automatic && !keys.authorities().is_empty());
    if !verify_incoming && !verify_outgoing && !around.is_automatic {
        // An incomplete certificate/key pair may be meant for HTTPS, whose validation reports the error.
        let certificate = keys.certificate().ok().flatten();
        let authorities = keys.authorities();
        return Ok(certificate.map(|own| RpcTls {
            certificate: Some(own),
            authorities,
            ..RpcTls::default()
        }));
    }
    let certificate = keys.certificate()?;
    let authorities = if verify_incoming { keys.authorities_of_clients()? } else { keys.authorities() };
    if verify_outgoing && authorities.is_empty() {
        return Err(fault(
            "VerifyOutgoing set, and no CA certificate provided!",
            "set ca_file to the CA that signs server certificates",
        ));
    }
    if verify_incoming && certificate.is_none() {
        return Err(fault(
            "VerifyIncoming set, and no Cert/Key pair provided!",
            "set cert_file and key_file; `corediscover tls cert create` creates a certificate",
        ));
    }
    if verify_outgoing && certificate.is_none() && around.is_server {
        return Err(fault(
            "verify_outgoing requires servers to present a certificate, but this server has none",
            "set cert_file and key_file; `corediscover tls cert create --server` creates a certificate",
        ));
    }
    let server_name = names_count.then(|| format!("server.{}.{}", around.datacenter, around.domain));
    Ok(Some(RpcTls { certificate, authorities, verify_incoming, verify_outgoing, server_name }))
}

/// Looks up cipher suites by name, dropping weak or unknown ones with a warning.
fn cipher_suites(names: &[String], warnings: &mut Vec<String>) -> Vec<CipherSuite> {
    let unknown: Vec<&str> =
        names.iter().map(String::as_str).filter(|name| cipher_suite(name).is_none()).collect();
    if !unknown.is_empty() {
        warnings.push(format!(
            "tls_cipher_suites: ignoring weak or unknown cipher suites: {}",
            unknown.join(", ")
        ));
    }
    names.iter().filter_map(|name| cipher_suite(name)).collect()
}

/// Whether only TLS 1.3 is allowed. Versions before 1.2 are never offered.
fn newest_only(min_version: Option<&str>) -> anyhow::Result<bool> {
    match min_version {
        None | Some("" | "TLS_AUTO" | "TLSv1_0" | "TLSv1_1" | "TLSv1_2" | "tls10" | "tls11" | "tls12") => {
            Ok(false)
        }
        Some("TLSv1_3" | "tls13") => Ok(true),
        Some(other) => Err(fault(
            format!("tls_min_version: unknown TLS version {other:?}"),
            "use \"TLSv1_2\" or \"TLSv1_3\"",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::{CheckTls, RpcTls, Tls};
    use crate::{Dialect, Fragment, Settings, parse_file};

    fn tls(dialect: Dialect, text: &str) -> Result<Settings, String> {
        let flags = Fragment { dev: Some(true), port_https: Some(8501), ..Fragment::default() };
        let read = || Settings::check(parse_file("a", dialect, text)?.merge(flags), "m1");
        read().map_err(|error| corediscover_host::hint::answer(&error))
    }

    #[test]
    fn legacy_and_current_tls_keys_are_equivalent() {
        let files = |certificate: &str, authority: Option<&str>| Tls {
            certificate: Some((certificate.into(), "k".into())),
            client_authorities: authority.map(|path| vec![path.into()]),
            ..Tls::default()
        };
        for (dialect, text, wanted) in [
            (Dialect::Json, r#"{"cert_file": "c", "key_file": "k", "ca_file": "a"}"#, files("c", None)),
            (
                Dialect::Json,
                r#"{"cert_file": "c", "key_file": "k", "ca_file": "a", "verify_incoming_https": true,
                    "verify_incoming": false, "verify_outgoing": "", "verify_server_hostname": null}"#,
                files("c", Some("a")),
            ),
            (
                Dialect::Json,
                r#"{"tls": [{"defaults": [{"cert_file": "c", "key_file": "k"}], "https": {"cert_file": "h"}}]}"#,
                files("h", None),
            ),
            (
                Dialect::Hcl,
                r#"tls {
                     defaults { cert_file = "c" key_file = "k" ca_file = "a" }
                     https { verify_incoming = true }
                     internal_rpc { verify_server_hostname = false }
                   }"#,
                files("c", Some("a")),
            ),
            (Dialect::Json, "{}", Tls::default()),
            (Dialect::Json, r#"{"tls_min_version": "tls13"}"#, Tls { newest_only: true, ..Tls::default() }),
        ] {
            let found = tls(dialect, text).unwrap().tls;
            assert_eq!(Tls { rpc: None, ..found }, wanted, "{text}");
        }
    }

    #[test]
    fn rpc_verification_keys_behave_as_in_consul() {
        let wanted = RpcTls {
            certificate: Some(("c".into(), "k".into())),
            authorities: vec!["a".into()],
            ..RpcTls::default()
        };
        let both = RpcTls { verify_incoming: true, verify_outgoing: true, ..wanted.clone() };
        let named = Some("server.ams.corp.example".to_owned());
        let files = r#""ca_file": "a", "cert_file": "c", "key_file": "k""#;
        for (text, wanted) in [
            (format!("{{{files}}}"), wanted.clone()),
            (format!(r#"{{{files}, "verify_incoming": true, "verify_outgoing": true}}"#), both.clone()),
            (
                format!(r#"{{{files}, "verify_incoming_rpc": true, "verify_incoming": false}}"#),
                RpcTls { verify_incoming: true, ..wanted.clone() },
            ),
            (
                format!(
                    r#"{{"tls": {{"defaults": {{{files}, "verify_incoming": true, "verify_outgoing": true}}}}}}"#
                ),
                both.clone(),
            ),
            (
                format!(
                    r#"{{"datacenter": "ams", "domain": "corp.example.",
                         "tls": {{"defaults": {{{files}}}, "internal_rpc": {{"verify_server_hostname": true}}}}}}"#
                ),
                RpcTls { verify_outgoing: true, server_name: named, ..wanted },
            ),
        ] {
            assert_eq!(tls(Dialect::Json, &text).unwrap().tls.rpc, Some(wanted), "{text}");
        }
        assert_eq!(tls(Dialect::Json, r#"{"ca_file": "a"}"#).unwrap().tls.rpc, None);
    }

    #[test]
    fn checks_use_agent_tls_files_only_when_enabled() {
        let files = r#""cert_file": "c", "key_file": "k", "tls": {"internal_rpc": {"ca_file": "a"}}"#;
        let checks = |key: &str| tls(Dialect::Json, &format!("{{{files}{key}}}")).unwrap().tls.checks;
        assert_eq!(checks(""), None);
        let wanted = CheckTls { certificate: Some(("c".into(), "k".into())), authorities: vec!["a".into()] };
        assert_eq!(checks(r#", "enable_agent_tls_for_checks": true"#), Some(wanted));
    }

    #[test]
    fn invalid_tls_settings_are_rejected_with_a_reason() {
        for (text, words) in [
            (r#"{"verify_incoming": true}"#, "VerifyIncoming set, and no CA certificate provided!"),
            (r#"{"verify_incoming_rpc": "true"}"#, "VerifyIncoming set, and no CA certificate provided!"),
            (
                r#"{"verify_incoming": true, "ca_file": "a"}"#,
                "VerifyIncoming set, and no Cert/Key pair provided!",
            ),
            (r#"{"verify_outgoing": true}"#, "VerifyOutgoing set, and no CA certificate provided!"),
            (r#"{"verify_outgoing": true, "ca_file": "a"}"#, "tls cert create --server"),
            (r#"{"connect": {"ca_config": {"LeafCertTTL": "1s"}}}"#, "between 10s and 8760h"),
            (r#"{"default_intention_policy": "denied"}"#, r#"must be "allow" or "deny""#),
            (r#"{"verify_incoming_https": true}"#, "VerifyIncoming set, and no CA certificate provided!"),
            (r#"{"cert_file": "c"}"#, "cert_file and key_file must be set together"),
            (r#"{"tls": {"https": {"cert": "c"}}}"#, "invalid config key tls.https.cert"),
            (r#"{"tls": {"http": {}}}"#, "invalid config key tls.http"),
            (r#"{"tls_min_version": "SSLv3"}"#, "unknown TLS version \"SSLv3\""),
            (r#"{"addresses": {"https": "unix:///run/a.sock"}}"#, "HTTPS is not served on unix sockets"),
        ] {
            let message = tls(Dialect::Json, text).unwrap_err();
            assert!(message.contains(words), "{text}: {message}");
        }
    }

    #[test]
    fn weak_cipher_suites_are_dropped_with_a_warning() {
        let text = r#"{"tls_cipher_suites":
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_AES_128_CBC_SHA"}"#;
        let settings = tls(Dialect::Json, text).unwrap();
        assert_eq!(settings.tls.cipher_suites.as_ref().map(Vec::len), Some(2));
        let warned =
            |settings: &Settings| settings.warnings.iter().any(|text| text.contains("weak or unknown"));
        assert!(warned(&settings), "{:?}", settings.warnings);
        let weak = tls(Dialect::Json, r#"{"tls_cipher_suites": "TLS_RSA_WITH_AES_128_CBC_SHA"}"#).unwrap();
        assert_eq!(weak.tls.cipher_suites, Some(Vec::new()), "only the TLS 1.3 suites remain");
        assert!(warned(&weak), "{:?}", weak.warnings);
    }

    #[test]
    fn certificate_without_https_port_only_warns() {
        let text = r#"{"cert_file": "c", "key_file": "k", "ports": {"https": -1}}"#;
        let flags = Fragment { dev: Some(true), ..Fragment::default() };
        let fragment = parse_file("a", Dialect::Json, text).unwrap().merge(flags);
        let settings = Settings::check(fragment, "m1").unwrap();
        assert_eq!((settings.ports.https, settings.tls.certificate), (None, None));
        assert!(
            settings.warnings[0].contains("set ports.https to enable the HTTPS API"),
            "{:?}",
            settings.warnings
        );
    }
}
