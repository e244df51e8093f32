//! Makes the content of a staged file equal to that of the original.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::Instant;

use rustix::fs::SeekFrom;
use rustix::io::Errno;

use crate::paths;

/// Both buffers fit into the processor's cache.
const CHUNK_BYTES: usize = 128 << 10;
const BLOCK_BYTES: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// The files may change while they are read.
    Live,
    Frozen {
        deadline: Instant,
    },
}

#[derive(Debug, thiserror::Error)]
#[error("the attempt was discarded, and the service has continued")]
pub(super) struct Overrun;

impl Pass {
    pub(super) fn check_deadline(self) -> Result<(), Overrun> {
        match self {
            Self::Frozen { deadline } if Instant::now() >= deadline => Err(Overrun),
            _ => Ok(()),
        }
    }
}

/// Returns the length. `directory` is on the disk of `copy`.
pub(super) fn copy(source: &File, copy: &File, pass: Pass, directory: &Path) -> anyhow::Result<u64> {
    let (original, staged) = (source.metadata()?, copy.metadata()?);
    // A clone does not shorten its target. With holes, only the ranges with data are compared below.
    let has_holes = original.blocks() * 512 < original.len() / 2;
    copy.set_len(if has_holes { 0 } else { staged.len().min(original.len()) })?;
    if rustix::fs::ioctl_ficlone(copy, source).is_ok() {
        return Ok(copy.metadata()?.len());
    }
    paths::check_room(directory, original.blocks().saturating_sub(copy.metadata()?.blocks()) * 512)?;
    copy.set_len(original.len())?;
    patch(source, copy, original.len(), has_holes, pass)?;
    Ok(original.len())
}

/// Writes only the blocks that differ. A database changes few blocks of its large files, and the kernel would throttle
/// a process that rewrites them all.
fn patch(source: &File, copy: &File, length: u64, skips_holes: bool, pass: Pass) -> anyhow::Result<()> {
    let size = usize::try_from(length).unwrap_or(usize::MAX).min(CHUNK_BYTES);
    let (mut wanted, mut present, mut offset) = (vec![0; size], vec![0; size], 0);
    while offset < length {
        pass.check_deadline()?;
        if skips_holes {
            match rustix::fs::seek(source, SeekFrom::Data(offset)) {
                Ok(start) => offset = start.min(length),
                Err(Errno::NXIO) => break,
                Err(error) => return Err(error.into()),
            }
        }
        let count = usize::try_from(length - offset).unwrap_or(usize::MAX).min(size);
        match source.read_exact_at(&mut wanted[..count], offset) {
            // The file has been shortened, so the next pass reads it again.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof && pass == Pass::Live => break,
            result => result?,
        }
        copy.read_exact_at(&mut present[..count], offset)?;
        write_differences(copy, offset, &wanted[..count], &present[..count])?;
        offset += count as u64;
    }
    Ok(())
}

/// Neighbouring blocks are written together.
fn write_differences(copy: &File, offset: u64, wanted: &[u8], present: &[u8]) -> io::Result<()> {
    let blocks = wanted.chunks(BLOCK_BYTES).zip(present.chunks(BLOCK_BYTES));
    let differs: Vec<bool> = blocks.map(|(new, old)| new != old).collect();
    let mut start = 0;
    for run in differs.chunk_by(|one, next| one == next) {
        let end = wanted.len().min(start + run.len() * BLOCK_BYTES);
        if run[0] {
            copy.write_all_at(&wanted[start..end], offset + start as u64)?;
        }
        start = end;
    }
    Ok(())
}
