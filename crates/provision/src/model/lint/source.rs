//! A file as a user gives it: what it says, its kind, and whether the machine can read the way it was saved.

use std::borrow::Cow;

use corediscover_model::text::{NotText, decode};

use super::{Finding, Language, Rule, lint};

/// The first bytes of UTF-8 with a byte-order mark.
const MARK: &[u8] = b"\xef\xbb\xbf";

/// A file to check.
#[derive(Debug)]
pub struct Source<'a> {
    /// Its text, without a byte-order mark.
    pub text: Cow<'a, str>,
    /// Its kind.
    pub language: Language,
    saved: Saved,
}

/// How the file was saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Saved {
    Utf8,
    /// UTF-8 with a byte-order mark.
    Marked,
    Utf16,
    /// A unit with bytes that are not UTF-8. systemd reads its other lines.
    Damaged,
}

impl<'a> Source<'a> {
    /// Decodes a file. Without `language`, its kind is guessed from its name and text.
    ///
    /// # Errors
    /// If it is not text, with the line.
    pub fn read(name: &str, bytes: &'a [u8], language: Option<Language>) -> Result<Self, NotText> {
        let kind = |text: &str| language.unwrap_or_else(|| Language::guess(name, text));
        let (text, saved) = match decode(bytes) {
            Ok(text) if bytes.starts_with(MARK) => (text, Saved::Marked),
            Ok(Cow::Borrowed(text)) => (Cow::Borrowed(text), Saved::Utf8),
            Ok(text) => (text, Saved::Utf16),
            Err(error) => {
                let text = String::from_utf8_lossy(bytes);
                if bytes.contains(&0) || !matches!(kind(&text), Language::Unit | Language::DropIn) {
                    return Err(error);
                }
                (text, Saved::Damaged)
            }
        };
        // Some old editors end lines with a carriage return alone.
        let is_old = text.contains('\r') && !text.contains('\n');
        let text = if is_old { Cow::Owned(text.replace('\r', "\n")) } else { text };
        Ok(Self { language: kind(&text), text, saved })
    }

    /// Checks the file. Returns an empty list if nothing has to change.
    pub fn lint(&self) -> Vec<Finding> {
        let mut findings = self.check_encoding();
        findings.extend(lint(self.language, &self.text));
        findings
    }

    /// The text as a program sees it that does not know byte-order marks.
    pub fn with_mark(&self) -> Cow<'_, str> {
        if matches!(self.saved, Saved::Marked | Saved::Utf16) {
            Cow::Owned(format!("\u{feff}{}", self.text))
        } else {
            Cow::Borrowed(&self.text)
        }
    }

    fn check_encoding(&self) -> Vec<Finding> {
        let reader = match self.language {
            Language::CloudConfig => "coreos-cloudinit",
            Language::CloudInit => "cloud-init",
            Language::Ignition => "Ignition",
            Language::Butane | Language::Compose | Language::SpecFile => return Vec::new(),
            Language::Unit | Language::DropIn => "systemd",
            Language::Script => "the machine",
        };
        let is_unit = reader == "systemd";
        let find = |line: usize, reason: String| {
            Finding::new(
                line,
                1,
                Rule::Encoding,
                reason,
                "save the file as UTF-8, without a byte-order mark (BOM)",
            )
        };
        match self.saved {
            Saved::Utf8 => Vec::new(),
            Saved::Marked if is_unit => Vec::new(),
            Saved::Marked => {
                vec![find(
                    1,
                    format!("{reader} does not recognise a file that begins with a byte-order mark"),
                )]
            }
            Saved::Utf16 => vec![find(1, format!("{reader} does not read UTF-16"))],
            Saved::Damaged => {
                let lines = (1..).zip(self.text.lines()).filter(|(_, line)| line.contains('\u{fffd}'));
                let find = |(number, line): (usize, &str)| {
                    let is_comment = line.trim_start().starts_with(['#', ';']);
                    (!is_comment)
                        .then(|| find(number, "systemd ignores this line, which is not UTF-8".to_owned()))
                };
                lines.filter_map(find).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Source;
    use crate::model::lint::{Language, Rule, Severity};

    const UNIT: &str =
        "[Unit]\n# größer\nDescription=größer\n[Service]\nExecStart=/a\n[Install]\nWantedBy=a.target\n";

    fn utf16(text: &str) -> Vec<u8> {
        [vec![0xff, 0xfe], text.encode_utf16().flat_map(u16::to_le_bytes).collect()].concat()
    }

    fn marked(text: &str) -> Vec<u8> {
        [b"\xef\xbb\xbf", text.as_bytes()].concat()
    }

    /// As Windows saves it in Western Europe.
    fn latin(text: &str) -> Vec<u8> {
        text.chars().map(|character| u8::try_from(u32::from(character)).unwrap()).collect()
    }

    #[test]
    fn an_encoding_is_an_error_only_where_the_machine_does_not_read_it() {
        let (init, coreos) = ("#cloud-config\nruncmd:\n  - ls\n", "#cloud-config\ncoreos:\n  units: []\n");
        let (config, butane) =
            ("{\"ignition\": {\"version\": \"3.3.0\"}}", "variant: fcos\nversion: 1.5.0\n");
        for (text, language, refuses_mark, refuses_utf16) in [
            (init, Language::CloudInit, true, true),
            (coreos, Language::CloudConfig, true, true),
            (config, Language::Ignition, true, true),
            (butane, Language::Butane, false, false),
            (UNIT, Language::Unit, false, true),
        ] {
            let old = text.replace('\n', "\r").into_bytes();
            for (bytes, refused) in [
                (text.as_bytes().to_vec(), false),
                (text.replace('\n', "\r\n").into_bytes(), false),
                (old, false),
                (marked(text), refuses_mark),
                (utf16(text), refuses_utf16),
            ] {
                let source = Source::read("-", &bytes, None).unwrap();
                assert_eq!(source.language, language, "{text}");
                let found: Vec<_> = source.lint().iter().map(|found| (found.rule, found.severity)).collect();
                let wanted = if refused { vec![(Rule::Encoding, Severity::Error)] } else { Vec::new() };
                assert_eq!(found, wanted, "{bytes:?}");
            }
        }
    }

    #[test]
    fn a_script_needs_the_line_ends_of_unix_and_no_mark() {
        for (bytes, wanted) in [
            (b"#!/bin/sh\necho a\r\n".to_vec(), None),
            (b"#!/bin/sh\r\necho a\r\n".to_vec(), Some(Rule::LineEnds)),
            (marked("#!/bin/sh\n"), Some(Rule::Encoding)),
        ] {
            let source = Source::read("user-data", &bytes, None).unwrap();
            assert_eq!(source.language, Language::Script);
            assert_eq!(source.lint().first().map(|found| found.rule), wanted);
        }
    }

    #[test]
    fn of_a_unit_in_a_legacy_code_page_systemd_ignores_single_lines() {
        let bytes = latin(UNIT);
        let found = Source::read("a.service", &bytes, None).unwrap().lint();
        assert_eq!(
            found.iter().map(|found| (found.line, found.rule)).collect::<Vec<_>>(),
            [(3, Rule::Encoding)]
        );
        let bytes = latin("#cloud-config\n# größer\nhostname: a\n");
        let error = Source::read("user-data", &bytes, None).unwrap_err().to_string();
        assert!(error.starts_with("line 2: the byte 0xF6 is not UTF-8"), "{error}");
    }
}
