//! Applies the flags of `doctor`, which take precedence over the installed units.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use corediscover_client::Address;
use corediscover_host::console::Usage;
use corediscover_host::hint::fault;

use super::{Installation, advertise};
use crate::access::EtcdAccess;

/// The values of the flags with the same names.
#[derive(Debug, Default)]
pub struct Overrides {
    pub etcd: Option<Arc<dyn EtcdAccess>>,
    pub machine_id_file: Option<PathBuf>,
    pub advertise: Option<String>,
    pub data_dir: Option<PathBuf>,
    pub domain: Option<String>,
    pub dns_port: Option<u16>,
    pub http_addr: Option<String>,
    pub docker_host: Option<String>,
}

impl Installation {
    pub(super) fn apply(&mut self, overrides: Overrides) -> anyhow::Result<()> {
        let mut flags = Vec::new();
        if let Some(etcd) = overrides.etcd {
            self.etcd = Some(etcd);
            flags.push("--etcd");
        }
        if let Some(path) = overrides.machine_id_file {
            self.machine_id_file = path;
            flags.push("--machine-id-file");
        }
        if let Some(text) = overrides.advertise {
            self.advertise = Some(advertise(&text).map_err(|error| error.context(Usage("--advertise")))?);
            flags.push("--advertise");
        }
        if let Some(path) = overrides.data_dir {
            self.data_dir = path;
            flags.push("--data-dir");
        }
        if let Some(domain) = overrides.domain {
            domain.trim_matches('.').clone_into(&mut self.domain);
            flags.push("--domain");
        }
        if let Some(port) = overrides.dns_port {
            self.dns_port = Some(port);
            flags.push("--dns-port");
        }
        if let Some(text) = overrides.http_addr.filter(|text| !text.is_empty()) {
            self.http = text.parse().map_err(|error| {
                fault(error, "for example `--http-addr 127.0.0.1:8500`").context(Usage("--http-addr"))
            })?;
            if let Address::Http { host, port } | Address::Https { host, port } = &self.http
                && let Ok(ip) = host.trim_matches(['[', ']']).parse()
            {
                self.http_listeners = vec![SocketAddr::new(ip, *port)];
            }
            flags.push("--http-addr");
        }
        if let Some(host) = overrides.docker_host.filter(|host| !host.is_empty()) {
            self.docker_host = host;
            flags.push("--docker-host");
        }
        if !flags.is_empty() {
            self.sources.push(format!("{} from the command line or its environment", flags.join(", ")));
        }
        Ok(())
    }
}
