//! What the tests and fuzz targets of several crates need.

use std::path::Path;

use crate::api::filter::{self, Filter};
use crate::duration;

/// Writes a file of the repository again, for `make regenerate`.
#[allow(clippy::disallowed_methods, reason = "git has the former content")]
pub fn regenerate(path: &Path, text: &str) {
    std::fs::write(path, text).expect("a file of the repository can be written");
}

/// Takes the next part of an input with several parts; each follows its length (two bytes, big endian).
pub fn take_part<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let ([high, low], after) = rest.split_first_chunk::<2>()?;
    let length = usize::from(u16::from_be_bytes([*high, *low])).min(after.len());
    let (part, after) = after.split_at(length);
    *rest = after;
    Some(part)
}

/// A filter expression, applied to every kind of row.
pub fn filter_text(text: &str) {
    const ROW: &[u8] = br#"{"Node": {"Node": "a"}, "Service": {"Tags": ["x"], "Meta": {"k": "v"}, "Port": 80},
        "ServiceTags": ["x"], "ServiceMeta": {"k": "v"}, "Checks": [{"Status": "passing"}], "ServiceName": "a"}"#;
    for fields in
        [filter::NODE, filter::SERVICE, filter::SERVICE_NODE, filter::CHECK, filter::HEALTH, filter::MEMBER]
    {
        if let Ok(filter) = Filter::parse(text, fields) {
            filter.matches(ROW);
        }
    }
    drop(duration::parse(text));
}
