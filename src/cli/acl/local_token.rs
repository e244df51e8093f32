//! `corediscover acl local-token`: prints root's machine token, for programs that call the HTTP API themselves.

use std::io::ErrorKind;

use corediscover_base::installation::DATA_DIR_VARIABLE;
use corediscover_catalog::acl::MachineToken;
use corediscover_host::hint::fault;
use corediscover_host::machine_tokens;

use crate::cli::{EXIT_SUCCESS, Output, token};

pub(super) fn run(output: &mut Output) -> anyhow::Result<u8> {
    let data_dir = token::data_dir().ok_or_else(|| {
        fault(format!("{DATA_DIR_VARIABLE} is empty, which turns machine tokens off"), "unset the variable")
    })?;
    let path = MachineToken::Root.path(&data_dir);
    let credential = machine_tokens::read(&data_dir, MachineToken::Root).map_err(|error| {
        let advice = if error.kind() == ErrorKind::PermissionDenied {
            "run this command with sudo"
        } else {
            "remove the file and restart the agent, which writes a new one"
        };
        fault(format!("cannot read {}: {error}", path.display()), advice)
    })?;
    let credential = credential.ok_or_else(|| {
        fault(
            format!("this machine has no token for root: {} does not exist", path.display()),
            format!(
                "only members of a secured cluster have one (see `corediscover operator security`); if the agent has \
                 another data directory, set {DATA_DIR_VARIABLE}"
            ),
        )
    })?;
    output.data(&format!("{}\n", credential.secret.expose()))?;
    Ok(EXIT_SUCCESS)
}
