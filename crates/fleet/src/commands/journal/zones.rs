//! Reads time zones from the workstation's database.

use std::io::Read as _;
use std::path::Path;

use jiff::tz::TimeZone;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The workstation's zone. As in the C library, it is UTC if the setting is invalid.
pub fn local() -> TimeZone {
    let name = std::env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
    named(name.trim_start_matches(':')).or_else(|| TimeZone::posix(&name).ok()).unwrap_or(TimeZone::UTC)
}

/// Reads the zone with this name or absolute path.
pub fn named(name: &str) -> Option<TimeZone> {
    let file = std::fs::File::open(Path::new("/usr/share/zoneinfo").join(name)).ok()?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    TimeZone::tzif(name, &bytes).ok()
}
