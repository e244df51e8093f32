//! Writes the ACME certificates for a new HAProxy process, and passes changes to a running one.
//!
//! A renewal uses HAProxy's runtime API, because a reload would limit all open connections to one more hour.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use corediscover_base::secret::Secret;
use corediscover_catalog::acme::{Bundle, HostName};
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, write_atomic};

use crate::model::{AcmeRules, PENDING, SECURED};
use crate::process::Process;

pub(crate) struct CertificateStore {
    directory: PathBuf,
    map: PathBuf,
    pub(crate) wanted: Bundle,
    /// The state of the current process.
    loaded: Bundle,
}

fn state(pem: Option<&Secret>) -> &'static str {
    if pem.is_some() { SECURED } else { PENDING }
}

fn token_keys(bundle: &Bundle) -> BTreeSet<String> {
    bundle.tokens.iter().flatten().map(|(name, token)| format!("{name}/{token}")).collect()
}

impl CertificateStore {
    pub(crate) fn new(run_directory: &Path) -> Self {
        let (directory, map) = (run_directory.join("acme-certificates"), run_directory.join("acme-hosts"));
        Self { directory, map, wanted: Bundle::default(), loaded: Bundle::default() }
    }

    /// The rules for a new configuration; `None` if ACME is off.
    pub(crate) fn rules(&self) -> Option<AcmeRules> {
        self.rules_of(&self.wanted)
    }

    fn rules_of(&self, bundle: &Bundle) -> Option<AcmeRules> {
        bundle.enabled.then(|| AcmeRules {
            thumbprint: bundle.thumbprint.clone(),
            map: self.map.display().to_string(),
            directory: bundle
                .hosts
                .values()
                .any(Option::is_some)
                .then(|| self.directory.display().to_string()),
            knows_tokens: bundle.tokens.is_some(),
        })
    }

    fn file(&self, name: &HostName) -> PathBuf {
        self.directory.join(format!("{name}.pem"))
    }

    /// Replaces the files, which a process reads only when it starts.
    pub(crate) fn write(&self) -> anyhow::Result<()> {
        self.remove()?;
        if !self.wanted.enabled {
            return Ok(());
        }
        create_private_folder(&self.directory)?;
        for (name, pem) in self.wanted.hosts.iter().filter_map(|(name, pem)| Some((name, pem.as_ref()?))) {
            write_atomic(&self.file(name), pem.expose().as_bytes(), MODE_PRIVATE)?;
        }
        let hosts = self.wanted.hosts.iter().map(|(name, pem)| format!("{name} {}\n", state(pem.as_ref())));
        let map: String =
            hosts.chain(token_keys(&self.wanted).iter().map(|key| format!("{key} {PENDING}\n"))).collect();
        write_atomic(&self.map, map.as_bytes(), MODE_PRIVATE)
    }

    /// Deletes the private keys.
    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        match std::fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.with_context(|| format!("cannot remove {}", self.directory.display())),
        }
    }

    /// Records that a new process has read the files.
    pub(crate) fn mark_loaded(&mut self) {
        self.loaded.clone_from(&self.wanted);
    }

    /// Updates a running process. Returns false if the change needs a reload.
    pub(crate) async fn update(&mut self, process: &Process) -> anyhow::Result<bool> {
        let (wanted, map) = (&self.wanted.hosts, self.map.display());
        // HAProxy refuses to remove its default certificate, and removals are rare.
        let is_removed = |name| wanted.get(name).is_none_or(Option::is_none);
        if self.rules() != self.rules_of(&self.loaded)
            || self.loaded.hosts.iter().any(|(name, pem)| pem.is_some() && is_removed(name))
        {
            return Ok(false);
        }
        for (name, pem) in wanted {
            let old = self.loaded.hosts.get(name);
            if old == Some(pem) {
                continue;
            }
            if let Some(pem) = pem {
                self.load(process, name, pem, old.is_none_or(Option::is_none)).await?;
            }
            // The redirect begins only after the certificate is loaded.
            let verb = if old.is_some() { "set" } else { "add" };
            run(process, &format!("{verb} map {map} {name} {}", state(pem.as_ref())), "").await?;
            self.loaded.hosts.insert(name.clone(), pem.clone());
        }
        for name in self.loaded.hosts.keys().filter(|name| !wanted.contains_key(name)) {
            run(process, &format!("del map {map} {name}"), "").await?;
        }
        self.loaded.hosts.retain(|name, _| wanted.contains_key(name));
        let (old, new) = (token_keys(&self.loaded), token_keys(&self.wanted));
        for key in new.difference(&old) {
            run(process, &format!("add map {map} {key} {PENDING}"), "").await?;
        }
        for key in old.difference(&new) {
            run(process, &format!("del map {map} {key}"), "").await?;
        }
        self.loaded.tokens.clone_from(&self.wanted.tokens);
        Ok(true)
    }

    async fn load(
        &self,
        process: &Process,
        name: &HostName,
        pem: &Secret,
        is_new: bool,
    ) -> anyhow::Result<()> {
        let file = self.file(name).display().to_string();
        // An empty line ends the payload, and HAProxy would execute the rest as commands.
        let payload: String = pem
            .expose()
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
            .map(|line| format!("{line}\n"))
            .collect();
        if is_new {
            run(process, &format!("new ssl cert {file}"), "New empty certificate store").await?;
        }
        run(process, &format!("set ssl cert {file} <<\n{payload}"), "Transaction").await?;
        run(process, &format!("commit ssl cert {file}"), "Success!").await?;
        if is_new {
            run(process, &format!("add ssl crt-list {} {file}", self.directory.display()), "Success!")
                .await?;
        }
        tracing::info!("HAProxy serves a new certificate for {name}");
        Ok(())
    }
}

/// Sends a command whose response must contain `expected`, or must be empty if that is.
async fn run(process: &Process, command: &str, expected: &str) -> anyhow::Result<()> {
    let response = process.send_command(command).await?;
    let is_applied =
        if expected.is_empty() { response.trim().is_empty() } else { response.contains(expected) };
    // Only the first lines are quoted, because the others may contain the private key.
    let [command, response] = [command, response.trim()].map(|text| text.lines().next().unwrap_or_default());
    ensure!(is_applied, "HAProxy did not apply `{command}`: {response}");
    Ok(())
}
