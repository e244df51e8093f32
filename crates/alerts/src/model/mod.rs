//! The pure logic of alerts.

mod identity;
pub mod message;
pub mod mounts;
pub mod outage;
pub mod survey;
#[cfg(test)]
mod tests;
pub mod tracker;
pub mod url;

use corediscover_base::table::visible;

/// Makes a string from a user, a check or another machine one printable line of at most `bytes_max` bytes.
fn line(text: &str, bytes_max: usize) -> String {
    const ELLIPSIS: &str = "...";
    let mut line = visible(text.trim());
    if line.len() > bytes_max {
        line.truncate(line.floor_char_boundary(bytes_max - ELLIPSIS.len()));
        line.push_str(ELLIPSIS);
    }
    line
}
