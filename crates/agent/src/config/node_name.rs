//! Keeps the node's name when the machine's host name changes, because pins, tokens and sessions refer to that name.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use corediscover_host::hint::WithHint as _;
use corediscover_host::{bounded, machine_id};

/// The file in the data directory with the name under which the node was last registered. It is plain text, so
/// that scripts can read it: a line with the name, and one with the machine-id, if the machine has one.
pub(crate) const NODE_NAME_FILE: &str = "node-name";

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

/// The content of the file for this machine.
pub(crate) fn file_text(name: &str) -> String {
    own_machine_id().map_or_else(|| format!("{name}\n"), |id| format!("{name}\n{id}\n"))
}

fn own_machine_id() -> Option<String> {
    machine_id::read(Path::new(machine_id::MACHINE_ID_FILE)).ok().map(|id| id.to_string())
}

/// The name under which the node was last registered. A clone of the machine must not take over that name, so it gets `None`.
pub fn saved_name(data_dir: &Path) -> anyhow::Result<Option<String>> {
    let path = data_dir.join(NODE_NAME_FILE);
    match bounded::read_to_string(&path) {
        Ok(text) => {
            let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            let (name, owner) = (lines.next(), lines.next());
            let is_clone = owner.zip(own_machine_id()).is_some_and(|(owner, own)| owner != own);
            Ok(name.filter(|_| !is_clone).map(str::to_owned))
        }
        // Any user may run `validate`. An agent that cannot use its data directory fails later, with a better message.
        Err(_) if !path.exists() => Ok(None),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        Err(error) => Err(error)
            .with_context(|| format!("cannot read the node's name in {}", path.display()))
            .hint("write the name into that file, or set `node_name`"),
    }
}
