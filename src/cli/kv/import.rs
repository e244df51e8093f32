//! Parses the input of `kv import`: the output of `kv export` or of `GET /v1/kv/?recurse`.

use std::collections::BTreeMap;

use anyhow::Context as _;
use corediscover_base::text;
use corediscover_host::hint::{WithHint as _, fault};
use serde::{Deserialize, Deserializer};

use super::decode_base64;
use crate::cli::snapshot;
use crate::cli::table::visible;

const SHAPE: &str = "expected JSON as printed by `kv export`: [{\"key\": \"conf/port\", \"flags\": 0, \"value\": \"ODA=\"}]; \
                     use @FILE to read a file";

/// A KV entry to write.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) flags: u64,
    pub(super) value: Vec<u8>,
}

#[derive(Deserialize)]
struct RawEntry {
    #[serde(alias = "Key")]
    key: String,
    #[serde(alias = "Flags")]
    flags: Option<u64>,
    /// The API writes `null` for an empty value. The field is required, because its absence probably means a
    /// misspelled name.
    #[serde(alias = "Value", deserialize_with = "text_or_null")]
    value: Option<String>,
    /// Consul Enterprise exports these two fields.
    #[serde(alias = "Namespace")]
    namespace: Option<String>,
    #[serde(alias = "Partition")]
    partition: Option<String>,
}

fn text_or_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Option::deserialize(deserializer)
}

/// Parses and decodes all entries up front, so that nothing is written if one is invalid.
pub(super) fn read(bytes: &[u8]) -> anyhow::Result<Vec<Entry>> {
    const FAILED: &str = "Error! Cannot unmarshal data";
    snapshot::reject_as_export(bytes)?;
    let text = text::decode(bytes).context(FAILED)?;
    let written: Vec<RawEntry> = if text.trim_start().starts_with('{') {
        vec![serde_json::from_str(&text).context(FAILED).hint(SHAPE)?]
    } else {
        serde_json::from_str(&text).context(FAILED).hint(SHAPE)?
    };
    let mut scopes = BTreeMap::new();
    for RawEntry { key, namespace, partition, .. } in &written {
        if scopes.insert(key, (namespace, partition)).is_some_and(|other| other != (namespace, partition)) {
            return Err(fault(
                format!(
                    "the key {key:?} is in several namespaces or partitions, which would overwrite each other"
                ),
                "export each one separately, and import it with its own --prefix",
            ));
        }
    }
    let decode = |RawEntry { key, flags, value, .. }| {
        let value = decode_base64(value.unwrap_or_default().as_bytes())
            .with_context(|| format!("the value of {} is not base64", visible(&key)))
            .hint("values must be base64-encoded: `printf %s VALUE | base64`")?;
        Ok(Entry { key, flags: flags.unwrap_or(0), value })
    };
    written.into_iter().map(decode).collect()
}

/// Joins `prefix` and `key` with a slash. The prefix may have a trailing slash or not.
pub(super) fn below(prefix: &str, key: &str) -> String {
    match prefix.trim_matches('/') {
        "" => key.to_owned(),
        dir => format!("{dir}/{}", key.trim_start_matches('/')),
    }
}

#[cfg(test)]
mod tests {
    use super::{Entry, below, read};

    #[test]
    fn reads_export_and_api_formats_in_several_encodings() {
        let entry =
            |key: &str, flags, value: &[u8]| Entry { key: key.to_owned(), flags, value: value.to_vec() };
        let exported = "[{\"key\":\"a\",\"flags\":3,\"value\":\"eA==\"}]";
        let utf16: Vec<u8> =
            [0xff, 0xfe].into_iter().chain(exported.encode_utf16().flat_map(u16::to_le_bytes)).collect();
        let listed =
            br#"[{"LockIndex":0,"Key":"a/","Flags":0,"Value":null,"CreateIndex":1,"ModifyIndex":2}]"#;
        let marked = [&b"\xef\xbb\xbf"[..], exported.as_bytes()].concat();
        let cases: [(&[u8], Vec<Entry>); 7] = [
            (exported.as_bytes(), vec![entry("a", 3, b"x")]),
            (&marked, vec![entry("a", 3, b"x")]),
            (&utf16, vec![entry("a", 3, b"x")]),
            (br#"[{"key":"a","value":"eA=="}]"#, vec![entry("a", 0, b"x")]),
            (br#" {"key":"a","flags":null,"value":"eA=\n="}"#, vec![entry("a", 0, b"x")]),
            (listed, vec![entry("a/", 0, b"")]),
            (b"[]", vec![]),
        ];
        for (bytes, want) in cases {
            assert_eq!(read(bytes).unwrap(), want, "{}", String::from_utf8_lossy(bytes));
        }
    }

    #[test]
    fn invalid_input_is_rejected_with_its_position() {
        for (bytes, words) in [
            (&b"conf.json"[..], "expected value at line 1 column 1"),
            (br#"[{"key":"a","value":""},{"key":"a","value":"","namespace":"b"}]"#, "several namespaces"),
            (b"[{\"key\":\"a\",\n\"val\":\"eA==\"}]", "missing field `value` at line 2"),
            (b"[{\"key\":\"a\",\"value\":\"80\"}]", "the value of a is not base64"),
            (b"{\"key\":\"gr\xf6\xdfe\"}", "line 1: the byte 0xF6 is not UTF-8"),
        ] {
            let message = format!("{:#}", read(bytes).unwrap_err());
            assert!(message.contains(words), "{message}");
        }
    }

    #[test]
    fn prefix_is_joined_with_one_slash() {
        for (prefix, key, want) in [
            ("", "conf/port", "conf/port"),
            ("app", "conf/port", "app/conf/port"),
            ("app/", "conf/port", "app/conf/port"),
            ("/app", "/conf/", "app/conf/"),
        ] {
            assert_eq!(below(prefix, key), want);
        }
    }
}
