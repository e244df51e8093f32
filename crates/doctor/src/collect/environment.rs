//! Finds out which commands the user can run on this machine.

use std::path::{Path, PathBuf};

use super::gaps::is_root;
use super::settings::Settings;
use crate::agent::config::ConsulImage;
use crate::model::doctor::environment::{Environment, Supervisor, TOOLS};
use crate::model::provision::units::{AGENT, REGISTRATOR};
use crate::model::scheduler::STATE_DIRECTORY;

pub(super) fn detect(settings: &Settings, agent_responds: bool) -> Environment {
    let supervisor = if ConsulImage::is_active() {
        Supervisor::Container
    } else if agent_responds && !settings.has_unit(AGENT) {
        Supervisor::Other
    } else {
        Supervisor::Systemd
    };
    // Under sudo, this process runs as root but the user's shell does not.
    let is_by_sudo = std::env::var("SUDO_UID").is_ok_and(|user| user != "0");
    let exists = |tool: &str| is_installed(tool) || (tool == "sudo" && is_by_sudo);
    Environment {
        program: settings.program.clone(),
        agent: settings.http.to_string(),
        variables: variables(settings),
        supervisor,
        has_scheduler: Path::new(STATE_DIRECTORY).exists(),
        is_root: is_root() && !is_by_sudo,
        missing: TOOLS.into_iter().filter(|&tool| !exists(tool)).collect(),
    }
}

/// The options with which `doctor` reaches the agent, except for those whose values are secrets.
fn variables(settings: &Settings) -> Vec<(&'static str, String)> {
    // A fix may run in another directory, and cannot read a pipe again.
    let lasting = |path: Option<&Path>| {
        let path = path.filter(|path| path.is_file() || path.is_dir())?;
        Some(std::path::absolute(path).ok()?.display().to_string())
    };
    let tls = &settings.tls;
    [
        ("CONSUL_HTTP_TOKEN_FILE", lasting(settings.token_file.as_deref())),
        ("CONSUL_CACERT", lasting(tls.ca_file.as_deref())),
        ("CONSUL_CAPATH", lasting(tls.ca_path.as_deref())),
        ("CONSUL_CLIENT_CERT", lasting(tls.client_cert.as_deref())),
        ("CONSUL_CLIENT_KEY", lasting(tls.client_key.as_deref())),
        ("CONSUL_TLS_SERVER_NAME", tls.tls_server_name.clone()),
        ("CONSUL_HTTP_SSL", std::env::var("CONSUL_HTTP_SSL").ok()),
        ("CONSUL_HTTP_SSL_VERIFY", std::env::var("CONSUL_HTTP_SSL_VERIFY").ok()),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name, value?)))
    .collect()
}

/// Returns a note for a member whose Podman containers have no registrator.
pub(super) fn podman_note(settings: &Settings) -> Option<String> {
    (settings.has_unit(AGENT) && !settings.has_unit(REGISTRATOR) && is_installed("podman")).then(|| {
        "Podman is installed but the registrator is not, so containers are not registered as services. \
         `corediscover fleet up` on your workstation prints the steps that Podman needs"
            .to_owned()
    })
}

fn is_installed(tool: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain([PathBuf::from("/usr/bin")])
        .any(|directory| directory.join(tool).is_file())
}
