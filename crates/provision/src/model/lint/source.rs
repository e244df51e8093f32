//! Decodes a file to lint, detects its kind, and checks that the machine can read its encoding.

use std::borrow::Cow;

use corediscover_base::text::{NotText, decode};

use super::{Finding, Language, Rule, lint};

/// The UTF-8 byte-order mark.
const MARK: &[u8] = b"\xef\xbb\xbf";

/// A file to check.
#[derive(Debug)]
pub struct Source<'a> {
    /// The content, without a byte-order mark.
    pub text: Cow<'a, str>,
    pub language: Language,
    saved: FileEncoding,
}

/// The file's encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FileEncoding {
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
    /// If the file is not text. The error includes the line number.
    pub fn read(name: &str, bytes: &'a [u8], language: Option<Language>) -> Result<Self, NotText> {
        let kind = |text: &str| language.unwrap_or_else(|| Language::guess(name, text));
        let (text, saved) = match decode(bytes) {
            Ok(text) if bytes.starts_with(MARK) => (text, FileEncoding::Marked),
            Ok(Cow::Borrowed(text)) => (Cow::Borrowed(text), FileEncoding::Utf8),
            Ok(text) => (text, FileEncoding::Utf16),
            Err(error) => {
                let text = String::from_utf8_lossy(bytes);
                if bytes.contains(&0) || !matches!(kind(&text), Language::Unit | Language::DropIn) {
                    return Err(error);
                }
                (text, FileEncoding::Damaged)
            }
        };
        // Some old editors end lines with a carriage return alone.
        let is_old = text.contains('\r') && !text.contains('\n');
        let text = if is_old { Cow::Owned(text.replace('\r', "\n")) } else { text };
        Ok(Self { language: kind(&text), text, saved })
    }

    /// Checks the file's encoding and content.
    pub fn lint(&self) -> Vec<Finding> {
        let mut findings = self.check_encoding();
        findings.extend(lint(self.language, &self.text));
        findings
    }

    /// Returns the content including any byte-order mark, as seen by a program that does not strip it.
    pub fn with_mark(&self) -> Cow<'_, str> {
        if matches!(self.saved, FileEncoding::Marked | FileEncoding::Utf16) {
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
            FileEncoding::Utf8 => Vec::new(),
            FileEncoding::Marked if is_unit => Vec::new(),
            FileEncoding::Marked => {
                vec![find(
                    1,
                    format!("{reader} does not recognise a file that begins with a byte-order mark"),
                )]
            }
            FileEncoding::Utf16 => vec![find(1, format!("{reader} does not read UTF-16"))],
            FileEncoding::Damaged => {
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

    /// Encodes `text` as Latin-1, as Windows does in Western Europe.
    fn latin(text: &str) -> Vec<u8> {
        text.chars().map(|character| u8::try_from(u32::from(character)).unwrap()).collect()
    }

    #[test]
    fn encoding_is_an_error_only_if_the_consumer_cannot_read_it() {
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
    fn script_needs_unix_line_endings_and_no_bom() {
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
    fn latin1_unit_is_reported_per_line() {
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
