//! Keeps Podman's containers from losing their only DNS server when the resolver stops serving containers.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::hint::fault;

use super::changes::{self, Changes};
use super::docker::LIST_WAIT;
use super::system;
use crate::model::LINK_ADDRESS;
use crate::model::podman::{DROP_IN, DROP_INS, SETTINGS, names_resolver};

/// Exists if root has used Podman since the machine booted.
const RUNTIME_DIR: &str = "/run/libpod";

/// Returns the first of the operator's own configuration files that names the resolver. We never edit those.
fn operators_file() -> anyhow::Result<Option<PathBuf>> {
    let listed = std::fs::read_dir(DROP_INS)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>());
    let mut drop_ins = match listed {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        listed => listed.with_context(|| format!("cannot list {DROP_INS}"))?,
    };
    drop_ins.retain(|path| path.extension() == Some("conf".as_ref()) && path != DROP_IN && path.is_file());
    drop_ins.sort();
    for path in std::iter::once(PathBuf::from(SETTINGS)).chain(drop_ins) {
        if names_resolver(&String::from_utf8_lossy(&system::read_configuration(&path)?)) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Whether Podman provides Docker's socket, but is not configured to give containers the resolver's address.
pub(super) fn lacks_setting() -> anyhow::Result<bool> {
    let is_engine =
        std::fs::read_link("/run/docker.sock").is_ok_and(|socket| socket.ends_with("podman.sock"));
    Ok(is_engine && !Path::new(DROP_IN).exists() && operators_file()?.is_none())
}

/// Fails if Podman would still give the resolver's address to containers after [`remove`].
pub(super) fn check_removable() -> anyhow::Result<()> {
    let Some(path) = operators_file()? else { return Ok(()) };
    Err(fault(
        format!(
            "{} gives Podman's containers the DNS server {LINK_ADDRESS}, which would stop answering",
            path.display()
        ),
        "remove that address from `dns_servers` in the file, restart the containers, and run this again",
    ))
}

/// Removes our drop-in. Returns whether Podman's containers still need the resolver.
pub(super) fn remove(changes: &mut Changes) -> anyhow::Result<bool> {
    let removed = changes::set(DROP_IN, None)?;
    if removed {
        changes.made(format!("removed {DROP_IN}"));
    }
    let remaining_steps = match operators_file()? {
        Some(path) => format!("remove that address from {}, restart the containers", path.display()),
        None if is_in_use(removed).unwrap_or(removed) => "restart the containers".to_owned(),
        None => return Ok(false),
    };
    changes.note(format!(
        "the resolver still answers at {LINK_ADDRESS} until the next reboot, because Podman's containers use it. To \
         finish, {remaining_steps} and run `corediscover resolved remove --docker` again"
    ));
    Ok(true)
}

/// Whether one of root's running containers may query the resolver. While Podman had the setting, all of them may,
/// because in a custom network they query Podman's own DNS server, which forwards to the resolver.
fn is_in_use(had_setting: bool) -> anyhow::Result<bool> {
    if !Path::new(RUNTIME_DIR).exists() {
        return Ok(false);
    }
    let ids = system::run_within(LIST_WAIT, "podman", &["ps", "--quiet"])?;
    let ids: Vec<&str> = ids.split_whitespace().collect();
    if had_setting || ids.is_empty() {
        return Ok(!ids.is_empty());
    }
    let inspect = [&["inspect", "--format", "{{.ResolvConfPath}}"][..], &ids].concat();
    let line = format!("nameserver {LINK_ADDRESS}");
    Ok(system::run_within(LIST_WAIT, "podman", &inspect)?
        .lines()
        .filter_map(|path| system::read_configuration(path).ok())
        .any(|content| String::from_utf8_lossy(&content).lines().any(|found| found == line)))
}
