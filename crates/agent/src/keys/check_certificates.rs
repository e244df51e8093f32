//! Certificates of the agent that its checks use (`enable_agent_tls_for_checks`): reads the files that the settings name.

use anyhow::Context as _;
use corediscover_host::tls::{Authorities, Identity};

use crate::checks::{AgentTls, Connectors};
use crate::config::{CheckTls, Settings};

/// What checks connect with. It has nothing of the agent, unless the settings say so.
///
/// # Errors
/// Names the file and what it lacks.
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
