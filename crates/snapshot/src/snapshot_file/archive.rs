//! Reads a snapshot archive as a stream, and fails at the first header or file that is not valid in a snapshot.

use std::cell::{Cell, OnceCell};
use std::io::{self, Read, Take};

use flate2::bufread::GzDecoder;
use ring::digest::{Context, SHA256};

use super::{META, STATE, SUMS, SnapshotFileError, hex, sum};
use crate::import::HEADER_START;

/// Maximum size of the uncompressed catalog. It guards against small files that decompress to a huge size.
const STATE_BYTES_MAX: u64 = 1 << 30;
/// Maximum size of each other file, of the headers before a file, and of the padding after the last file.
const OTHER_BYTES_MAX: u64 = 1 << 20;
/// Size of the gzip header.
const GZIP_HEADER_BYTES: usize = 10;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The first key of the `MessagePack` map that encodes a catalog. It follows the map's one-byte header.
const FIRST_KEY: &[u8] = b"\xa6format";

/// A reader with a byte budget that its owner resets. It is needed because the `tar` crate reads long names
/// and extended headers into memory, whatever size they claim.
struct Metered<'a, R> {
    source: R,
    allowed: &'a Cell<u64>,
    /// The error of `source`, which the `tar` crate does not pass on unchanged.
    failure: &'a OnceCell<String>,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.source.read(buffer).inspect_err(|error| {
            // Go's message for a truncated file.
            let is_cut = error.kind() == io::ErrorKind::UnexpectedEof;
            self.failure.get_or_init(|| if is_cut { "unexpected EOF".to_owned() } else { error.to_string() });
        })?;
        let left = self.allowed.get().checked_sub(length as u64).ok_or_else(|| {
            io::Error::other(format!("its headers or padding exceed the limit of {OTHER_BYTES_MAX} bytes"))
        })?;
        self.allowed.set(left);
        Ok(length)
    }
}

fn broken(error: io::Error) -> SnapshotFileError {
    SnapshotFileError::Archive(error.to_string())
}

/// Checks the whole file in constant memory. Returns the content of `meta.json` and the size of the catalog.
pub(super) fn verify(bytes: &[u8]) -> Result<(Vec<u8>, u64), SnapshotFileError> {
    // These are Go's error messages.
    let problem = match bytes.len() {
        0 => "EOF",
        1..GZIP_HEADER_BYTES => "unexpected EOF",
        _ if !bytes.starts_with(&GZIP_MAGIC) => "gzip: invalid header",
        _ => {
            let mut decoder = GzDecoder::new(bytes);
            let verified = verify_unpacked(&mut decoder)?;
            // After `cat *.snap`, the oldest snapshot would be restored.
            if !decoder.into_inner().starts_with(&GZIP_MAGIC) {
                return Ok(verified);
            }
            "the file contains several snapshots; use only one of them"
        }
    };
    Err(SnapshotFileError::Compression(problem.to_owned()))
}

/// Like [`verify`], for an uncompressed archive.
pub(super) fn verify_unpacked(source: impl Read) -> Result<(Vec<u8>, u64), SnapshotFileError> {
    let (allowed, failure) = (Cell::new(OTHER_BYTES_MAX), OnceCell::new());
    let verified = verify_files(Metered { source, allowed: &allowed, failure: &failure }, &allowed);
    failure.into_inner().map_or(verified, |text| Err(SnapshotFileError::Compression(text)))
}

fn verify_files(source: impl Read, allowed: &Cell<u64>) -> Result<(Vec<u8>, u64), SnapshotFileError> {
    let mut archive = tar::Archive::new(source);
    let (mut meta, mut state, mut sums) = (None, None, None);
    for entry in archive.entries().map_err(broken)? {
        let mut entry = entry.map_err(broken)?;
        let path = entry.path().map_err(broken)?.to_string_lossy().into_owned();
        let (name, limit) = match path.as_str() {
            META if meta.is_none() => (META, OTHER_BYTES_MAX),
            STATE if state.is_none() => (STATE, STATE_BYTES_MAX),
            SUMS if sums.is_none() => (SUMS, OTHER_BYTES_MAX),
            _ => return Err(SnapshotFileError::Archive(format!("unexpected file {path:?} in snapshot"))),
        };
        let size = entry.size();
        if size > limit {
            return Err(SnapshotFileError::TooLarge { name, size, limit });
        }
        allowed.set(size);
        if name == STATE {
            state = Some((state_sum(&mut entry)?, size));
        } else {
            let content = if name == META { &mut meta } else { &mut sums };
            entry.read_to_end(content.insert(Vec::new())).map_err(broken)?;
        }
        allowed.set(OTHER_BYTES_MAX);
    }
    let (Some(meta), Some((state_sum, size)), Some(sums)) = (meta, state, sums) else {
        return Err(SnapshotFileError::Archive(format!(
            "the archive must contain the files {META}, {STATE}, {SUMS}"
        )));
    };
    // Read to the end, because the gzip checksum follows the tar padding.
    io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(broken)?;
    let sums = String::from_utf8_lossy(&sums);
    for (name, sum) in [(META, sum(&meta)), (STATE, state_sum)] {
        let line = format!("{sum}  {name}");
        if !sums.lines().any(|known| known == line) {
            return Err(SnapshotFileError::Archive(format!("hash check failed for {name:?}")));
        }
    }
    Ok((meta, size))
}

/// Computes the checksum of the catalog. Content that does not start like a catalog is rejected without
/// reading the rest.
fn state_sum(mut content: impl Read) -> Result<String, SnapshotFileError> {
    let mut start = Vec::new();
    content.by_ref().take(1 + FIRST_KEY.len() as u64).read_to_end(&mut start).map_err(broken)?;
    if ![Some(FIRST_KEY), Some(HEADER_START)].contains(&start.get(1..)) {
        return Err(SnapshotFileError::Foreign);
    }
    let mut context = Context::new(&SHA256);
    context.update(&start);
    let mut buffer = [0; 8192];
    loop {
        match content.read(&mut buffer).map_err(broken)? {
            0 => return Ok(hex(context.finish().as_ref())),
            length => context.update(&buffer[..length]),
        }
    }
}

/// Extracts the catalog from a file that [`verify`] has accepted with this `size`.
pub(super) fn state(bytes: &[u8], size: u64) -> Result<Vec<u8>, SnapshotFileError> {
    let mut state = Vec::new();
    state.try_reserve_exact(usize::try_from(size).unwrap_or(usize::MAX)).map_err(|_| {
        SnapshotFileError::Archive(format!("there is not enough memory for the {size} bytes of {STATE}"))
    })?;
    state_reader(bytes)?.read_to_end(&mut state).map_err(broken)?;
    Ok(state)
}

/// Whether Consul wrote this verified file.
pub(super) fn is_from_consul(bytes: &[u8]) -> Result<bool, SnapshotFileError> {
    let mut start = [0; 1 + HEADER_START.len()];
    state_reader(bytes)?.read_exact(&mut start).map_err(broken)?;
    Ok(start[1..] == *HEADER_START)
}

/// Unpacks the catalog of a verified file while it is read.
pub(super) fn state_reader(bytes: &[u8]) -> Result<Take<GzDecoder<&[u8]>>, SnapshotFileError> {
    let mut archive = tar::Archive::new(GzDecoder::new(bytes));
    let mut size = 0;
    for entry in archive.entries().map_err(broken)? {
        let entry = entry.map_err(broken)?;
        if *entry.path_bytes() == *STATE.as_bytes() {
            size = entry.size();
            break;
        }
    }
    // The stream is now at the start of the entry's content.
    Ok(archive.into_inner().take(size))
}
