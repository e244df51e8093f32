//! Parses the output of `journalctl --output=json`, and formats its entries.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Map, Value};

use super::filters::selects;

/// The maximum size of an entry as JSON. By default, journald splits a unit's lines at 48 KiB.
pub(crate) const BYTES_MAX: usize = 1 << 20;
/// The fields that name the unit that wrote an entry, or the unit that the entry is about.
const UNIT_FIELDS: [&str; 4] = ["_SYSTEMD_UNIT", "UNIT", "COREDUMP_UNIT", "OBJECT_SYSTEMD_UNIT"];

/// Splits a stream into lines, and truncates each to [`BYTES_MAX`].
#[derive(Default)]
pub(crate) struct LineBuffer(Vec<u8>);

impl LineBuffer {
    /// Returns the lines that `chunk` completes.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Vec<Vec<u8>> {
        let mut lines = Vec::new();
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            self.0.extend_from_slice(&part[..part.len().min(BYTES_MAX - self.0.len())]);
            if part.ends_with(b"\n") {
                lines.push(std::mem::take(&mut self.0));
            }
        }
        lines
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Format {
    Labelled,
    Message,
    Json,
}

pub(crate) struct Entry {
    pub(crate) time: Timestamp,
    fields: Map<String, Value>,
}

impl Entry {
    pub(crate) fn parse(line: &[u8]) -> Option<Self> {
        let fields: Map<String, Value> = serde_json::from_slice(line).ok()?;
        let microseconds = fields.get("__REALTIME_TIMESTAMP")?.as_str()?.parse().ok()?;
        Some(Self { time: Timestamp::from_microsecond(microseconds).ok()?, fields })
    }

    /// The entry's unit, if one of `names` selects it.
    pub(crate) fn unit(&self, names: &[String]) -> Option<&str> {
        let mut units = UNIT_FIELDS.iter().filter_map(|field| self.fields.get(*field)?.as_str());
        units.find(|unit| names.iter().any(|name| selects(name, unit)))
    }

    /// Every line of a message gets the label, so that it cannot pass for a line of another unit.
    pub(crate) fn render(&self, format: Format, machine: &str, name: &str, zone: &TimeZone) -> String {
        let label = match format {
            Format::Json => return format!("{}\n", Value::Object(self.fields.clone())),
            Format::Message => String::new(),
            Format::Labelled => {
                let time = self.time.to_zoned_datetime(zone.clone()).strftime("%FT%T%.3f%:z").to_string();
                escaped(&format!("{time} {machine} {name}: "))
            }
        };
        let message = self.fields.get("MESSAGE").map_or_default(field_text);
        let lines = message.trim_end_matches('\n').split('\n');
        lines.map(|line| format!("{label}{}\n", escaped(line.trim_end_matches('\r')))).collect()
    }
}

/// The name of a unit in the lines of `fleet journal`.
pub(crate) fn short_name(unit: &str) -> String {
    unit.strip_suffix(".service").unwrap_or(unit).to_owned()
}

/// A field is a string, an array of bytes if it is not printable, or an array of those if it is repeated.
fn field_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            let bytes: Option<Vec<u8>> = items.iter().map(|item| item.as_u64()?.try_into().ok()).collect();
            match bytes {
                Some(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
                None => items.iter().map(field_text).collect::<Vec<_>>().join("\n"),
            }
        }
        _ => "[journalctl omitted this message]".to_owned(),
    }
}

/// Removes colours and escapes other control characters. Pipes need this too, because `| grep` ends on a terminal.
fn escaped(line: &str) -> String {
    let mut text = String::with_capacity(line.len());
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        if character == '\x1b'
            && let Some(codes) = characters.as_str().strip_prefix('[')
            && let Some(rest) =
                codes.trim_start_matches(|next| matches!(next, '0'..='9' | ';')).strip_prefix('m')
        {
            characters = rest.chars();
        } else if character.is_control() && character != '\t' {
            text.extend(character.escape_default());
        } else {
            text.push(character);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{BYTES_MAX, Entry, Format, LineBuffer, TimeZone, short_name};

    #[test]
    fn every_form_of_message_becomes_labelled_printable_lines() {
        for (message, lines) in [
            (json!("a\r\nb\n"), &["a", "b"][..]),
            (json!(""), &[""]),
            (json!(b"\x1b[1;31mred\x1b[m\xff\x1b[2J\r."), &["red\u{fffd}\\u{1b}[2J\\r."]),
            (json!(["a", [98]]), &["a", "b"]),
            (json!(null), &["[journalctl omitted this message]"]),
        ] {
            let line =
                json!({"__REALTIME_TIMESTAMP": "1500000", "UNIT": "web@1.service", "MESSAGE": message});
            let entry = Entry::parse(line.to_string().as_bytes()).unwrap();
            let unit = entry.unit(&["web@.service".to_owned()]).unwrap();
            let expected: String = lines
                .iter()
                .map(|line| format!("1970-01-01T00:00:01.500+00:00 one web@1: {line}\n"))
                .collect();
            assert_eq!(entry.render(Format::Labelled, "one", &short_name(unit), &TimeZone::UTC), expected);
        }
    }

    #[test]
    fn oversized_line_is_truncated_without_affecting_the_next() {
        let mut buffer = LineBuffer::default();
        assert_eq!(buffer.push(&vec![b'x'; BYTES_MAX + 1]).len(), 0);
        assert_eq!(buffer.push(b"x\na")[0].len(), BYTES_MAX);
        assert_eq!(buffer.push(b"b\n"), [b"ab\n"]);
    }
}
