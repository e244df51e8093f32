//! The settings in the KV entries that haproxy-consul does not have.

use corediscover_base::address::networks::Network;

use super::limits::{LIMIT_KEYS, LIMIT_NAMES, entries};

const NAMES: [&str; 4] = ["trusted-proxies", "ipv6", "http2", "log-requests"];
/// HAProxy compares the sender of each request with these networks.
const TRUSTED_MAX: usize = 256;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Preferences {
    /// The networks of the proxies whose forwarding headers are kept.
    pub(crate) trusted_proxies: Vec<String>,
    /// Overrides the flag `--ipv6`.
    pub(crate) ipv6: Option<bool>,
    /// Whether TLS clients are offered HTTP/2. The default depends on HAProxy's version.
    pub(crate) http2: Option<bool>,
    pub(crate) logs_requests: bool,
}

impl Preferences {
    /// Parses the same response as [`super::Limits::read`], and adds a message for each invalid or unknown entry to `faults`.
    pub(crate) fn read(body: &[u8], faults: &mut Vec<String>) -> serde_json::Result<Self> {
        let mut found = Self::default();
        for (name, text) in entries(body)? {
            let switch = || text.parse().map_err(|_| format!("{text:?} is neither true nor false"));
            let result = match name.as_str() {
                "trusted-proxies" => networks(&text, faults).map(|networks| found.trusted_proxies = networks),
                "ipv6" => switch().map(|is_on| found.ipv6 = Some(is_on)),
                "http2" => switch().map(|is_on| found.http2 = Some(is_on)),
                "log-requests" => switch().map(|is_on| found.logs_requests = is_on),
                _ if LIMIT_NAMES.contains(&name.as_str()) => Ok(()),
                _ => Err(format!("the settings are {}, {}", NAMES.join(", "), LIMIT_NAMES.join(", "))),
            };
            if let Err(reason) = result {
                faults.push(format!("the KV entry {LIMIT_KEYS}{} is ignored: {reason}", name.escape_debug()));
            }
        }
        Ok(found)
    }
}

/// Skips invalid words, because a typing error must not end the trust in the other proxies.
fn networks(text: &str, faults: &mut Vec<String>) -> Result<Vec<String>, String> {
    let words: Vec<&str> =
        text.split(|one: char| one == ',' || one.is_whitespace()).filter(|word| !word.is_empty()).collect();
    if words.len() > TRUSTED_MAX {
        return Err(format!("it is limited to {TRUSTED_MAX} networks"));
    }
    let mut valid = Vec::new();
    for word in words {
        match normalised(word) {
            Some(network) => valid.push(network),
            None => faults.push(format!(
                "{word:?} in the KV entry {LIMIT_KEYS}trusted-proxies is ignored: it is not an address or a network \
                 such as 10.0.0.0/8"
            )),
        }
    }
    Ok(valid)
}

/// An address or a network, in the form that HAProxy reads.
pub(super) fn normalised(text: &str) -> Option<String> {
    let base = text.parse::<Network>().ok()?.base();
    Some(match text.split_once('/') {
        Some((_, bits)) => format!("{base}/{}", bits.parse::<u8>().ok()?),
        None => base.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::Preferences;

    fn read(key: &str, value: &str) -> (Preferences, String) {
        let body =
            serde_json::json!([{"Key": format!("service/haproxy/{key}"), "Value": STANDARD.encode(value)}]);
        let mut faults = Vec::new();
        (Preferences::read(body.to_string().as_bytes(), &mut faults).unwrap(), faults.concat())
    }

    #[test]
    fn invalid_proxy_is_reported_and_the_others_stay_trusted() {
        let (found, fault) = read("trusted-proxies", "lb.test 10.0.0.0/8");
        assert_eq!(found.trusted_proxies, ["10.0.0.0/8"]);
        assert!(fault.starts_with(r#""lb.test" in the KV entry"#), "{fault}");
    }

    #[test]
    fn invalid_entry_is_reported_and_trusts_nobody() {
        assert_eq!(read("trusted-proxies", "10.1.2.3/8,\r\n::1 ").0.trusted_proxies, ["10.0.0.0/8", "::1"]);
        assert_eq!(read("timeouts/server", "1m").1, "");
        for (key, value, reason) in [
            ("trusted-proxies", "lb.test", "not an address"),
            ("trusted-proxies", &"::1 ".repeat(257), "limited to 256"),
            ("ipv6", "yes", "neither true nor false"),
            ("trusted_proxies\n", "::1", r"trusted_proxies\n is ignored: the settings are trusted-proxies, "),
        ] {
            let (found, fault) = read(key, value);
            assert!(found == Preferences::default() && fault.contains(reason), "{fault}");
        }
    }
}
