//! Finds the containers and processes that use a store.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use corediscover_host::hint::fault;

use super::engine::{self, ENGINES, Mount};
use super::location::{Location, is_system_path};
use super::tree;

/// The running containers that mount a store or a part of it, or that can write to it through a parent directory.
pub(super) fn containers(locations: &[Location]) -> Result<Vec<String>> {
    let is_use = |mount: &Mount| {
        let Ok(source) = mount.source.canonicalize() else { return false };
        // Monitoring tools mount directories such as `/`, and would otherwise prevent every move.
        let writes_below = mount.is_writable && !is_system_path(&source);
        locations.iter().any(|Location { path, .. }| {
            source.starts_with(path) || (writes_below && path.starts_with(&source))
        })
    };
    let mut names = Vec::new();
    for engine in ENGINES {
        for container in engine::running_containers(engine)? {
            if container.mounts.iter().flatten().any(is_use) {
                names.push(container.name.trim_start_matches('/').to_owned());
            }
        }
    }
    names.sort();
    names.dedup();
    Ok(names)
}

pub(super) fn check_unused(locations: &[Location]) -> Result<()> {
    let advice = "stop it, or choose another machine";
    if let Some(name) = containers(locations)?.first() {
        return Err(fault(format!("the container {name} uses data that the move would replace"), advice));
    }
    for Location { path, .. } in locations {
        if let Some(id) = process_using(path) {
            let name = fs::read_to_string(format!("/proc/{id}/comm")).unwrap_or_default();
            return Err(fault(
                format!("process {id} ({}) uses {}", name.trim().escape_debug(), path.display()),
                advice,
            ));
        }
    }
    Ok(())
}

/// A process that has its working directory, an open file or a mapped file in `top`.
pub(super) fn process_using(top: &Path) -> Option<u32> {
    let identity = |path: &Path| fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()));
    identity(top)?;
    let is_use = |link: PathBuf| {
        let Ok(path) = fs::read_link(&link) else { return false };
        let Ok(rest) = path.strip_prefix(top) else { return false };
        // In another mount namespace, the same path can name another file.
        rest.iter().next().is_none_or(|name| tree::is_data(top, name))
            && identity(&link).is_some_and(|open| identity(&path) == Some(open))
    };
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
    entries("/proc".into()).find_map(|process| {
        let id = process.file_name().to_str()?.parse().ok()?;
        let files = ["fd", "map_files"].into_iter().flat_map(|name| entries(process.path().join(name)));
        files.map(|file| file.path()).chain([process.path().join("cwd")]).any(is_use).then_some(id)
    })
}
