//! An issuer of JWTs. It signs with OpenSSL directly, so that the product's JWT library is not its own judge.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openssl::ec::{EcGroup, EcKey};
use openssl::ecdsa::EcdsaSig;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::rsa::{Padding, Rsa};
use openssl::sign::{RsaPssSaltlen, Signer};
use openssl::ssl::{SslAcceptor, SslFiletype, SslMethod};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::support::bare_command;

pub(super) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(super) struct Key(pub(super) PKey<Private>);

impl Key {
    pub(super) fn rsa(bits: u32) -> Self {
        Self(PKey::from_rsa(Rsa::generate(bits).unwrap()).unwrap())
    }

    pub(super) fn ec(curve: Nid) -> Self {
        Self(PKey::from_ec_key(EcKey::generate(&EcGroup::from_curve_name(curve).unwrap()).unwrap()).unwrap())
    }

    pub(super) fn pem(&self) -> String {
        String::from_utf8(self.0.public_key_to_pem().unwrap()).unwrap()
    }

    /// A key set with this RSA key, after a key that must be skipped.
    pub(super) fn jwks(&self) -> Value {
        let rsa = self.0.rsa().unwrap();
        let key =
            json!({"kty": "RSA", "kid": "k", "n": encode(rsa.n().to_vec()), "e": encode(rsa.e().to_vec())});
        json!({"keys": [{"kty": "oct", "k": "AQAB"}, key]})
    }

    pub(super) fn sign(&self, algorithm: &str, claims: &Value) -> String {
        let header = json!({"alg": algorithm, "kid": "k"});
        let input = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        let (family, bits) = algorithm.split_at(2);
        let mut signer = match MessageDigest::from_name(&format!("SHA{bits}")) {
            Some(digest) => Signer::new(digest, &self.0).unwrap(),
            None => Signer::new_without_digest(&self.0).unwrap(),
        };
        if family == "PS" {
            signer.set_rsa_padding(Padding::PKCS1_PSS).unwrap();
            signer.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH).unwrap();
        }
        let mut signature = signer.sign_oneshot_to_vec(input.as_bytes()).unwrap();
        if family == "ES" {
            let pair = EcdsaSig::from_der(&signature).unwrap();
            let width = i32::try_from(self.0.bits().div_ceil(8)).unwrap();
            signature = [pair.r(), pair.s()].map(|number| number.to_vec_padded(width).unwrap()).concat();
        }
        format!("{input}.{}", encode(signature))
    }
}

/// An HTTPS server for an issuer's documents, with a self-signed certificate.
pub(super) struct Site {
    pub(super) url: String,
    pub(super) certificate: String,
    documents: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Site {
    pub(super) fn start(dir: &Path) -> Self {
        let arguments = "req -x509 -newkey rsa:2048 -nodes -keyout site.key -out site.pem -subj /CN=issuer \
                         -addext subjectAltName=DNS:localhost";
        assert!(
            bare_command("openssl")
                .args(arguments.split(' '))
                .current_dir(dir)
                .output()
                .unwrap()
                .status
                .success()
        );
        let mut tls = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls()).unwrap();
        tls.set_private_key_file(dir.join("site.key"), SslFiletype::PEM).unwrap();
        tls.set_certificate_chain_file(dir.join("site.pem")).unwrap();
        let (tls, listener) = (tls.build(), TcpListener::bind("127.0.0.1:0").unwrap());
        let site = Self {
            url: format!("https://localhost:{}", listener.local_addr().unwrap().port()),
            certificate: std::fs::read_to_string(dir.join("site.pem")).unwrap(),
            documents: Arc::default(),
        };
        let documents = site.documents.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().filter_map(|stream| tls.accept(stream.unwrap()).ok()) {
                respond(stream, &documents);
            }
        });
        site
    }

    pub(super) fn publish(&self, path: &str, document: &Value) {
        self.documents.lock().insert(path.to_owned(), document.to_string());
    }
}

fn respond(mut stream: impl Read + Write, documents: &Mutex<BTreeMap<String, String>>) {
    let head: String = BufReader::new(&mut stream)
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();
    let body = documents.lock().get(head.split(' ').nth(1).unwrap_or_default()).cloned();
    let (status, body) = body.map_or(("404 Not Found", String::new()), |body| ("200 OK", body));
    // The agent disconnects from a response that is too large.
    drop(write!(
        stream,
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    ));
}
