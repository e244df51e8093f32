//! Reads arguments that may be `@FILE`, or `-` for standard input. The error messages match Consul's.

use std::io::Read as _;

use super::as_in_go;

/// Returns the content of the file or standard input that `text` refers to, or else `text` itself.
pub(super) fn read(text: &str) -> Result<Vec<u8>, String> {
    match text.strip_prefix('@') {
        Some(path) => file(path),
        None if text == "-" => standard_input(),
        None => Ok(text.as_bytes().to_vec()),
    }
}

pub(super) fn file(path: &str) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("Failed to read file: open {path}: {}", as_in_go(&error)))
}

/// Reads standard input to the end.
pub(super) fn standard_input() -> Result<Vec<u8>, String> {
    let mut content = Vec::new();
    match std::io::stdin().read_to_end(&mut content) {
        Ok(_) => Ok(content),
        Err(error) => Err(format!("Failed to read stdin: {}", as_in_go(&error))),
    }
}
