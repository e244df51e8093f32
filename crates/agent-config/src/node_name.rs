//! Keeps the node's name when the machine's host name changes, because pins, tokens and sessions refer to that name.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use corediscover_host::hint::WithHint as _;
use corediscover_host::{bounded, machine_id};

/// The file in the data directory with the name under which the node was last registered. It is one line of plain
/// text, so that scripts can read it.
pub const NODE_NAME_FILE: &str = "node-name";
/// The file with the machine-id of the machine that has saved the name, if it has one.
pub const OWNER_FILE: &str = "node-name-owner";

/// The name of a node whose configuration has none: the saved name, or else the host name.
pub(super) fn default_name(
    data_dir: Option<&Path>,
    hostname: &str,
    warnings: &mut Vec<String>,
) -> anyhow::Result<String> {
    let Some(saved) = data_dir.map(saved_name).transpose()?.flatten() else { return Ok(hostname.to_owned()) };
    if saved != hostname {
        warnings.push(format!(
            "the node keeps its name {saved:?}, although the host name is {hostname:?}. To rename the node, set `node_name`; \
             units that are pinned to it then stop"
        ));
    }
    Ok(saved)
}

pub fn own_machine_id() -> Option<String> {
    machine_id::read(Path::new(machine_id::MACHINE_ID_FILE)).ok().map(|id| id.to_string())
}

/// The name under which the node was last registered. A clone of the machine must not take over that name, so it gets `None`.
pub fn saved_name(data_dir: &Path) -> anyhow::Result<Option<String>> {
    let owner = bounded::read_to_string(data_dir.join(OWNER_FILE)).ok();
    if owner.zip(own_machine_id()).is_some_and(|(owner, own)| owner.trim() != own) {
        return Ok(None);
    }
    let path = data_dir.join(NODE_NAME_FILE);
    match bounded::read_to_string(&path) {
        Ok(text) => Ok(text.lines().next().filter(|name| !name.trim().is_empty()).map(str::to_owned)),
        // Any user may run `validate`. An agent that cannot use its data directory fails later, with a better message.
        Err(_) if !path.exists() => Ok(None),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        Err(error) => Err(error)
            .with_context(|| format!("cannot read the node's name in {}", path.display()))
            .hint("write the name into that file, or set `node_name`"),
    }
}
