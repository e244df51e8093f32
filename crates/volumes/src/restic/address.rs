//! Tells restic where a repository is, and how to authenticate there.

use std::ffi::OsString;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use corediscover_backup::bucket::Bucket;
use corediscover_base::secret::Secret;
use corediscover_catalog::backups::Upload;
use corediscover_catalog::volume_backups::{Access, PORT, Place, Repository, SetName, UNIT};
use corediscover_host::tls::{self, Authorities, Trust};
use corediscover_host::{names, web};
use tempfile::NamedTempFile;
use tokio::runtime::Handle;

use crate::{identity, paths};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A holder creates a repository before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
const REFUSAL_BYTES_MAX: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Read,
    Write,
}

#[derive(Default)]
pub(crate) struct Address {
    repository: OsString,
    options: Vec<String>,
    credentials: Option<Upload>,
    /// The certificates that verify the server.
    authorities: Option<NamedTempFile>,
    /// Whether the repository is in the bucket of another cluster.
    pub is_foreign: bool,
    /// If the bucket lacks the repository, the keys that an interrupted creation has left there.
    pub(super) leftovers: Option<Vec<String>>,
    /// The repository's prefix in a bucket.
    pub(super) bucket: Option<Bucket>,
}

impl Address {
    pub(crate) fn local(path: &Path) -> Self {
        // The cache would only double the repository's own index.
        Self { repository: path.into(), options: vec!["--no-cache".to_owned()], ..Self::default() }
    }

    /// Fails quickly, and with the real cause, if the place cannot be reached. restic would keep trying.
    pub(crate) fn reach(
        runtime: &Handle,
        access: &Access,
        set: &SetName,
        repository: &Repository,
        purpose: Purpose,
    ) -> anyhow::Result<Self> {
        ensure!(access.is_available(&repository.place), "it is down, or no longer has its repositories");
        match (&repository.place, &access.bucket) {
            (Place::Machine { node, .. }, _) => {
                runtime.block_on(Self::at_holder(access, node, set, repository, purpose))
            }
            (Place::Bucket { .. }, Some(upload)) => {
                let address = runtime.block_on(Self::in_bucket(upload, set, &repository.lineage))?;
                Ok(Self { is_foreign: repository.lineage != access.lineage, ..address })
            }
            (Place::Bucket { .. }, None) => bail!("the cluster has no bucket"),
        }
    }

    async fn at_holder(
        access: &Access,
        node: &str,
        set: &SetName,
        repository: &Repository,
        purpose: Purpose,
    ) -> anyhow::Result<Self> {
        let peer = &access.peers[node];
        let certificate =
            &peer.machine.as_ref().with_context(|| format!("{UNIT} has not started there"))?.certificate;
        let socket = SocketAddr::new(peer.address, PORT);
        let url = format!("https://{socket}/{}/{set}/", repository.lineage);
        let tls =
            tls::client(Trust::Authorities(Authorities::from_pem(certificate)?), Some(identity::read()?))?;
        let client = names::http_client().tls_backend_preconfigured(tls).no_proxy();
        let client = client.connect_timeout(CONNECT_TIMEOUT).timeout(RESPONSE_TIMEOUT).build()?;
        let request = match purpose {
            Purpose::Read => client.get(format!("{url}config")),
            Purpose::Write => client.post(format!("{url}?create=true")),
        };
        let response = request.send().await.map_err(|error| {
            let advice = if error.is_timeout() {
                format!(" (does a firewall block {PORT}/tcp?)")
            } else {
                String::new()
            };
            let error = anyhow::Error::new(error);
            anyhow::anyhow!("cannot connect to {socket}: {}{advice}", error.root_cause())
        })?;
        if !response.status().is_success() {
            bail!("{}", String::from_utf8_lossy(&web::body(response, REFUSAL_BYTES_MAX).await?));
        }
        Ok(Self {
            repository: format!("rest:{url}").into(),
            options: vec![format!("--tls-client-cert={}", identity::file().display())],
            authorities: Some(temporary_file(certificate)?),
            ..Self::default()
        })
    }

    async fn in_bucket(upload: &Upload, set: &SetName, lineage: &str) -> anyhow::Result<Self> {
        let bucket = Bucket::open(upload, &format!("volumes/{lineage}/{set}")).await?;
        let found = bucket.locate().await?;
        let lookup = if found.is_in_host_name { "dns" } else { "path" };
        Ok(Self {
            repository: format!("s3:{}", found.url.trim_end_matches('/')).into(),
            options: vec![
                format!("--option=s3.bucket-lookup={lookup}"),
                format!("--option=s3.region={}", found.region),
            ],
            credentials: Some(upload.clone()),
            authorities: upload.ca.as_deref().map(temporary_file).transpose()?,
            is_foreign: false,
            leftovers: found.names.filter(|names| names.iter().all(|name| name.starts_with("keys/"))),
            bucket: Some(bucket),
        })
    }

    pub(super) fn apply(&self, command: &mut Command) {
        command.env("RESTIC_REPOSITORY", &self.repository).args(&self.options);
        if let Some(upload) = &self.credentials {
            command.env("AWS_ACCESS_KEY_ID", &upload.access_key_id);
            command.env("AWS_SECRET_ACCESS_KEY", upload.secret_access_key.expose());
        }
        if let Some(file) = &self.authorities {
            command.arg("--cacert").arg(file.path());
        }
    }
}

/// Stores an application's password for the recipients of the snapshots, who then need only age and restic to read the backups.
pub(crate) async fn upload_password(
    upload: &Upload,
    lineage: &str,
    set: &SetName,
    password: &Secret,
) -> anyhow::Result<()> {
    let name = format!("{}.password.age", set.application());
    let bucket = Bucket::open(upload, &format!("volumes/{lineage}")).await?;
    bucket
        .put_encrypted(&name, password.expose().as_bytes(), upload)
        .await
        .context("cannot upload the password")
}

fn temporary_file(content: &str) -> anyhow::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(paths::state("tmp")?).context("cannot create a temporary file")?;
    file.write_all(content.as_bytes()).context("cannot write a temporary file")?;
    Ok(file)
}
