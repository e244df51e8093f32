//! The certificates for connections to etcd.

/// TLS settings for etcd, in PEM format.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// The CA that signed etcd's certificate.
    pub authority: Vec<u8>,
    /// Our client certificate and its key, if etcd requires one.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
}
