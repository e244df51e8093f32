//! Converts Go's `MessagePack` values into the JSON of Consul's API, for which decoders exist.

use std::time::Duration;

use corediscover_base::duration;
use jiff::Timestamp;
use rmpv::Value as Packed;
use serde_json::Value;

/// Seconds from the year 1, where Go's times begin, to 1970.
const UNIX_EPOCH: i64 = 62_135_596_800;
/// The `MessagePack` extension type of a timestamp.
const TIMESTAMP: i8 = -1;
/// Fields of config entries whose keys are chosen by users.
const FREE_FORM: [&str; 5] = ["Meta", "Config", "Arguments", "Add", "Set"];

pub(super) fn to_json(value: &Packed) -> Value {
    match value {
        Packed::Nil | Packed::Ext(..) => Value::Null,
        Packed::Boolean(truth) => (*truth).into(),
        Packed::Integer(number) => number.as_u64().map_or_else(|| number.as_i64().into(), Value::from),
        Packed::F32(_) | Packed::F64(_) => {
            // Go prints whole floats without a fraction.
            let number = value.as_f64().unwrap_or_default();
            number.to_string().parse::<i64>().map_or(number.into(), Value::from)
        }
        Packed::String(_) | Packed::Binary(_) => text(value).into(),
        Packed::Array(items) => items.iter().map(to_json).collect(),
        Packed::Map(fields) => {
            let field = |(name, value): &(Packed, Packed)| {
                let name = text(name);
                let time = time(value).filter(|_| name.ends_with("Time") || name.ends_with("At"));
                (name, time.map_or_else(|| to_json(value), |time| time.to_string().into()))
            };
            fields.iter().map(field).collect()
        }
    }
}

/// A string field, with invalid UTF-8 replaced; empty if it is absent.
pub(super) fn text(value: &Packed) -> String {
    String::from_utf8_lossy(value.as_slice().unwrap_or_default()).into_owned()
}

/// Decodes the output of Go's `Time.MarshalBinary`, or a `MessagePack` timestamp.
pub(super) fn time(value: &Packed) -> Option<Timestamp> {
    let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    let (seconds, nanoseconds) = match (value.as_slice(), value.as_ext()) {
        (Some([1 | 2, rest @ ..]), _) if matches!(rest.len(), 14 | 15) => {
            (number(&rest[..8]).cast_signed().checked_sub(UNIX_EPOCH)?, number(&rest[8..12]))
        }
        (_, Some((TIMESTAMP, bytes))) => match bytes.len() {
            4 | 8 => ((number(bytes) & ((1 << 34) - 1)).cast_signed(), number(bytes) >> 34),
            12 => (number(&bytes[4..]).cast_signed(), number(&bytes[..4])),
            _ => return None,
        },
        _ => return None,
    };
    Timestamp::new(seconds, i32::try_from(nanoseconds).ok()?).ok()
}

/// Copies the named fields of an object. Stored rows have internal fields, which the API's decoders reject.
pub(super) fn only(object: &Value, names: &[&str]) -> Value {
    names.iter().filter_map(|name| Some((*name, object.get(name)?.clone()))).collect()
}

/// Omits unset fields and formats durations, as Consul's API does for a config entry or a check's definition.
pub(super) fn as_in_api(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(as_in_api),
        Value::Object(fields) => {
            fields.retain(|_, value| !(value.is_null() || *value == "" || *value == 0 || *value == false));
            for (name, value) in fields.iter_mut().filter(|(name, _)| !FREE_FORM.contains(&name.as_str())) {
                let is_duration =
                    ["Timeout", "Interval", "TTL", "Time", "Duration"].iter().any(|end| name.ends_with(end));
                match value.as_u64().filter(|_| is_duration) {
                    Some(nanoseconds) => *value = duration::format(Duration::from_nanos(nanoseconds)).into(),
                    None => as_in_api(value),
                }
            }
        }
        _ => {}
    }
}

/// Rejects a row of a peered cluster, or of a namespace or partition of Consul Enterprise.
pub(super) fn check_scope(field: impl Fn(&str) -> String) -> Result<(), String> {
    for (name, noun) in [("Namespace", "namespace"), ("Partition", "partition"), ("PeerName", "peer")] {
        let scope = field(name);
        if !matches!(scope.as_str(), "" | "default") {
            return Err(format!("it belongs to the {noun} {scope:?}, and {noun}s are not supported"));
        }
    }
    Ok(())
}

/// Like [`check_scope`], for JSON.
pub(super) fn check_scope_of(row: &Value) -> Result<(), String> {
    check_scope(|name| row[name].as_str().unwrap_or_default().to_owned())
}
