//! The ACME flags, which `proxy`, `acme enable`, `fleet` and the provisioning commands share.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_catalog::acme::{Directory, Email, HostName, SettingsChange};
use corediscover_host::files::read_text_at_most;
use corediscover_host::tls::Authorities;
use corediscover_provision::model::acme::AcmeOptions;

const CA_BYTES_MAX: u64 = 64 << 10;

#[derive(clap::Args)]
pub(super) struct AcmeFlags {
    /// Get a certificate for each host name of the proxy's routes in this domain; may be repeated. This accepts the CA's
    /// terms of service.
    #[arg(long = "acme-domain", id = "acme_domain", value_name = "DOMAIN", value_delimiter = ',')]
    domains: Vec<HostName>,
    /// Address at which the CA can contact you.
    #[arg(long = "acme-email", id = "acme_email", value_name = "ADDRESS")]
    email: Option<Email>,
    /// URL of the CA's ACME directory [default: that of the existing cluster, or Let's Encrypt].
    #[arg(long = "acme-directory", id = "acme_directory", value_name = "URL")]
    directory: Option<Directory>,
}

impl From<AcmeFlags> for AcmeOptions {
    fn from(AcmeFlags { domains, email, directory }: AcmeFlags) -> Self {
        Self { domains, email, directory }
    }
}

/// The flags of the commands that reach a running cluster, and can therefore send it a file.
#[derive(clap::Args)]
pub(super) struct ClusterAcmeFlags {
    #[command(flatten)]
    flags: AcmeFlags,
    /// PEM file that verifies the HTTPS server of a private ACME CA [default: the servers' own CA certificates].
    #[arg(long, value_name = "FILE")]
    acme_ca_file: Option<PathBuf>,
}

impl ClusterAcmeFlags {
    pub(super) fn into_change(self) -> anyhow::Result<SettingsChange> {
        self.over(AcmeOptions::default())
    }

    /// Takes the missing settings from a spec file.
    pub(super) fn over(self, file: AcmeOptions) -> anyhow::Result<SettingsChange> {
        let ca = self.acme_ca_file.as_deref().map(read_ca).transpose()?;
        Ok(SettingsChange { ca, ..AcmeOptions::from(self.flags).over(file).into() })
    }
}

/// Reads CA certificates that the cluster will store.
pub(super) fn read_ca(path: &Path) -> anyhow::Result<String> {
    let text = read_text_at_most(path, CA_BYTES_MAX)?;
    anyhow::ensure!(
        !text.contains("PRIVATE KEY"),
        "{} contains a private key; pass only the CA's certificate",
        path.display()
    );
    Authorities::from_pem(&text).with_context(|| format!("cannot use {} as a CA file", path.display()))?;
    Ok(text)
}
