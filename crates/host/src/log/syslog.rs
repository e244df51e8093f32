//! Sends log lines to the local syslog daemon.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::Context as _;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::IDENTIFIER;

/// The daemon's socket.
const SOCKET: &str = "/dev/log";
/// Errors that mean that the daemon has exited. A restarted daemon has a new socket.
const GONE: [io::ErrorKind; 2] = [io::ErrorKind::ConnectionRefused, io::ErrorKind::NotConnected];
/// Facility names, indexed by number. The unnamed facilities are not for applications.
const FACILITIES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP", "",
    "", "", "", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4", "LOCAL5", "LOCAL6", "LOCAL7",
];

/// A syslog facility.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Facility(u8);

impl Default for Facility {
    /// Consul's `LOCAL0`.
    fn default() -> Self {
        Self(16)
    }
}

/// The error for an unknown facility name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid syslog facility: {0}")]
pub struct NoFacility(String);

impl FromStr for Facility {
    type Err = NoFacility;
    fn from_str(text: &str) -> Result<Self, NoFacility> {
        let number = FACILITIES.iter().position(|name| !name.is_empty() && name.eq_ignore_ascii_case(text));
        number
            .and_then(|number| u8::try_from(number).ok())
            .map(Self)
            .ok_or_else(|| NoFacility(text.to_owned()))
    }
}

/// The numeric severity of a level in syslog and the journal.
pub(super) fn severity(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    }
}

/// The connection to the daemon.
pub(super) struct Syslog {
    socket: UnixDatagram,
    path: PathBuf,
    facility: Facility,
}

impl Syslog {
    pub(super) fn open(facility: Facility) -> anyhow::Result<Self> {
        Self::open_at(Path::new(SOCKET), facility)
    }

    fn open_at(path: &Path, facility: Facility) -> anyhow::Result<Self> {
        let socket = UnixDatagram::unbound().context("cannot create a socket")?;
        socket.connect(path).with_context(|| format!("no syslog daemon listens on {}", path.display()))?;
        // A hung daemon must not block the agent.
        socket.set_nonblocking(true).context("cannot set up the socket")?;
        Ok(Self { socket, path: path.to_owned(), facility })
    }
}

/// Sends one line.
pub(super) struct Line<'a> {
    syslog: &'a Syslog,
    priority: u8,
}

impl Write for Line<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut message = format!("<{}>{IDENTIFIER}[{}]: ", self.priority, std::process::id()).into_bytes();
        message.extend_from_slice(line.trim_ascii_end());
        let Syslog { socket, path, .. } = self.syslog;
        let mut sent = socket.send(&message);
        if sent.as_ref().is_err_and(|error| GONE.contains(&error.kind())) {
            socket.connect(path)?;
            sent = socket.send(&message);
        }
        sent.map(|_| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Syslog {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line { syslog: self, priority: self.facility.0 * 8 + severity(Level::INFO) }
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> Line<'a> {
        Line { syslog: self, priority: self.facility.0 * 8 + severity(*metadata.level()) }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::net::UnixDatagram;

    use tracing_subscriber::fmt::MakeWriter as _;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::{Facility, Syslog};

    #[test]
    fn message_contains_priority_program_and_text() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let daemon = UnixDatagram::bind(&path).unwrap();
        let syslog = Syslog::open_at(&path, "local3".parse().unwrap()).unwrap();
        let layer = tracing_subscriber::fmt::layer().with_ansi(false).without_time().with_writer(syslog);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::warn!(member = "web-1", "member failed");
        });
        let mut buffer = [0; 1024];
        let length = daemon.recv(&mut buffer).unwrap();
        let line = std::str::from_utf8(&buffer[..length]).unwrap();
        let start = format!("<156>corediscover[{}]: ", std::process::id());
        assert!(line.starts_with(&start) && line.ends_with("member failed member=\"web-1\""), "{line}");
    }

    #[test]
    fn reconnects_after_the_daemon_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let first = UnixDatagram::bind(&path).unwrap();
        let syslog = Syslog::open_at(&path, Facility::default()).unwrap();
        drop(first);
        std::fs::remove_file(&path).unwrap();
        assert!(syslog.make_writer().write_all(b"lost").is_err(), "no daemon is listening");
        let second = UnixDatagram::bind(&path).unwrap();
        syslog.make_writer().write_all(b"back").unwrap();
        let mut buffer = [0; 64];
        let length = second.recv(&mut buffer).unwrap();
        assert!(buffer[..length].ends_with(b": back"));
    }

    #[test]
    fn facilities_have_consuls_names() {
        assert_eq!("LOCAL0".parse(), Ok(Facility::default()));
        assert_eq!("daemon".parse(), Ok(Facility(3)));
        assert_eq!("".parse::<Facility>().unwrap_err().to_string(), "invalid syslog facility: ");
    }
}
