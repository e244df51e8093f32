//! Reads arguments that may be `@FILE`, or `-` for standard input. The error messages match Consul's.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;

use corediscover_host::bounded;

use super::as_in_go;

/// Returns the content of the file or standard input that `text` refers to, or else `text` itself.
pub(super) fn read(text: &str) -> Result<Vec<u8>, String> {
    match text.strip_prefix('@') {
        Some(path) => file(path),
        None if text == "-" => standard_input(),
        None => Ok(text.as_bytes().to_vec()),
    }
}

/// Like [`read`], for data that may be as large as a backup.
pub(super) fn read_bulk(text: &str) -> Result<Vec<u8>, String> {
    match text.strip_prefix('@') {
        Some(path) => bounded::read_bulk(path).map_err(|error| file_error(path, &error)),
        None if text == "-" => {
            let input = io::stdin().as_fd().try_clone_to_owned().map(File::from);
            input.and_then(bounded::read_bulk_from).map_err(|error| input_error(&error))
        }
        None => Ok(text.as_bytes().to_vec()),
    }
}

pub(super) fn file(path: &str) -> Result<Vec<u8>, String> {
    bounded::read(path).map_err(|error| file_error(path, &error))
}

/// Reads standard input to the end.
pub(super) fn standard_input() -> Result<Vec<u8>, String> {
    bounded::read_from(io::stdin(), bounded::INPUT_BYTES_MAX).map_err(|error| input_error(&error))
}

fn file_error(path: &str, error: &io::Error) -> String {
    format!("Failed to read file: open {path}: {}", as_in_go(error))
}

fn input_error(error: &io::Error) -> String {
    format!("Failed to read stdin: {}", as_in_go(error))
}
