//! Finds out which commands the user can run on this machine.

use std::path::{Path, PathBuf};

use corediscover_agent_config::ConsulImage;
use corediscover_catalog::schedule::STATE_DIRECTORY;
use corediscover_provision::model::units::{AGENT, REGISTRATOR};

use crate::access::AgentAccess;
use crate::gaps::is_root;
use crate::installation::Installation;
use crate::model::environment::{Environment, Supervisor, TOOLS};

pub(crate) fn detect(settings: &Installation, access: &dyn AgentAccess, agent_responds: bool) -> Environment {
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
        variables: access.variables(),
        supervisor,
        has_scheduler: Path::new(STATE_DIRECTORY).exists(),
        is_root: is_root() && !is_by_sudo,
        missing: TOOLS.into_iter().filter(|&tool| !exists(tool)).collect(),
    }
}

/// Returns a note for a member whose Podman containers have no registrator.
pub(super) fn podman_note(settings: &Installation) -> Option<String> {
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
