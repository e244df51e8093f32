//! The names of snapshot files, such as `corediscover-20270102T030405Z-812.snap`, with the time in UTC and the log index.

use corediscover_catalog::backups::StoredSnapshot;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

pub const PREFIX: &str = "corediscover-";
pub const PLAIN: &str = ".snap";
pub const ENCRYPTED: &str = ".snap.age";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

pub fn format(time: i64, index: u64, suffix: &str) -> String {
    format!(
        "{PREFIX}{}-{index}{suffix}",
        Timestamp::from_second(time).unwrap_or_default().strftime(TIME_FORMAT)
    )
}

/// Returns `None` for any other name, so that an operator's own files are never deleted.
pub fn parse(name: &str, suffix: &str, bytes: u64) -> Option<StoredSnapshot> {
    let (time, index) = name.strip_prefix(PREFIX)?.strip_suffix(suffix)?.split_once('-')?;
    let time = Offset::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?).ok()?.as_second();
    Some(StoredSnapshot { time, index: index.parse().ok()?, name: name.to_owned(), bytes })
}
