//! The TLS client of health checks. It uses OpenSSL, because a check must reach the services that Consul
//! reaches, and rustls supports neither X.509 version 1, P-521, RSA 1024 nor CBC cipher suites.

use std::ffi::c_int;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, anyhow};
use openssl::error::ErrorStack;
use openssl::pkey::PKey;
use openssl::ssl::{
    self, Ssl, SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions, SslVerifyMode, SslVersion,
};
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags};
use openssl::x509::{X509, X509StoreContextRef, X509VerifyResult};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

use super::client::Verifier;
use super::{Authorities, Identity, machine};
use crate::hint::causes;
use crate::runtime;

/// The cipher suites for TLS 1.2, strongest first. Security level 1 allows RSA 1024 and rejects certificates
/// that are signed with SHA-1, as Go does.
const CIPHERS: &str = "ECDHE+AESGCM:ECDHE+CHACHA20:ECDHE+AES:kRSA+AESGCM:kRSA+AES:!aNULL:!AESCCM:@SECLEVEL=1";
/// `SSL_OP_LEGACY_SERVER_CONNECT`, which allows servers without the extension for secure renegotiation. That is
/// safe because renegotiation is turned off.
const LEGACY_SERVER_CONNECT: SslOptions = SslOptions::from_bits_retain(0x4);
/// The ALPN list that offers only HTTP/2.
const HTTP2: &[u8] = b"\x02h2";

/// The verification results that Go reports as an unknown authority.
const UNKNOWN_AUTHORITY: [c_int; 5] = [
    openssl_sys::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT,
    openssl_sys::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT,
    openssl_sys::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN,
    openssl_sys::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY,
    openssl_sys::X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE,
];

/// The settings of one connection.
#[derive(Debug, Clone, Copy)]
pub struct CheckHandshake<'a> {
    /// The host name or IP address that the server's certificate must be valid for.
    pub server_name: &'a str,
    pub skip_verify: bool,
    /// Whether to offer HTTP/2 through ALPN.
    pub http2: bool,
}

/// Makes the TLS connections of health checks.
pub struct CheckClient {
    verifying: Arc<LazyContext>,
    trusting_anybody: Arc<LazyContext>,
}

/// An OpenSSL context that is built on first use. OpenSSL and its copy of the CAs take time and memory, which
/// an agent without TLS checks should not spend.
struct LazyContext {
    /// `None` accepts any certificate.
    authorities: Option<Authorities>,
    identity: Option<Identity>,
    built: OnceLock<Result<SslContext, String>>,
}

impl CheckClient {
    /// Trusts `authorities`, or else the machine's CAs, and presents `identity` to servers that request it.
    ///
    /// # Errors
    /// If the certificate and key in `identity` do not match.
    pub fn new(authorities: Option<Authorities>, identity: Option<Identity>) -> anyhow::Result<Self> {
        if let Some(authorities) = &authorities {
            // A damaged file is reported now, and not by the first check.
            authorities.roots()?;
        }
        let lazy = |authorities: Option<Authorities>| {
            Arc::new(LazyContext { authorities, identity: identity.clone(), built: OnceLock::new() })
        };
        let trusting_anybody = lazy(None);
        if identity.is_some() {
            trusting_anybody.get().map_err(|reason| anyhow!(reason))?;
        }
        Ok(Self { verifying: lazy(Some(authorities.unwrap_or_else(machine::authorities))), trusting_anybody })
    }

    /// Performs the handshake.
    ///
    /// # Errors
    /// The output for the check, in Go's words where Go has the same error.
    pub async fn connect(
        &self,
        stream: TcpStream,
        handshake: CheckHandshake<'_>,
    ) -> Result<SslStream<TcpStream>, String> {
        let name = handshake.server_name;
        // OpenSSL would skip the comparison for an empty name, and accept subdomains after a leading dot.
        let Ok(server) = ServerName::try_from(name.to_owned()) else {
            return Err(format!("tls: {name:?} is not a valid server name"));
        };
        let lazy = if handshake.skip_verify { &self.trusting_anybody } else { &self.verifying };
        let context = if lazy.built.get().is_some() {
            lazy.get()?
        } else {
            let lazy = Arc::clone(lazy);
            runtime::spawn_blocking(move || lazy.get()).await.map_err(|error| error.to_string())??
        };
        let prepared = session(&context, handshake).and_then(|mut session| {
            if !handshake.skip_verify {
                let lazy = Arc::clone(lazy);
                session.set_verify_callback(SslVerifyMode::PEER, move |is_valid, store| {
                    is_valid || lazy.authorities.as_ref().is_some_and(|own| reconsider(store, own, &server))
                });
            }
            SslStream::new(session, stream)
        });
        let mut stream = prepared.map_err(|error| format!("tls: {error}"))?;
        let Err(error) = Pin::new(&mut stream).connect().await else { return Ok(stream) };
        let verified = stream.ssl().verify_result();
        if handshake.skip_verify || verified == X509VerifyResult::OK {
            return Err(handshake_failure(&error));
        }
        Err(format!("tls: failed to verify certificate: x509: {}", rejection(verified, name)))
    }
}

impl LazyContext {
    fn get(&self) -> Result<SslContext, String> {
        self.built.get_or_init(|| self.build().map_err(|error| causes(&error))).clone()
    }

    fn build(&self) -> anyhow::Result<SslContext> {
        crate::openssl::init()?;
        let mut builder = builder().context("cannot prepare TLS")?;
        if let Some(authorities) = &self.authorities {
            trust(&mut builder, authorities).context("cannot use the CA certificates")?;
        }
        if let Some(identity) = &self.identity {
            present(&mut builder, identity)
                .with_context(|| format!("{} cannot be used together", identity.origin))?;
        }
        Ok(builder.build())
    }
}

/// `SslConnector` is not used, because it would add the CAs from the paths that OpenSSL was built with.
fn builder() -> Result<SslContextBuilder, ErrorStack> {
    let mut builder = SslContextBuilder::new(SslMethod::tls_client())?;
    builder.set_min_proto_version(Some(SslVersion::TLS1_2))?;
    builder.set_cipher_list(CIPHERS)?;
    builder.set_options(SslOptions::NO_COMPRESSION | SslOptions::NO_RENEGOTIATION | LEGACY_SERVER_CONNECT);
    // An asynchronous write may be repeated with another buffer.
    builder
        .set_mode(SslMode::AUTO_RETRY | SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::ENABLE_PARTIAL_WRITE);
    Ok(builder)
}

fn trust(builder: &mut SslContextBuilder, authorities: &Authorities) -> Result<(), ErrorStack> {
    builder.set_verify(SslVerifyMode::PEER);
    // As in Go, a trusted certificate need not be a root.
    builder.verify_param_mut().set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    for certificate in &authorities.0 {
        match X509::from_der(certificate) {
            Ok(certificate) => builder.cert_store_mut().add_cert(certificate)?,
            Err(error) => tracing::warn!("checks cannot use one of the CA certificates: {error}"),
        }
    }
    Ok(())
}

fn present(builder: &mut SslContextBuilder, identity: &Identity) -> Result<(), ErrorStack> {
    for (position, certificate) in identity.chain.iter().enumerate() {
        let certificate = X509::from_der(certificate)?;
        if position == 0 {
            builder.set_certificate(&certificate)?;
        } else {
            builder.add_extra_chain_cert(certificate)?;
        }
    }
    let key = PKey::private_key_from_der(identity.key.secret_der())?;
    builder.set_private_key(&key)?;
    builder.check_private_key()
}

fn session(context: &SslContext, handshake: CheckHandshake<'_>) -> Result<Ssl, ErrorStack> {
    let mut session = Ssl::new(context)?;
    if handshake.http2 {
        session.set_alpn_protos(HTTP2)?;
    }
    // As in Go, the common name is not a host name.
    let flags = X509CheckFlags::NO_PARTIAL_WILDCARDS | X509CheckFlags::NEVER_CHECK_SUBJECT;
    session.param_mut().set_hostflags(flags);
    if let Ok(address) = handshake.server_name.parse::<IpAddr>() {
        session.param_mut().set_ip(address)?;
    } else {
        let name = handshake.server_name.trim_end_matches('.');
        session.set_hostname(name)?;
        session.param_mut().set_host(name)?;
    }
    Ok(session)
}

/// Lets rustls decide where OpenSSL rejects a certificate that Go accepts:
///
/// - a wildcard for a name with an underscore
/// - a certificate without an authority key identifier, whose issuer has the same subject as the certificate
///   itself or as another CA
/// - a key usage or Netscape certificate type that does not fit a server
fn reconsider(store: &mut X509StoreContextRef, authorities: &Authorities, server: &ServerName<'_>) -> bool {
    let chain: Result<Vec<_>, _> =
        store.chain().into_iter().flatten().map(|link| link.to_der().map(CertificateDer::from)).collect();
    let Ok([leaf, issuers @ ..]) = chain.as_deref() else { return false };
    let is_valid = match store.error().as_raw() {
        openssl_sys::X509_V_ERR_HOSTNAME_MISMATCH => {
            ParsedCertificate::try_from(leaf).and_then(|leaf| verify_server_name(&leaf, server)).is_ok()
        }
        openssl_sys::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
        | openssl_sys::X509_V_ERR_CERT_SIGNATURE_FAILURE
        | openssl_sys::X509_V_ERR_INVALID_PURPOSE => {
            Verifier::new(authorities.clone(), true).is_ok_and(|verifier| {
                verifier.verify_server_cert(leaf, issuers, server, &[], UnixTime::now()).is_ok()
            })
        }
        _ => false,
    };
    if is_valid {
        store.set_error(X509VerifyResult::OK);
    }
    is_valid
}

fn rejection(result: X509VerifyResult, name: &str) -> String {
    match result.as_raw() {
        code if UNKNOWN_AUTHORITY.contains(&code) => "certificate signed by unknown authority".to_owned(),
        openssl_sys::X509_V_ERR_CERT_HAS_EXPIRED | openssl_sys::X509_V_ERR_CERT_NOT_YET_VALID => {
            "certificate has expired or is not yet valid".to_owned()
        }
        openssl_sys::X509_V_ERR_HOSTNAME_MISMATCH | openssl_sys::X509_V_ERR_IP_ADDRESS_MISMATCH => {
            format!(
                "certificate is not valid for {name}; set TLSServerName to a name in its subjectAltName, or reissue \
                 it if it has none"
            )
        }
        _ => result.error_string().to_owned(),
    }
}

fn handshake_failure(error: &ssl::Error) -> String {
    match error.ssl_error().and_then(|stack| stack.errors().first()?.reason()) {
        Some("wrong version number" | "packet length too long") => {
            "tls: first record does not look like a TLS handshake".to_owned()
        }
        Some(reason) => format!("tls: {reason}"),
        None => format!("tls: {error}"),
    }
}
