//! `snapshot save -append-filename`: adds properties of the agent to the name of the snapshot file.

use std::path::{Path, PathBuf};

use crate::cli::block_on;
use crate::cli::connection::{ConnectionArgs, explain};

/// A value of `--append-filename`.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum NamePart {
    Version,
    Dc,
    Node,
    Status,
}

/// Inserts the parts before the extension of `path`, always in the order of [`NamePart`].
pub(super) fn with_parts(
    path: &Path,
    parts: &[NamePart],
    connection: &ConnectionArgs,
) -> anyhow::Result<PathBuf> {
    if parts.is_empty() {
        return Ok(path.to_owned());
    }
    let client = connection.local_client()?;
    let response = block_on(async { Ok(client.agent_self().await) })?;
    let agent = explain(response, "Error querying the agent for -append-filename")?;
    let setting = |name: &str| agent["Config"][name].as_str().unwrap_or_default();
    let status = if agent["Stats"]["consul"]["leader"] == "true" { "leader" } else { "follower" };
    let mut name = path.file_stem().unwrap_or_default().to_owned();
    for (part, value) in [
        (NamePart::Version, setting("Version")),
        (NamePart::Dc, setting("Datacenter")),
        (NamePart::Node, setting("NodeName")),
        (NamePart::Status, status),
    ] {
        if parts.contains(&part) {
            name.push("-");
            // A slash in a node's name must not select another directory.
            name.push(value.replace('/', "_"));
        }
    }
    if let Some(extension) = path.extension() {
        name.push(".");
        name.push(extension);
    }
    Ok(path.with_file_name(name))
}
