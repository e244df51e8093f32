//! Lists the TLS files of the settings, for the checks of `doctor`.

use corediscover_base::protection::Service;
use corediscover_host::tls::TlsFiles;

use super::Settings;

impl Settings {
    /// Returns the TLS files that an agent with these settings depends on.
    pub fn tls_files(&self) -> Vec<TlsFiles> {
        let tls = &self.tls;
        // Without verification, the agent ignores unusable files.
        let rpc =
            tls.rpc.clone().filter(|rpc| rpc.verify_incoming || rpc.verify_outgoing).map(|rpc| TlsFiles {
                service: Service::Rpc,
                certificate: rpc.certificate,
                authorities: rpc.authorities,
                verify_incoming: rpc.verify_incoming,
                server_name: rpc.server_name,
            });
        let https = self.ports.https.map(|_| TlsFiles {
            service: Service::Https,
            certificate: tls.certificate.clone(),
            authorities: tls.client_authorities.clone().unwrap_or_default(),
            verify_incoming: tls.client_authorities.is_some(),
            server_name: None,
        });
        rpc.into_iter().chain(https).collect()
    }
}
