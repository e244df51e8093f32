//! Logs through journald's native protocol, which makes each field of an event searchable:
//! `journalctl MEMBER=web-1`.
//!
//! A datagram holds `NAME=value` lines. If a value contains a newline, the name is on a line of its own,
//! followed by the length in eight bytes and the value.
//!
//! tracing-journald 0.3.2 cannot replace this writer. Its `MESSAGE` is the event's message without the fields
//! (`EventVisitor` in its `src/lib.rs`), it has no option to format that field, and `journalctl` prints no other field
//! of an event by default. An operator would read `member failed` instead of `member failed member="web-1"`, and errors
//! would lose their `error=` part. Its options do cover our field names, priorities and identifier.

use std::fmt;
use std::os::unix::net::UnixDatagram;

use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::FormatFields as _;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::Context;

use super::IDENTIFIER;
use super::syslog::severity;

const SOCKET: &str = "/run/systemd/journal/socket";
/// The variable in which systemd passes the `device:inode` of the stderr stream that it connected to the
/// journal.
const STREAM: &str = "JOURNAL_STREAM";
/// Maximum length of a value in bytes. The kernel accepts datagrams of up to about 200 KiB.
const VALUE_BYTES_MAX: usize = 48 << 10;

/// The connection to the journal.
pub(super) struct Journal(UnixDatagram);

impl Journal {
    /// The journal, if standard error goes there.
    pub(super) fn of_standard_error() -> Option<Self> {
        let stream = std::env::var(STREAM).ok()?;
        let stderr = rustix::fs::fstat(std::io::stderr()).ok()?;
        if stream != format!("{}:{}", stderr.st_dev, stderr.st_ino) {
            return None;
        }
        let socket = UnixDatagram::unbound().ok()?;
        socket.connect(SOCKET).ok()?;
        Some(Self(socket))
    }
}

impl<S: Subscriber> Layer<S> for Journal {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        // The line is lost while journald restarts, as it would be on standard error.
        drop(self.0.send(&entry(event)));
    }
}

fn entry(event: &Event<'_>) -> Vec<u8> {
    let metadata = event.metadata();
    let mut text = String::new();
    let written = DefaultFields::new().format_fields(Writer::new(&mut text), event);
    let mut entry = Entry(Vec::with_capacity(512));
    entry.put("MESSAGE", if written.is_ok() { &text } else { metadata.name() });
    entry.put("PRIORITY", &severity(*metadata.level()).to_string());
    entry.put("SYSLOG_IDENTIFIER", IDENTIFIER);
    entry.put("TARGET", metadata.target());
    event.record(&mut entry);
    entry.0
}

struct Entry(Vec<u8>);

impl Entry {
    fn put(&mut self, name: &str, value: &str) {
        let mut end = value.len().min(VALUE_BYTES_MAX);
        while !value.is_char_boundary(end) {
            end -= 1;
        }
        let value = &value[..end];
        self.0.extend_from_slice(name.as_bytes());
        if value.contains('\n') {
            self.0.push(b'\n');
            self.0.extend_from_slice(&(value.len() as u64).to_le_bytes());
        } else {
            self.0.push(b'=');
        }
        self.0.extend_from_slice(value.as_bytes());
        self.0.push(b'\n');
    }

    /// Adds a field of the event, converting its name to the characters that the journal allows.
    fn put_field(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            return;
        }
        let letter =
            |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_uppercase() } else { '_' };
        let name: String = field.name().chars().map(letter).collect();
        self.put(name.trim_start_matches('_'), value);
    }
}

impl Visit for Entry {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put_field(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put_field(field, value);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use tracing_subscriber::layer::SubscriberExt as _;

    use super::Journal;

    #[test]
    fn entry_contains_the_message_and_every_field() {
        let (journal, reader) = UnixDatagram::pair().unwrap();
        let log = tracing_subscriber::registry().with(Journal(journal));
        tracing::subscriber::with_default(log, || {
            tracing::error!(member = "web-1", reason = "a\nb", "member failed");
        });
        let mut buffer = [0; 1024];
        let length = reader.recv(&mut buffer).unwrap();
        let entry = String::from_utf8_lossy(&buffer[..length]).into_owned();
        for part in [
            "MESSAGE=member failed member=\"web-1\" reason=\"a\\nb\"\n",
            "\nPRIORITY=3\nSYSLOG_IDENTIFIER=corediscover\n",
            "\nMEMBER=web-1\n",
            "\nREASON\n\u{3}\0\0\0\0\0\0\0a\nb\n",
        ] {
            assert!(entry.contains(part), "{part:?}\n{entry:?}");
        }
    }
}
