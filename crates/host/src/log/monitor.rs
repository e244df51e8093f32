//! Streams the log to clients of `/v1/agent/monitor`. No lines are formatted for streaming while there are no
//! clients.

use std::io::{self, Write};
use std::task::{Context, Poll};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tracing::Metadata;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::{EnvFilter, Layer as _, Registry, reload};

use super::json::ConsulJson;
use super::text::ConsulText;
use super::{Output, Verbosity};

/// Maximum number of lines queued for a slow reader, which misses any further lines (the same as in Consul).
const LINES_WAITING_MAX: usize = 512;

/// The readers of one log format. A process has one log, so there is one global list per format.
struct Readers {
    all: Mutex<List>,
    /// The filter, set to the level of the most verbose reader. Locked during updates, so that they apply in
    /// order.
    filter: Mutex<Option<reload::Handle<EnvFilter, Registry>>>,
}

struct List {
    readers: Vec<Reader>,
    last: u64,
}

struct Reader {
    number: u64,
    verbosity: Verbosity,
    lines: mpsc::Sender<Bytes>,
}

static TEXT: Readers = Readers::new();
static JSON: Readers = Readers::new();

impl Readers {
    const fn new() -> Self {
        Self { all: Mutex::new(List { readers: Vec::new(), last: 0 }), filter: Mutex::new(None) }
    }

    fn add(&'static self, verbosity: Verbosity) -> Monitor {
        let (sender, lines) = mpsc::channel(LINES_WAITING_MAX);
        let number = {
            let mut all = self.all.lock();
            all.last += 1;
            let number = all.last;
            all.readers.push(Reader { number, verbosity, lines: sender });
            number
        };
        self.adapt();
        Monitor { readers: self, number, lines }
    }

    fn remove(&self, number: u64) {
        self.all.lock().readers.retain(|reader| reader.number != number);
        self.adapt();
    }

    fn adapt(&self) {
        let filter = self.filter.lock();
        let Some(handle) = &*filter else { return };
        let most = self.all.lock().readers.iter().map(|reader| reader.verbosity).max();
        let wanted = most.map_or_else(nothing, Verbosity::filter);
        // Fails only if logging has shut down, and then there is nothing to stream.
        drop(handle.reload(wanted));
    }
}

fn nothing() -> EnvFilter {
    EnvFilter::new("off")
}

/// A subscription to new log lines. Dropping it unsubscribes.
pub struct Monitor {
    readers: &'static Readers,
    number: u64,
    lines: mpsc::Receiver<Bytes>,
}

impl Monitor {
    /// Polls for the next line, including its newline.
    pub fn poll_line(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.lines.poll_recv(context)
    }
}

impl std::fmt::Debug for Monitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Monitor").field(&self.number).finish()
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.readers.remove(self.number);
    }
}

/// Subscribes to the log at the given level, independently of the configured log level.
pub fn follow(verbosity: Verbosity, json: bool) -> Monitor {
    if json { JSON.add(verbosity) } else { TEXT.add(verbosity) }
}

/// The tracing layers that feed the readers.
pub(super) fn layers() -> Vec<Output> {
    [(&TEXT, false), (&JSON, true)]
        .map(|(readers, json)| {
            let (filter, handle) = reload::Layer::new(nothing());
            *readers.filter.lock() = Some(handle);
            let lines = fmt::layer().with_ansi(false).with_writer(Fanout(readers));
            let lines: Output = if json {
                lines.event_format(ConsulJson).boxed()
            } else {
                lines.event_format(ConsulText).boxed()
            };
            lines.with_filter(filter).boxed()
        })
        .into()
}

/// Writes to all readers.
struct Fanout(&'static Readers);

impl Fanout {
    fn line(&self, wants: impl Fn(&Reader) -> bool) -> Line {
        let all = self.0.all.lock();
        Line(all.readers.iter().filter(|reader| wants(reader)).map(|reader| reader.lines.clone()).collect())
    }
}

impl<'a> MakeWriter<'a> for Fanout {
    type Writer = Line;

    fn make_writer(&'a self) -> Line {
        self.line(|_| true)
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> Line {
        self.line(|reader| reader.verbosity.includes(metadata))
    }
}

/// The readers that get a line.
struct Line(Vec<mpsc::Sender<Bytes>>);

impl Write for Line {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let bytes = Bytes::copy_from_slice(line);
        for reader in &self.0 {
            // A slow or disconnected reader misses the line; logging never blocks.
            drop(reader.try_send(bytes.clone()));
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
