//! Appends JSON rows to one byte vector, without intermediate values: compact, and with maps sorted by key.
//!
//! Escapes, integers and base64 come from [`go`]. Health, catalog and KV rows are written here and not through serde, which
//! would scan every field name and every string twice.

use std::collections::BTreeMap;

use super::go;

/// Appends a quoted string.
pub fn text(out: &mut Vec<u8>, text: &str) {
    go::append_str(out, text);
}

/// Appends a JSON fragment as is, without quoting or escaping it.
pub fn raw(out: &mut Vec<u8>, json: &str) {
    out.extend_from_slice(json.as_bytes());
}

/// Appends `before` (punctuation and the key) and then a string.
pub fn field(out: &mut Vec<u8>, before: &str, value: &str) {
    raw(out, before);
    text(out, value);
}

/// Appends a number.
pub fn number(out: &mut Vec<u8>, number: u64) {
    go::append_u64(out, number);
}

/// Appends `before` and then a number.
pub fn number_field(out: &mut Vec<u8>, before: &str, value: u64) {
    raw(out, before);
    number(out, value);
}

/// Appends `true` or `false`.
pub fn boolean(out: &mut Vec<u8>, value: bool) {
    raw(out, if value { "true" } else { "false" });
}

/// Appends a list, `[]` if it is empty. `one` writes an element.
pub fn list<T>(out: &mut Vec<u8>, items: impl IntoIterator<Item = T>, mut one: impl FnMut(&mut Vec<u8>, T)) {
    out.push(b'[');
    let mut first = true;
    for item in items {
        if !std::mem::replace(&mut first, false) {
            out.push(b',');
        }
        one(out, item);
    }
    out.push(b']');
}

/// Appends an object with its keys in the given order. `one` writes a value.
pub fn object<K: AsRef<str>, T>(
    out: &mut Vec<u8>,
    items: impl IntoIterator<Item = (K, T)>,
    mut one: impl FnMut(&mut Vec<u8>, T),
) {
    out.push(b'{');
    let mut first = true;
    for (key, item) in items {
        if !std::mem::replace(&mut first, false) {
            out.push(b',');
        }
        text(out, key.as_ref());
        out.push(b':');
        one(out, item);
    }
    out.push(b'}');
}

/// Appends a list of strings.
pub fn texts<T: AsRef<str>>(out: &mut Vec<u8>, items: impl IntoIterator<Item = T>) {
    list(out, items, |out, item| text(out, item.as_ref()));
}

/// Appends a map of strings; `{}` when empty.
pub fn text_map(out: &mut Vec<u8>, map: &BTreeMap<String, String>) {
    object(out, map, |out, value| text(out, value));
}

/// Appends a map of strings, or `null`.
pub fn text_map_or_null(out: &mut Vec<u8>, map: Option<&BTreeMap<String, String>>) {
    match map {
        Some(map) => text_map(out, map),
        None => raw(out, "null"),
    }
}

/// Appends any value, with sorted keys. Floats keep `serde_json`'s format: `1.0`, where [`go::compact`] writes `1`.
pub fn value(out: &mut Vec<u8>, item: &serde_json::Value) {
    use serde_json::Value;
    match item {
        Value::Null => raw(out, "null"),
        Value::Bool(item) => boolean(out, *item),
        Value::Number(item) => raw(out, &item.to_string()),
        Value::String(item) => text(out, item),
        Value::Array(items) => list(out, items, value),
        Value::Object(items) => object(out, items, value),
    }
}

/// Appends standard base64 with padding, in quotes; `null` if empty, as Go writes a nil slice.
pub fn base64(out: &mut Vec<u8>, bytes: &[u8]) {
    go::append_bytes(out, bytes);
}

#[cfg(test)]
mod tests {
    fn written(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn strings_are_escaped_like_go() {
        assert_eq!(
            written(|out| super::text(out, "<a>&\"\\\n\r\t\u{1}\u{7f}é–\u{2028}\u{2029}x")),
            "\"\\u003ca\\u003e\\u0026\\\"\\\\\\n\\r\\t\\u0001\u{7f}é–\\u2028\\u2029x\""
        );
    }

    #[test]
    fn numbers_have_no_leading_zeros() {
        for number in [0, 7, 10, 1_234_567_890, u64::MAX] {
            assert_eq!(written(|out| super::number(out, number)), number.to_string());
        }
    }

    #[test]
    fn base64_is_padded_and_an_empty_value_is_null() {
        for (bytes, want) in [
            ("", "null"),
            ("f", "\"Zg==\""),
            ("fo", "\"Zm8=\""),
            ("foo", "\"Zm9v\""),
            ("foob", "\"Zm9vYg==\""),
        ] {
            assert_eq!(written(|out| super::base64(out, bytes.as_bytes())), want);
        }
    }
}
