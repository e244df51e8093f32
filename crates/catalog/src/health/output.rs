//! Output messages of checks, which match Consul's byte for byte.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::time::Duration;

use corediscover_base::duration;

use crate::state::Status;

/// Default limit for the output of a check, in bytes (Consul's `check_output_max_size`).
pub const OUTPUT_BYTES_MAX: usize = 4096;
/// `User-Agent` of HTTP checks.
pub const USER_AGENT: &str = "Consul Health Check";
/// Default `Accept` header of HTTP checks.
pub const ACCEPT: &str = "text/plain, text/*, */*";

/// Truncates the output of a TTL update to its first `max` bytes and appends a note.
pub fn cap_head(output: &str, max: usize) -> String {
    if output.len() <= max {
        return output.to_owned();
    }
    let kept = &output[..output.floor_char_boundary(max)];
    format!("{kept} ... (captured {max} of {} bytes)", output.len())
}

/// Keeps the last bytes of a stream.
#[derive(Debug)]
pub struct Tail {
    max: usize,
    bytes: VecDeque<u8>,
    total: usize,
}

impl Tail {
    /// Keeps up to `max` bytes.
    pub fn new(max: usize) -> Self {
        Self { max, bytes: VecDeque::new(), total: 0 }
    }

    /// Adds the next part of the stream.
    pub fn push(&mut self, part: &[u8]) {
        self.total = self.total.saturating_add(part.len());
        let part = &part[part.len().saturating_sub(self.max)..];
        let surplus = (self.bytes.len() + part.len()).saturating_sub(self.max);
        self.bytes.drain(..surplus);
        self.bytes.extend(part);
    }

    /// The kept bytes as text. Invalid UTF-8 is replaced.
    pub fn into_text(self) -> String {
        let bytes: Vec<u8> = self.bytes.into();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Like `into_text`, but prefixed with a note if the output was truncated. Used for commands.
    pub fn into_captured(self) -> String {
        let (max, total) = (self.max, self.total);
        let text = self.into_text();
        if total > max { format!("Captured {max} of {total} bytes\n...\n{text}") } else { text }
    }
}

/// Why a probe failed, with the distinctions of Go's `net` package.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The connection was refused.
    Refused,
    /// No response before the timeout.
    TimedOut,
    /// The host name does not exist.
    NoSuchHost,
    /// The address has no port.
    MissingPort,
    /// Any other error.
    Other(String),
}

/// Output of a check that only connects; `how` is for example `TCP`.
pub fn connected(how: &str, address: &str) -> String {
    format!("{how} connect {address}: Success")
}

/// Formats a connection failure as Go does; `network` is `tcp` or `udp`.
pub fn dial_failure(network: &str, address: &str, failure: &Failure) -> String {
    match failure {
        Failure::Refused => format!("dial {network} {address}: connect: connection refused"),
        Failure::TimedOut => format!("dial {network} {address}: i/o timeout"),
        Failure::NoSuchHost => {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            format!("dial {network}: lookup {host}: no such host")
        }
        Failure::MissingPort => format!("dial {network}: address {address}: missing port in address"),
        Failure::Other(reason) => format!("dial {network} {address}: {reason}"),
    }
}

/// Maps an exit code to a status, following the Nagios plugin convention. `code` is `None` if a signal killed
/// the command.
pub fn exit_status(code: Option<i64>) -> Status {
    match code {
        Some(0) => Status::Passing,
        Some(1) => Status::Warning,
        _ => Status::Critical,
    }
}

/// Output of a command that timed out, including what it printed.
pub fn timed_out(timeout: Duration, output: &str) -> String {
    let between = if output.is_empty() { "" } else { "\n\n" };
    format!("Timed out ({}) running check{between}{output}", duration::format(timeout))
}

/// Output of an HTTP check that got a response; `status` is for example `200 OK`.
pub fn http_answer(method: &str, url: &str, status: &str, body: &str) -> String {
    format!("HTTP {method} {}: {status} Output: {body}", without_password(url))
}

/// Output of an HTTP check that got no response; `address` is the URL's `host:port`.
pub fn http_failure(method: &str, url: &str, address: &str, failure: &Failure) -> String {
    let method = title_case(method);
    let reason = match failure {
        Failure::TimedOut => {
            "context deadline exceeded (Client.Timeout exceeded while awaiting headers)".to_owned()
        }
        Failure::Other(reason) => reason.clone(),
        failure => dial_failure("tcp", address, failure),
    };
    format!("{method} \"{}\": {reason}", without_password(url))
}

/// Masks the password in a URL as Go does, because anyone who can read the catalog sees check output.
fn without_password(url: &str) -> Cow<'_, str> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let host_end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let user = rest[..host_end].rsplit_once('@').map_or("", |(user, _)| user);
    match user.split_once(':') {
        Some((name, _)) => Cow::Owned(format!("{scheme}://{name}:***{}", &rest[user.len()..])),
        None => Cow::Borrowed(url),
    }
}

/// Maps an HTTP status code: 2xx is passing, 429 (Too Many Requests) is warning, and anything else is critical.
pub fn http_status(code: u16) -> Status {
    match code {
        200..=299 => Status::Passing,
        429 => Status::Warning,
        _ => Status::Critical,
    }
}

/// Formats the method as Go does in its errors: `Get`, `Post`, ….
fn title_case(method: &str) -> String {
    let mut letters = method.chars();
    letters.next().map_or_else(String::new, |first| {
        first.to_uppercase().chain(letters.flat_map(char::to_lowercase)).collect()
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{
        Failure, Tail, cap_head, connected, dial_failure, exit_status, http_answer, http_failure,
        http_status, timed_out,
    };
    use crate::state::Status;

    #[test]
    fn long_reports_are_truncated_with_a_note() {
        assert_eq!(cap_head("short", 4096), "short");
        let want = format!("{} ... (captured 4096 of 5000 bytes)", "x".repeat(4096));
        assert_eq!(cap_head(&"x".repeat(5000), 4096), want);
        assert_eq!(cap_head("aé", 2), "a ... (captured 2 of 3 bytes)");
    }

    #[test]
    fn a_tail_keeps_the_last_bytes() {
        let mut tail = Tail::new(4);
        for part in ["ab", "cd", "e", "", "0123456789"] {
            tail.push(part.as_bytes());
        }
        tail.push(b"\xff");
        assert_eq!(tail.into_text(), "789\u{fffd}");
        for (max, want) in [(3, "abc"), (2, "Captured 2 of 3 bytes\n...\nbc")] {
            let mut tail = Tail::new(max);
            tail.push(b"abc");
            assert_eq!(tail.into_captured(), want);
        }
    }

    #[test]
    fn messages_match_consul() {
        assert_eq!(connected("TCP+TLS", "127.0.0.1:80"), "TCP+TLS connect 127.0.0.1:80: Success");
        let failures = [
            (Failure::Refused, "dial tcp h:1: connect: connection refused"),
            (Failure::TimedOut, "dial tcp h:1: i/o timeout"),
            (Failure::NoSuchHost, "dial tcp: lookup h: no such host"),
            (Failure::MissingPort, "dial tcp: address h:1: missing port in address"),
            (Failure::Other("odd".to_owned()), "dial tcp h:1: odd"),
        ];
        for (failure, want) in failures {
            assert_eq!(dial_failure("tcp", "h:1", &failure), want);
        }
        assert_eq!(timed_out(Duration::from_secs(90), ""), "Timed out (1m30s) running check");
        assert_eq!(timed_out(Duration::from_secs(1), "begun\n"), "Timed out (1s) running check\n\nbegun\n");
        assert_eq!(
            http_answer("GET", "http://h/", "200 OK", "fine\n"),
            "HTTP GET http://h/: 200 OK Output: fine\n"
        );
        assert_eq!(
            http_failure("GET", "http://h:1/", "h:1", &Failure::Refused),
            "Get \"http://h:1/\": dial tcp h:1: connect: connection refused"
        );
        assert_eq!(
            http_failure("POST", "http://h:1/", "h:1", &Failure::TimedOut),
            "Post \"http://h:1/\": context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
        );
    }

    #[test]
    fn url_password_is_masked() {
        for (url, shown) in [
            ("http://me:secret@h:1/x?a@b:c", "http://me:***@h:1/x?a@b:c"),
            ("https://me:a@b:c@h", "https://me:***@h"),
            ("http://me@h/", "http://me@h/"),
            ("http://h:1/a:b@c", "http://h:1/a:b@c"),
            ("nope", "nope"),
        ] {
            assert_eq!(http_answer("GET", url, "200 OK", ""), format!("HTTP GET {shown}: 200 OK Output: "));
            let refused = format!("Get \"{shown}\": dial tcp h:1: connect: connection refused");
            assert_eq!(http_failure("GET", url, "h:1", &Failure::Refused), refused);
        }
    }

    #[test]
    fn exit_codes_and_http_codes_map_to_statuses() {
        for (code, want) in [
            (Some(0), Status::Passing),
            (Some(1), Status::Warning),
            (Some(2), Status::Critical),
            (None, Status::Critical),
        ] {
            assert_eq!(exit_status(code), want, "{code:?}");
        }
        for (code, want) in [
            (200, Status::Passing),
            (299, Status::Passing),
            (302, Status::Critical),
            (429, Status::Warning),
            (503, Status::Critical),
        ] {
            assert_eq!(http_status(code), want, "{code}");
        }
    }
}
