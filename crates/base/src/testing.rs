//! Helpers shared by the tests and fuzz targets of several crates.

use std::path::Path;

/// Overwrites a generated file in the repository, for `make regenerate`.
#[allow(clippy::disallowed_methods, reason = "the previous content is in git")]
pub fn regenerate(path: &Path, text: &str) {
    std::fs::write(path, text).expect("the generated file should be writable");
}

/// Takes the next part of a multi-part input. Each part is prefixed with its length (two bytes, big endian).
pub fn take_part<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let ([high, low], after) = rest.split_first_chunk::<2>()?;
    let length = usize::from(u16::from_be_bytes([*high, *low])).min(after.len());
    let (part, after) = after.split_at(length);
    *rest = after;
    Some(part)
}
