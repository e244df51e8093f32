//! Runs the idle container that protects volumes from `docker system prune`.
//!
//! A prune first removes all stopped containers, and then the volumes that no container uses. A unit's own container is
//! stopped between two crashes and during an update, so only a container that always runs can protect its volume.

use std::collections::BTreeSet;
use std::io::Seek as _;
use std::path::Path;
use std::process::Stdio;

use anyhow::Context as _;
use corediscover_host::program::own_binary;

use super::{HOLDER_LOCK, disk, lock};
use crate::model::unit_data::Store;

/// The name of the container.
pub const HOLDER: &str = "corediscover-volumes";
/// The name of its successor, which starts first.
const NEXT: &str = "corediscover-volumes-next";
/// The label that lists a holder's volumes, separated by commas.
const LABEL: &str = "corediscover.volumes";
/// RFC 2606 reserves this registry's name, so no stranger can serve the image.
const IMAGE: &str = "app.invalid/corediscover-volumes:1";
/// The container's user cannot enter this directory of the image, so it cannot read the volumes.
const MOUNTS: &str = "volumes";
const OPTIONS: &str = "--detach --restart=always --network=none --read-only --user=65534:65534 --cap-drop=ALL \
     --security-opt=no-new-privileges --security-opt=label=disable --log-driver=none --stop-signal=KILL";

struct Holder {
    name: String,
    is_running: bool,
    volumes: BTreeSet<String>,
}

fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    disk::run("docker", arguments, Stdio::null())
}

fn list() -> anyhow::Result<Vec<Holder>> {
    let format = format!("--format={{{{.Names}}}} {{{{.State}}}} {{{{.Label \"{LABEL}\"}}}}");
    let output = docker(&["ps", "--all", &format!("--filter=label={LABEL}"), &format])?;
    let holders = output.lines().filter_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        [name @ (HOLDER | NEXT), state, volumes] => Some(Holder {
            name: name.to_owned(),
            is_running: state == "running",
            volumes: volumes.split(',').map(str::to_owned).collect(),
        }),
        _ => None,
    });
    Ok(holders.collect())
}

/// Makes the holder mount exactly those of the volumes that exist. The caller has the lock.
pub(super) fn hold(volumes: &BTreeSet<&str>) -> anyhow::Result<()> {
    // Docker would create a missing volume, and would not start the holder if a volume's directory is missing.
    let listing = docker(&["volume", "ls", "--format={{.Name}} {{.Mountpoint}}"])?;
    let existing = listing.lines().filter_map(|line| line.split_once(' '));
    let existing = existing.filter(|(name, path)| volumes.contains(name) && Path::new(path).exists());
    let wanted: BTreeSet<String> = existing.map(|(name, _)| name.to_owned()).collect();
    let holders = list()?;
    if matches!(&holders[..], [only] if only.name == HOLDER && only.is_running && only.volumes == wanted) {
        return Ok(());
    }
    let has = |name: &str| holders.iter().any(|holder| holder.name == name);
    let mut has_holder = has(HOLDER);
    // After an interrupted replacement, the successor may be the only protection.
    if has(NEXT) {
        docker(if has_holder { &["rm", "--force", NEXT] } else { &["rename", NEXT, HOLDER] })?;
        has_holder = true;
    }
    if !wanted.is_empty() {
        start_successor(&wanted)?;
    }
    if has_holder {
        docker(&["rm", "--force", HOLDER])?;
    }
    if !wanted.is_empty() {
        docker(&["rename", NEXT, HOLDER])?;
    }
    Ok(())
}

fn start_successor(volumes: &BTreeSet<String>) -> anyhow::Result<()> {
    if docker(&["image", "inspect", IMAGE]).is_err() {
        import_image().context("cannot create the image of the container that protects volumes")?;
    }
    let names: Vec<&str> = volumes.iter().map(String::as_str).collect();
    let mut options = vec![
        format!("--name={NEXT}"),
        format!("--label={LABEL}={}", names.join(",")),
        format!("--mount=type=bind,source={},target=/corediscover,readonly", own_binary()),
    ];
    options.extend(
        names
            .iter()
            .map(|name| format!("--mount=source={name},target=/{MOUNTS}/{name},readonly,volume-nocopy")),
    );
    let options = options.iter().map(String::as_str).chain(OPTIONS.split_whitespace());
    let command = [IMAGE, "/corediscover", "scheduler", "hold-volumes"];
    docker(&["run"].into_iter().chain(options).chain(command).collect::<Vec<_>>()).map(drop)
}

fn import_image() -> anyhow::Result<()> {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_mode(0o700);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(0);
    let mut archive = tar::Builder::new(tempfile::tempfile()?);
    archive.append_data(&mut header, MOUNTS, std::io::empty())?;
    let mut file = archive.into_inner()?;
    file.rewind()?;
    disk::run("docker", &["import", "-", IMAGE], file.into()).map(drop)
}

/// Frees these volumes at once, also from the stopped containers of applications, so that they can be deleted.
pub(super) fn release(stores: &[Store]) -> anyhow::Result<()> {
    let is_docker_volume =
        |store: &&Store| matches!(store, Store::Volume { engine, .. } if engine == "docker");
    let released: BTreeSet<&str> = stores.iter().filter(is_docker_volume).map(Store::source).collect();
    if released.is_empty() {
        return Ok(());
    }
    let _lock = lock(HOLDER_LOCK)?;
    let holders = list()?;
    let held = holders.iter().flat_map(|holder| &holder.volumes).map(String::as_str);
    hold(&held.filter(|name| !released.contains(name)).collect())?;
    for name in released {
        let filter = format!("--filter=volume={name}");
        let stopped = ["--filter=status=exited", "--filter=status=created", "--filter=name=^app\\."];
        for id in docker(&[&["ps", "--all", "--quiet", &filter], &stopped[..]].concat())?.lines() {
            // The executor may be removing it too.
            drop(docker(&["rm", id]));
        }
    }
    Ok(())
}

/// Removes the holder and its image. The caller has the lock.
pub(super) fn remove() -> anyhow::Result<()> {
    hold(&BTreeSet::new())?;
    // The machine may never have needed the image.
    drop(docker(&["image", "rm", IMAGE]));
    Ok(())
}
