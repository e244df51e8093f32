//! HAProxy's limits and timeouts. As with haproxy-consul, they can be set through KV entries.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

/// The prefix of the KV entries.
pub const LIMIT_KEYS: &str = "service/haproxy/";
/// The entries below [`LIMIT_KEYS`] that [`Limits::read`] uses.
pub(super) const LIMIT_NAMES: [&str; 4] =
    ["maxconn", "timeouts/connect", "timeouts/client", "timeouts/server"];
/// Default maximum number of concurrent connections.
const CONNECTIONS: u32 = 20_000;
/// The highest connection limit that a KV entry may set.
const CONNECTIONS_MAX: u32 = 1_000_000;
/// The longest timeout that HAProxy accepts, in microseconds: 24.8 days.
const TIME_MAX: u64 = 2_147_483_647_000;
/// HAProxy's time units, in microseconds. A time without a unit is in milliseconds.
const UNITS: &[(&str, u64)] = &[
    ("", 1_000),
    ("us", 1),
    ("ms", 1_000),
    ("s", 1_000_000),
    ("m", 60_000_000),
    ("h", 3_600_000_000),
    ("d", 86_400_000_000),
];

/// Limits and timeouts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of concurrent connections.
    pub connections: u32,
    /// Timeout for connecting to an instance. The default is longer than TCP's initial retransmission timeout.
    pub connect: String,
    /// Client inactivity timeout.
    pub client: String,
    /// Instance inactivity timeout.
    pub server: String,
}

impl Default for Limits {
    fn default() -> Self {
        let time = str::to_owned;
        Self { connections: CONNECTIONS, connect: time("2s"), client: time("50s"), server: time("50s") }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    key: String,
    value: Option<String>,
}

/// The names and values of the entries below [`LIMIT_KEYS`] that are not empty.
pub(super) fn entries(body: &[u8]) -> serde_json::Result<impl Iterator<Item = (String, String)>> {
    let all = serde_json::from_slice::<Option<Vec<Entry>>>(body)?.unwrap_or_default();
    Ok(all.into_iter().filter_map(|Entry { key, value }| {
        let bytes = STANDARD.decode(value?).ok()?;
        let text = String::from_utf8_lossy(&bytes).trim().to_owned();
        Some((key.strip_prefix(LIMIT_KEYS)?.to_owned(), text)).filter(|(_, text)| !text.is_empty())
    }))
}

impl Limits {
    /// Parses the entries under [`LIMIT_KEYS`] from `GET /v1/kv/…?recurse`. Also returns a message for each
    /// invalid entry.
    ///
    /// # Errors
    /// If the body does not match the API's format.
    pub fn read(body: &[u8]) -> serde_json::Result<(Self, Vec<String>)> {
        let (mut limits, mut faults) = (Self::default(), Vec::new());
        for (name, text) in entries(body)? {
            let key = format!("{LIMIT_KEYS}{name}");
            let time = match name.as_str() {
                "maxconn" => {
                    match text.parse::<u32>() {
                        Ok(number) if (1..=CONNECTIONS_MAX).contains(&number) => limits.connections = number,
                        _ => faults.push(format!(
                            "the KV entry {key} is {text:?}, which is not a valid number of connections"
                        )),
                    }
                    continue;
                }
                "timeouts/connect" => &mut limits.connect,
                "timeouts/client" => &mut limits.client,
                "timeouts/server" => &mut limits.server,
                _ => continue,
            };
            if is_time(&text) {
                *time = text;
            } else {
                faults.push(format!(
                    "the KV entry {key} is {text:?}, which is not a duration of at most 24d, such as 50s"
                ));
            }
        }
        Ok((limits, faults))
    }
}

fn is_time(text: &str) -> bool {
    let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let unit = UNITS.iter().find(|(name, _)| *name == unit);
    let time = unit.and_then(|(_, size)| number.parse::<u64>().ok()?.checked_mul(*size));
    time.is_some_and(|time| time <= TIME_MAX)
}

#[cfg(test)]
mod tests {
    use super::{Limits, is_time};

    #[test]
    fn haproxy_consul_keys_set_limits_and_invalid_values_are_ignored() {
        let body = br#"[
            {"Key": "service/haproxy/maxconn", "Value": "MjU2"},
            {"Key": "service/haproxy/timeouts/client", "Value": "MW0K"},
            {"Key": "service/haproxy/timeouts/server", "Value": "MXMKbG9nIHg="},
            {"Key": "service/haproxy/timeouts/connect", "Value": null},
            {"Key": "service/haproxy/other", "Value": "eA=="}
        ]"#;
        let (limits, faults) = Limits::read(body).unwrap();
        assert_eq!(limits, Limits { connections: 256, client: "1m".to_owned(), ..Limits::default() });
        assert_eq!(
            faults,
            [
                r#"the KV entry service/haproxy/timeouts/server is "1s\nlog x", which is not a duration of at most 24d, such as 50s"#
            ]
        );
        assert_eq!(Limits::read(b"[]").unwrap(), (Limits::default(), Vec::new()));
    }

    #[test]
    fn accepts_the_same_durations_as_haproxy() {
        for text in ["0", "500", "2000us", "2147483647", "24d", "596h"] {
            assert!(is_time(text), "{text}");
        }
        for text in ["", "s", "1w", "1.5s", "-1s", "2147483648", "25d", "597h", "99999999999999999999"] {
            assert!(!is_time(text), "{text}");
        }
    }
}
