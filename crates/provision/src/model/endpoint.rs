//! Validation of etcd endpoints and TLS files. The generators and `bootstrap` share these checks, so
//! `bootstrap` never rejects the arguments in a generated unit.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use super::spec::SpecError;

/// Default port of an endpoint.
const ETCD_PORT: u16 = 2379;
/// Maximum length of a host name in bytes, as in DNS.
const HOST_BYTES_MAX: usize = 253;

/// An etcd URL: scheme, host and port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint(String);

impl Endpoint {
    /// Whether the endpoint uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.0.starts_with("https://")
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Endpoint {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        let fault = || SpecError::Endpoint(text.to_owned());
        let (scheme, rest) = text.split_once("://").ok_or_else(fault)?;
        let rest = rest.trim_end_matches('/');
        let (host, port) = match rest.strip_prefix('[') {
            Some(inner) => {
                let (address, behind) = inner.split_once(']').ok_or_else(fault)?;
                let _: Ipv6Addr = address.parse().map_err(|_| fault())?;
                let host = &rest[..address.len() + 2];
                match behind.strip_prefix(':') {
                    Some(port) => (host, Some(port)),
                    None if behind.is_empty() => (host, None),
                    None => return Err(fault()),
                }
            }
            None => rest.split_once(':').map_or((rest, None), |(host, port)| (host, Some(port))),
        };
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let is_name = (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(plain);
        if !matches!(scheme, "http" | "https") || !(host.starts_with('[') || is_name) {
            return Err(fault());
        }
        let port = match port {
            None => ETCD_PORT,
            Some(port) if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) => {
                return Err(fault());
            }
            Some(port) => match port.parse() {
                Ok(port) if port > 0 => port,
                _ => return Err(SpecError::EndpointPort(text.to_owned(), port.to_owned())),
            },
        };
        Ok(Self(format!("{scheme}://{host}:{port}")))
    }
}

/// An inconsistency between the etcd endpoints and the TLS files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// The schemes must match, because all endpoints share one client.
    #[error("--etcd mixes http and https")]
    Mixed,
    /// Without the CA, the server's identity cannot be verified.
    #[error("--etcd with https needs the CA certificate that signed etcd's certificate")]
    NoAuthority,
    /// Without TLS, there is no certificate to verify.
    #[error("--etcd-ca only works with https")]
    AuthorityWithoutTls,
    /// Without TLS, the certificate cannot be sent.
    #[error("--etcd-cert and --etcd-key only work with https")]
    IdentityWithoutTls,
    /// A certificate is useless without its key.
    #[error("--etcd-cert and --etcd-key must be used together")]
    HalfAnIdentity,
}

impl TlsError {
    /// A hint on how to fix the error.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Mixed => "use the same scheme in all URLs",
            Self::NoAuthority => "pass the CA's PEM file to --etcd-ca",
            Self::AuthorityWithoutTls | Self::IdentityWithoutTls => {
                "use https:// in the URLs of --etcd, or omit the file"
            }
            Self::HalfAnIdentity => "pass both PEM files, or neither",
        }
    }
}

/// The TLS files specified by the user, not yet validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles<P> {
    /// The CA certificate that signed etcd's certificate.
    pub ca: Option<P>,
    /// The client certificate.
    pub cert: Option<P>,
    /// The private key of the client certificate.
    pub key: Option<P>,
}

impl<P> Default for TlsFiles<P> {
    fn default() -> Self {
        Self { ca: None, cert: None, key: None }
    }
}

/// The files for connecting to etcd with TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls<P> {
    /// The CA certificate that signed etcd's certificate.
    pub ca: P,
    /// Client certificate and key, if etcd requires them.
    pub identity: Option<(P, P)>,
}

impl<P> TlsFiles<P> {
    /// Fills in missing files from `below`.
    #[must_use]
    pub fn or(self, below: Self) -> Self {
        Self { ca: self.ca.or(below.ca), cert: self.cert.or(below.cert), key: self.key.or(below.key) }
    }

    /// Validates the files against `endpoints`. Returns `None` if the endpoints do not use TLS.
    ///
    /// # Errors
    /// When files and endpoints do not match.
    pub fn for_endpoints(self, endpoints: &[Endpoint]) -> Result<Option<Tls<P>>, TlsError> {
        let encrypted = endpoints.iter().filter(|endpoint| endpoint.is_encrypted()).count();
        if encrypted != 0 && encrypted != endpoints.len() {
            return Err(TlsError::Mixed);
        }
        let identity = match (self.cert, self.key) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err(TlsError::HalfAnIdentity),
        };
        match self.ca {
            Some(ca) if encrypted > 0 => Ok(Some(Tls { ca, identity })),
            Some(_) => Err(TlsError::AuthorityWithoutTls),
            None if encrypted > 0 => Err(TlsError::NoAuthority),
            None if identity.is_some() => Err(TlsError::IdentityWithoutTls),
            None => Ok(None),
        }
    }
}

/// An absolute path on the machines. It needs no quotes in units, shells or YAML.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineFile(String);

impl fmt::Display for MachineFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for MachineFile {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        if is_plain_path(text) {
            Ok(Self(text.to_owned()))
        } else {
            Err(SpecError::MachineFile(text.to_owned()))
        }
    }
}

/// Whether a path is absolute and needs no quotes in units, shells or YAML.
pub(super) fn is_plain_path(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
    let climbs = text.split('/').skip(1).any(|part| matches!(part, "" | "." | ".."));
    text.starts_with('/') && !climbs && text.bytes().all(plain)
}

#[cfg(test)]
mod tests {
    use super::{Endpoint, MachineFile, Tls, TlsError, TlsFiles};
    use crate::model::SpecError;

    #[test]
    fn an_endpoint_has_only_scheme_host_and_port() {
        for (text, endpoint) in [
            ("http://10.0.0.1:2379/", "http://10.0.0.1:2379"),
            ("https://etcd.example", "https://etcd.example:2379"),
            ("http://[::1]", "http://[::1]:2379"),
            ("https://[fd00::1]:4001", "https://[fd00::1]:4001"),
            ("http://a:65535", "http://a:65535"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), endpoint);
        }
        for wrong in [
            "",
            "10.0.0.1:2379",
            "ftp://a",
            "http://",
            "http://user@a:2379",
            "http://u:p@a",
            "http://a:2379/v2/keys",
            "http://a:2379?x",
            "http://fd00::1:2379",
            "http://[x]:2379",
            "http://[::1]x",
            "http://a:",
            "http://a:+1",
            "http://a b",
            "http://a'",
        ] {
            assert!(matches!(wrong.parse::<Endpoint>(), Err(SpecError::Endpoint(_))), "{wrong}");
        }
        for wrong in ["http://a:0", "http://a:65536", "http://[::1]:99999999999"] {
            assert!(matches!(wrong.parse::<Endpoint>(), Err(SpecError::EndpointPort(..))), "{wrong}");
        }
    }

    #[test]
    fn ca_file_is_required_only_for_https_endpoints() {
        let check = |urls: &[&str], files: [Option<u8>; 3]| {
            let endpoints: Vec<Endpoint> = urls.iter().map(|url| url.parse().unwrap()).collect();
            let [ca, cert, key] = files;
            TlsFiles { ca, cert, key }.for_endpoints(&endpoints)
        };
        let (open, closed) = (&["http://a", "http://b"][..], &["https://a", "https://b"][..]);
        assert_eq!(check(open, [None; 3]), Ok(None));
        assert_eq!(check(closed, [Some(1), None, None]), Ok(Some(Tls { ca: 1, identity: None })));
        let identity = Some((2, 3));
        assert_eq!(check(closed, [Some(1), Some(2), Some(3)]), Ok(Some(Tls { ca: 1, identity })));
        assert_eq!(check(closed, [None; 3]), Err(TlsError::NoAuthority));
        assert_eq!(check(closed, [Some(1), Some(2), None]), Err(TlsError::HalfAnIdentity));
        assert_eq!(check(&["http://a", "https://b"], [Some(1), None, None]), Err(TlsError::Mixed));
        assert_eq!(check(open, [Some(1), None, None]), Err(TlsError::AuthorityWithoutTls));
        assert_eq!(check(open, [None, Some(2), Some(3)]), Err(TlsError::IdentityWithoutTls));
    }

    #[test]
    fn machine_file_must_be_absolute_without_special_characters() {
        assert!("/etc/etcd/ca.pem".parse::<MachineFile>().is_ok());
        for wrong in ["", "ca.pem", "/etc/../ca.pem", "/etc/a b", "/etc/$x", "/etc/%h", "/etc/"] {
            assert!(wrong.parse::<MachineFile>().is_err(), "{wrong}");
        }
    }
}
