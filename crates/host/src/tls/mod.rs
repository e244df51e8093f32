//! TLS configuration for all of this program's servers and clients, through rustls with ring. Only health
//! checks use OpenSSL (`check_client.rs`).
//!
//! Configurations are always built here, because the libraries' defaults look for the system's CA
//! certificates and fail in a container that has none.

mod automatic;
mod check_client;
mod client;
mod client_verifier;
pub mod cluster_ca;
mod identity;
mod inspect;
mod issue;
mod machine;
mod peers;
mod server;
mod unsupported;

use std::error::Error;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::{AlertDescription, InvalidMessage};

pub use self::automatic::AutoTls;
pub use self::check_client::{CheckClient, CheckHandshake};
pub use self::client::{Trust, client};
pub use self::identity::{Authorities, Identity};
pub use self::inspect::TlsFiles;
pub use self::issue::{Authority, CertificateRequest, Issued, new_authority, pem};
pub use self::peers::{connecting, listening, listening_with};
pub use self::server::{Requirements, SharedServerConfig, cipher_suite, server};

/// The first byte that a TLS client sends: the content type of a handshake record.
pub const HANDSHAKE_RECORD: u8 = 22;

/// The cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but certificates and ACME use it too, so one library serves all"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Whether an error comes from TLS, such as a certificate that is not trusted, and not from the network.
pub fn is_cause(error: &(dyn Error + 'static)) -> bool {
    // An error wrapped in an I/O error is not returned by its `source`.
    let wrapped = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    error.is::<rustls::Error>()
        || wrapped.is_some_and(|wrapped| is_cause(wrapped))
        || error.source().is_some_and(is_cause)
}

/// Whether a handshake failed because one side rejected the other's certificate, or a required certificate
/// was missing.
pub fn is_about_certificates(error: &std::io::Error) -> bool {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRequired, CertificateRevoked, CertificateUnknown,
        UnknownCA, UnsupportedCertificate,
    };
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    match cause {
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => true,
        Some(rustls::Error::AlertReceived(alert)) => matches!(
            alert,
            BadCertificate
                | CertificateExpired
                | CertificateRequired
                | CertificateRevoked
                | CertificateUnknown
                | UnknownCA
                | UnsupportedCertificate
        ),
        _ => false,
    }
}

/// Whether a handshake failed because the peer responded with something other than TLS.
pub fn is_about_plain_answer(error: &std::io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)))
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};
    use std::sync::Arc;

    use rustls::pki_types::ServerName;
    use tokio_rustls::TlsConnector;

    use super::{Authorities, Identity, Requirements, SharedServerConfig, Trust, client, server};
    use crate::files::{MODE_PRIVATE, write_atomic};
    use crate::hint::causes;

    fn fixture(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/etcd-tls").join(name)
    }

    fn identity(name: &str) -> Identity {
        Identity::read(&fixture(&format!("{name}.pem")), &fixture(&format!("{name}-key.pem"))).unwrap()
    }

    fn authorities(name: &str) -> Authorities {
        Authorities::read(&[fixture(name)]).unwrap()
    }

    /// Whether a client and a server accept each other.
    async fn meet(
        served: &SharedServerConfig,
        trust: Trust,
        shown: Option<Identity>,
        name: &'static str,
    ) -> bool {
        let (here, there) = tokio::io::duplex(64 * 1024);
        let connector = TlsConnector::from(Arc::new(client(trust, shown).unwrap()));
        let name = ServerName::try_from(name).unwrap();
        let (accepted, connected) = tokio::join!(served.accept(there), connector.connect(name, here));
        accepted.is_ok() && connected.is_ok()
    }

    #[tokio::test]
    async fn client_verifies_the_issuer_and_server_name() {
        let served =
            SharedServerConfig::new(server(identity("server"), Requirements::default(), "http/1.1").unwrap());
        let trusts = |name| Trust::Authorities(authorities(name));
        for (trust, name, fits) in [
            (trusts("ca.pem"), "localhost", true),
            (trusts("ca.pem"), "elsewhere", false),
            (trusts("other-ca.pem"), "localhost", false),
            (trusts("server.pem"), "localhost", true),
            (Trust::Machine, "localhost", false),
            (Trust::Nobody, "localhost", false),
            (Trust::Anybody, "elsewhere", true),
        ] {
            let message = format!("{trust:?} {name}");
            assert_eq!(meet(&served, trust, None, name).await, fits, "{message}");
        }
        // New connections use the replaced configuration.
        let made = Identity::throw_away(vec!["localhost".to_owned()]).unwrap();
        served.replace(server(made, Requirements::default(), "http/1.1").unwrap());
        assert!(!meet(&served, trusts("ca.pem"), None, "localhost").await);
    }

    #[tokio::test]
    async fn self_signed_ca_certificate_can_be_trusted_directly() {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut wanted = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        // Like the certificates from `openssl req -x509`.
        wanted.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let made = wanted.self_signed(&key).unwrap().der().clone();
        let own = Authorities(vec![made.clone()]);
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        let identity = Identity { chain: vec![made], key, origin: String::new() };
        let served = SharedServerConfig::new(server(identity, Requirements::default(), "http/1.1").unwrap());
        assert!(meet(&served, Trust::Authorities(own.clone()), None, "localhost").await);
        assert!(!meet(&served, Trust::Authorities(own), None, "elsewhere").await);
        assert!(!meet(&served, Trust::Authorities(authorities("ca.pem")), None, "localhost").await);
    }

    #[tokio::test]
    async fn server_can_require_client_certificates() {
        let wanted = Requirements { authorities: Some(authorities("ca.pem")), ..Requirements::default() };
        let served = SharedServerConfig::new(server(identity("server"), wanted, "http/1.1").unwrap());
        let stranger = Identity::throw_away(vec!["client".to_owned()]).unwrap();
        for (shown, fits) in [(Some(identity("client")), true), (None, false), (Some(stranger), false)] {
            assert_eq!(meet(&served, Trust::Anybody, shown, "localhost").await, fits);
        }
    }

    #[test]
    fn errors_for_unusable_files_name_the_problem() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| {
            let path = dir.path().join(name);
            write_atomic(&path, bytes, MODE_PRIVATE).unwrap();
            path
        };
        let (certificate, key) = (fixture("server.pem"), fixture("server-key.pem"));
        let encrypted = b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
        for (certificate, key, words) in [
            (&dir.path().join("none"), &key, "cannot read"),
            (&key, &certificate, "holds no certificate"),
            (&certificate, &certificate, "holds no private key"),
            (&write("a.der", b"\x30\x82\x01\xff\xfe"), &key, "is not a PEM file"),
            (&certificate, &write("b.pem", encrypted), "is protected by a passphrase"),
            (&certificate, &fixture("client-key.pem"), "cannot be used together"),
        ] {
            let read = Identity::read(certificate, key);
            let used = read.and_then(|identity| server(identity, Requirements::default(), "http/1.1"));
            let message = causes(&used.unwrap_err());
            assert!(message.contains(words), "{message}");
        }
        // Windows editors add a byte-order mark and use CRLF line endings.
        let text = std::fs::read_to_string(&certificate).unwrap().replace('\n', "\r\n");
        Identity::read(&write("c.pem", format!("\u{feff}{text}").as_bytes()), &key).unwrap();
    }
}
