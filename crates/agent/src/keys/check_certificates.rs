//! Loads the agent's certificates for use by checks (`enable_agent_tls_for_checks`).

use anyhow::Context as _;
use corediscover_agent_config::{CheckTls, Settings};
use corediscover_host::tls::{Authorities, Identity};
use corediscover_local::checks::{AgentTls, Connectors};

/// Builds the TLS connectors for checks. They use the agent's certificates only if that is configured.
///
/// # Errors
/// If a file cannot be used. The error names the file and the problem.
pub(crate) fn read(settings: &Settings) -> anyhow::Result<Connectors> {
    let own = settings.tls.checks.as_ref().map(read_files).transpose();
    Connectors::new(own.context("enable_agent_tls_for_checks")?.unwrap_or_default())
}

fn read_files(files: &CheckTls) -> anyhow::Result<AgentTls> {
    let identity = files.certificate.as_ref().map(|(file, key)| Identity::read(file, key)).transpose()?;
    let authorities =
        if files.authorities.is_empty() { None } else { Some(Authorities::read(&files.authorities)?) };
    Ok(AgentTls { identity, authorities })
}
