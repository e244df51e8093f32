//! Keeps a random marker next to the machine's data, so that a pinned unit never starts on a blank disk.

use std::path::Path;

use anyhow::Context as _;
use corediscover_catalog::schedule::STATE_DIRECTORY;
use corediscover_catalog::schedule::pins::{Marker, Markers};
use corediscover_host::files::{MODE_PUBLIC, read_if_there, read_text, write_atomic};

const FILE: &str = "corediscover-marker";
/// The engines create these directories, so a mount point that still waits for its disk gets no marker.
const DOCKER_VOLUMES: &str = "/var/lib/docker/volumes";
const PODMAN_VOLUMES: &str = "/var/lib/containers/storage/volumes";
const RANDOM_UUID: &str = "/proc/sys/kernel/random/uuid";

/// Reads the markers again, because a disk can be mounted at any time. A marker that cannot be read keeps its value.
pub(super) fn update(markers: &mut Markers) -> anyhow::Result<()> {
    let places = [
        (STATE_DIRECTORY, &mut markers.system),
        (DOCKER_VOLUMES, &mut markers.docker),
        (PODMAN_VOLUMES, &mut markers.podman),
    ];
    let results =
        places.map(|(directory, marker)| read_or_create(Path::new(directory)).map(|found| *marker = found));
    results.into_iter().collect()
}

fn read_or_create(directory: &Path) -> anyhow::Result<Option<Marker>> {
    let path = directory.join(FILE);
    let bytes = match read_if_there(&path)? {
        Some(bytes) => bytes,
        None if !directory.is_dir() => return Ok(None),
        None => {
            let bytes = read_text(Path::new(RANDOM_UUID))?.into_bytes();
            write_atomic(&path, &bytes, MODE_PUBLIC)?;
            bytes
        }
    };
    Marker::try_parse_ascii(bytes.trim_ascii()).map(Some).with_context(|| {
        format!("{} is damaged; delete it, and run `corediscover fleet unpin UNIT --to HOST` for this machine's pinned units", path.display())
    })
}

/// Removes the markers outside the executor's own directory.
pub(super) fn remove() -> anyhow::Result<()> {
    [DOCKER_VOLUMES, PODMAN_VOLUMES]
        .iter()
        .try_for_each(|directory| super::unit_files::remove(&Path::new(directory).join(FILE)))
}
