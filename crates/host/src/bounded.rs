//! Reads files and streams up to a limit. A path from a user may be a pipe or a device, which has no size and may
//! never end.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// The limit for settings, keys, certificates, templates and other inputs that have no limit of their own.
pub const INPUT_BYTES_MAX: u64 = 16 << 20;
/// The limit for bulk data from a pipe or a device.
pub const STREAM_BYTES_MAX: u64 = 256 << 20;

/// Like [`std::fs::read`], up to [`INPUT_BYTES_MAX`].
///
/// # Errors
/// Same as [`read_from`].
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_from(File::open(path)?, INPUT_BYTES_MAX)
}

/// Like [`std::fs::read_to_string`], up to [`INPUT_BYTES_MAX`].
///
/// # Errors
/// Same as [`read_from`], or if the content is not UTF-8.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(read(path)?.as_slice())
}

/// Reads bulk data, such as a backup. A regular file may have any size, so that every backup can be opened. Other
/// inputs are limited to [`STREAM_BYTES_MAX`].
///
/// # Errors
/// Same as [`read_from`].
pub fn read_bulk(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_bulk_from(File::open(path)?)
}

/// Like [`read_bulk`], for an open file.
///
/// # Errors
/// Same as [`read_from`].
pub fn read_bulk_from(file: File) -> io::Result<Vec<u8>> {
    // Pipes and devices report a size of 0.
    let size = file.metadata()?.len();
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(usize::try_from(size).unwrap_or(usize::MAX))?;
    fill(bytes, file, size.max(STREAM_BYTES_MAX)).map_err(|error| match error.kind() {
        kind @ ErrorKind::FileTooLarge => {
            io::Error::new(kind, format!("{error}; a regular file may be larger"))
        }
        _ => error,
    })
}

/// Reads `input` to its end.
///
/// # Errors
/// The operating system's error, or [`ErrorKind::FileTooLarge`] as soon as the input exceeds `bytes_max`.
pub fn read_from(input: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    fill(Vec::new(), input, bytes_max)
}

fn fill(mut bytes: Vec<u8>, input: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    input.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    within(bytes, bytes_max)
}

/// Fails if more than `bytes_max` bytes were read.
pub(crate) fn within(bytes: Vec<u8>, bytes_max: u64) -> io::Result<Vec<u8>> {
    if bytes.len() as u64 > bytes_max {
        let message = format!("the content is too large: the limit is {bytes_max} bytes");
        return Err(io::Error::new(ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}
