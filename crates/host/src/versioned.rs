//! JSON files with a format number. A later version can convert them, and an earlier version recognises that they are
//! too new.
//!
//! Each kind of file has its own [`Format`], defined beside the code that uses it. An object gets the number as a
//! field `format`; other values are wrapped as `{"format":1,"data":…}`. A file without a number has format 1.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::files::ADVICE_NEWER;
use crate::hint::fault;

/// The format of files without a number.
const FIRST: u64 = 1;

const FORMAT_FIELD: &str = "format";
const DATA_FIELD: &str = "data";

/// Converts the content of an older format, whose number is given, into the current one.
pub type Migration = fn(u64, Value) -> Value;

/// The format of one kind of file.
#[derive(Debug, Clone, Copy)]
pub struct Format {
    number: u64,
    migration: Migration,
}

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum VersionedError {
    /// The file is newer than this program. It must not be overwritten, since it may contain data that this version
    /// does not know.
    #[error("it has format {found}; this version reads formats up to {known}")]
    Newer {
        /// The file's format number.
        found: u64,
        /// The highest format number that this version can read.
        known: u64,
    },
    /// The file is damaged.
    #[error(transparent)]
    Damaged(#[from] serde_json::Error),
}

impl VersionedError {
    /// Adds the file's path and a hint; `advice` is the hint for a damaged file.
    pub fn about(self, path: &std::path::Path, advice: &str) -> anyhow::Error {
        match self {
            Self::Newer { .. } => fault(format!("{} cannot be used: {self}", path.display()), ADVICE_NEWER),
            Self::Damaged(error) => {
                let error = anyhow::Error::new(error).context(format!("{} is damaged", path.display()));
                crate::hint::advise(error, advice)
            }
        }
    }

    /// Like [`VersionedError::about`], for a file with secrets. Omits the parse error, which could quote a
    /// secret.
    pub fn about_secrets(self, path: &std::path::Path, advice: &str) -> anyhow::Error {
        match self {
            Self::Newer { .. } => self.about(path, advice),
            Self::Damaged(_) => fault(format!("{} is damaged", path.display()), advice),
        }
    }
}

impl Format {
    /// A format without a migration: files with lower numbers are parsed directly. Raise the number without a
    /// migration only if serde's defaults fill in the new fields.
    pub const fn new(number: u64) -> Self {
        Self { number, migration: |_, content| content }
    }

    /// Converts older files with `migration`.
    #[must_use]
    pub const fn migrated_by(self, migration: Migration) -> Self {
        Self { migration, ..self }
    }

    /// Encodes a file's content.
    ///
    /// # Errors
    /// If `content` cannot be represented in JSON.
    pub fn encode(&self, content: &impl Serialize) -> serde_json::Result<Vec<u8>> {
        let mut fields = match serde_json::to_value(content)? {
            Value::Object(fields) => fields,
            other => Map::from_iter([(DATA_FIELD.to_owned(), other)]),
        };
        fields.insert(FORMAT_FIELD.to_owned(), self.number.into());
        serde_json::to_vec_pretty(&fields)
    }

    /// Decodes a file's content.
    ///
    /// # Errors
    /// See [`VersionedError`].
    pub fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, VersionedError> {
        let mut value: Value = serde_json::from_slice(bytes)?;
        let mut number = FIRST;
        if let Value::Object(fields) = &mut value {
            let declared = fields.remove(FORMAT_FIELD);
            number = declared.as_ref().and_then(Value::as_u64).unwrap_or(FIRST);
            if number > self.number {
                return Err(VersionedError::Newer { found: number, known: self.number });
            }
            if declared.is_some()
                && fields.len() == 1
                && let Some(data) = fields.remove(DATA_FIELD)
            {
                value = data;
            }
        }
        if number < self.number {
            value = (self.migration)(number, value);
        }
        Ok(serde_json::from_value(value)?)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use serde_json::json;

    use super::{Format, VersionedError};

    const FORMAT: Format = Format::new(1);

    #[test]
    fn objects_and_lists_get_a_format_number_and_files_without_one_are_read() {
        let list = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(FORMAT.decode::<Vec<String>>(&FORMAT.encode(&list).unwrap()).unwrap(), list);
        assert_eq!(FORMAT.decode::<Vec<String>>(br#"["a", "b"]"#).unwrap(), list);
        let map = BTreeMap::from([("x".to_owned(), u64::MAX)]);
        let bytes = FORMAT.encode(&map).unwrap();
        assert!(String::from_utf8(bytes.clone()).unwrap().contains("\"format\": 1"));
        assert_eq!(FORMAT.decode::<BTreeMap<String, u64>>(&bytes).unwrap(), map);
        assert_eq!(FORMAT.decode::<BTreeMap<String, u64>>(br#"{"x": 18446744073709551615}"#).unwrap(), map);
    }

    #[test]
    fn rejects_newer_and_damaged_files_with_different_hints() {
        let refused = FORMAT.decode::<Vec<String>>(br#"{"format": 2, "other": true}"#).unwrap_err();
        assert!(matches!(refused, VersionedError::Newer { found: 2, known: 1 }));
        let report = crate::hint::report(&refused.about(Path::new("/data/peers.json"), "mend it"));
        for word in ["/data/peers.json", "format 2", "up to 1", "hint: ", "newer version"] {
            assert!(report.contains(word), "{report}");
        }
        let damaged = FORMAT.decode::<Vec<String>>(b"{").unwrap_err();
        let report = crate::hint::report(&damaged.about(Path::new("/data/peers.json"), "mend it"));
        assert!(report.contains("is damaged") && report.contains("hint: mend it"), "{report}");
    }

    #[test]
    fn older_formats_are_migrated() {
        // Format 3 is a list of names; format 2 was an object with one name, and format 1 just the name.
        let names = Format::new(3).migrated_by(|number, content| match number {
            1 => json!([content]),
            _ => json!([content["name"]]),
        });
        let read = |bytes: &[u8]| names.decode::<Vec<String>>(bytes);
        assert_eq!(read(br#""a""#).unwrap(), ["a"]);
        assert_eq!(read(br#"{"format": 1, "data": "a"}"#).unwrap(), ["a"]);
        assert_eq!(read(br#"{"format": 2, "name": "a"}"#).unwrap(), ["a"]);
        let written = names.encode(&["a", "b"]).unwrap();
        assert_eq!(read(&written).unwrap(), ["a", "b"]);
        assert!(matches!(read(br#"{"format": 4}"#), Err(VersionedError::Newer { found: 4, known: 3 })));
        let refused = FORMAT.decode::<Vec<String>>(&written);
        assert!(matches!(refused, Err(VersionedError::Newer { found: 3, known: 1 })), "{refused:?}");
    }
}
