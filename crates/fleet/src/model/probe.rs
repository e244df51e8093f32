//! Builds probes, the read-only shell scripts that report a machine's state, and parses their output.
//!
//! The output is a sequence of fields. A field consists of [`SEPARATOR`], a line with its name, and its value, which
//! extends to the next separator. If the value may contain any bytes, the name is followed by a space and the length
//! of the value. A name may occur several times. The last field is [`END`], so that text from the user's login
//! scripts, before or after the output, does not become part of a value.

use std::borrow::Cow;

/// A line break and the ASCII record separator.
const SEPARATOR: &str = "\n\x1e";
/// The name of the last field.
const END: &str = "end";

/// Builds a probe from a file in `scripts/probes`. A probe is a constant, so it contains no user input.
macro_rules! script {
    ($file:literal) => {
        concat!(
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/src/scripts/probes/prelude.sh")),
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/src/scripts/probes/", $file)),
            "field end",
        )
    };
}
pub(super) use script;

/// A named value in the output of a probe.
pub(super) struct Field<'a> {
    pub(super) name: &'a str,
    pub(super) bytes: &'a [u8],
}

impl<'a> Field<'a> {
    pub(super) fn text(&self) -> Cow<'a, str> {
        String::from_utf8_lossy(self.bytes)
    }

    /// Splits off the field that follows a separator. Returns `None` if the field is malformed.
    fn split(output: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let end = output.iter().position(|byte| *byte == b'\n')?;
        let (header, rest) = (str::from_utf8(&output[..end]).ok()?, &output[end + 1..]);
        let (name, length) = match header.rsplit_once(' ') {
            Some((name, length)) => (name.trim_end(), length.parse().ok()?),
            None => (header, next_separator(rest)),
        };
        let (bytes, rest) = rest.split_at_checked(length)?;
        (next_separator(rest) == 0).then_some((Self { name, bytes }, rest))
    }
}

/// The parsed output of a probe.
pub(super) struct Report<'a> {
    /// The fields in order, up to the first malformed one.
    pub(super) fields: Vec<Field<'a>>,
    /// The first line that belongs to no field.
    pub(super) stray_line: Option<String>,
    /// Whether the output reaches the last field.
    pub(super) is_complete: bool,
}

impl<'a> Report<'a> {
    pub(super) fn parse(output: &'a [u8]) -> Self {
        let (before, mut rest) = output.split_at(next_separator(output));
        let mut fields = Vec::new();
        while let Some(next) = rest.strip_prefix(SEPARATOR.as_bytes()) {
            let Some((field, after)) = Field::split(next) else {
                rest = next;
                break;
            };
            fields.push(field);
            rest = after;
        }
        let end = fields.pop_if(|field| field.name == END);
        let is_complete = end.is_some();
        // An incomplete last line, such as an escape sequence that resets the terminal, is ignored.
        let after = end.filter(|end| end.bytes.contains(&b'\n'));
        let stray_line = first_line(before).or_else(|| first_line(after.map_or(rest, |end| end.bytes)));
        Self { fields, stray_line, is_complete }
    }

    /// Whether a field has this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    /// The value of the first field with this name; empty if there is none.
    pub(super) fn text(&self, name: &str) -> Cow<'a, str> {
        self.all(name).next().unwrap_or_default()
    }

    /// The values of all fields with this name.
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = Cow<'a, str>> {
        self.fields.iter().filter(move |field| field.name == name).map(Field::text)
    }

    /// The non-empty lines of [`Self::text`].
    pub(super) fn lines(&self, name: &str) -> Vec<String> {
        self.text(name).lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }
}

/// Returns a property's value from the output of `systemctl show`; empty if it is missing. Probes avoid the flag
/// `--value`, which only exists since systemd 230.
pub(super) fn property<'a>(properties: &'a str, name: &str) -> &'a str {
    properties.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

/// The position of the next separator, or else the end of the output.
fn next_separator(output: &[u8]) -> usize {
    output.windows(SEPARATOR.len()).position(|bytes| bytes == SEPARATOR.as_bytes()).unwrap_or(output.len())
}

fn first_line(bytes: &[u8]) -> Option<String> {
    String::from_utf8_lossy(bytes).lines().next().map(str::to_owned)
}

/// Formats names and values as a probe prints them.
#[cfg(test)]
pub(super) fn output_of(fields: &[(&str, &str)]) -> String {
    fields.iter().flat_map(|&(name, value)| [SEPARATOR, name, "\n", value]).collect()
}

#[cfg(test)]
mod tests {
    use super::{Report, output_of};

    #[test]
    fn values_are_kept_exactly() {
        let output = output_of(&[("a", ""), ("a", "x"), ("a", "\nx\r\n"), ("a 4", "\n\x1eb\n"), ("end", "")]);
        let report = Report::parse(output.as_bytes());
        assert_eq!(report.all("a").collect::<Vec<_>>(), ["", "x", "\nx\r\n", "\n\x1eb\n"]);
        assert_eq!((report.has("b"), report.stray_line), (false, None));
    }

    #[test]
    fn text_outside_the_fields_is_reported_and_changes_no_value() {
        for (before, last, stray) in [
            ("Welcome", ("end", ""), "Welcome"),
            ("", ("end", "Bye\n"), "Bye"),
            ("", ("short 3", "ab"), "short 3"),
            ("", ("long 1", "ab"), "long 1"),
        ] {
            let output = format!("{before}{}", output_of(&[("a", "x"), last]));
            let report = Report::parse(output.as_bytes());
            assert_eq!((&*report.text("a"), report.stray_line.as_deref()), ("x", Some(stray)));
        }
    }
}
