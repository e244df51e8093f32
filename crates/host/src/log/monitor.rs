//! Who follows the log while it is written (`/v1/agent/monitor`). Without anybody, nothing is formatted for it.

use std::io::{self, Write};
use std::task::{Context, Poll};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::{EnvFilter, Layer as _, Registry, reload};

use super::{Output, Verbosity, lines};

/// Lines that wait for a slow reader; any more are lost for it (Consul's number).
const LINES_WAITING_MAX: usize = 512;

/// The readers of one form of lines. There is one log in a process, so there is one list for each form.
struct Readers {
    all: Mutex<List>,
    /// Formats what the most curious reader wants. Held while it is changed, so that changes take effect in their order.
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
        // Fails only when the log has ended, and then there is nothing to follow.
        drop(handle.reload(wanted));
    }
}

fn nothing() -> EnvFilter {
    EnvFilter::new("off")
}

/// The lines of the log from now on, for one reader. Dropping it ends that.
pub struct Monitor {
    readers: &'static Readers,
    number: u64,
    lines: mpsc::Receiver<Bytes>,
}

impl Monitor {
    /// The next line with its end.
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

/// Follows the log at any level, whatever the log's own is.
pub fn follow(verbosity: Verbosity, json: bool) -> Monitor {
    if json { JSON.add(verbosity) } else { TEXT.add(verbosity) }
}

/// The parts of the log that serve readers.
pub(super) fn layers() -> Vec<Output> {
    [(&TEXT, false), (&JSON, true)]
        .map(|(readers, json)| {
            let (filter, handle) = reload::Layer::new(nothing());
            *readers.filter.lock() = Some(handle);
            lines(json, To(readers)).with_filter(filter).boxed()
        })
        .into()
}

/// Writes to all readers.
struct To(&'static Readers);

impl To {
    fn line(&self, wants: impl Fn(&Reader) -> bool) -> Line {
        let all = self.0.all.lock();
        Line(all.readers.iter().filter(|reader| wants(reader)).map(|reader| reader.lines.clone()).collect())
    }
}

impl<'a> MakeWriter<'a> for To {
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
            // A reader that is too slow or gone misses the line; the log waits for nobody.
            drop(reader.try_send(bytes.clone()));
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
