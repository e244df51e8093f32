//! Reports that a unit may have started, ended or changed its status, so that the next step does not wait for its interval.

use std::collections::BTreeSet;
use std::ffi::CStr;
use std::io;
use std::mem::MaybeUninit;
use std::path::Path;

use corediscover_host::files::create_private_folder;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::net::unix::pipe::Receiver;

use super::observer::INVOCATIONS;
use crate::run_files::STATUS_DIRECTORY;

/// Has room for an event with the longest file name.
const BUFFER_BYTES: usize = 4096;

/// Without inotify, whose instances are limited, there are no events, and the steps keep to their interval.
pub(super) struct UnitEvents(Option<Receiver>);

impl UnitEvents {
    pub(super) fn open() -> Self {
        let events = watch()
            .inspect_err(|error| tracing::warn!("cannot watch the units, so they are polled: {error:#}"));
        Self(events.ok())
    }

    /// Waits for an event of one of these units since the last call.
    pub(super) async fn next(&self, units: &BTreeSet<String>) {
        if let Some(events) = &self.0
            && until_event(events, units).await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }
}

async fn until_event(events: &Receiver, units: &BTreeSet<String>) -> io::Result<()> {
    let is_relevant = |event: inotify::Event<'_>| {
        // An event without a name reports that others were lost.
        let name = event.file_name().map(CStr::to_string_lossy);
        name.is_none_or(|name| units.contains(name.trim_start_matches("invocation:")))
    };
    let mut has_event = false;
    while !has_event {
        events.readable().await?;
        let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
        let mut reader = inotify::Reader::new(events, &mut buffer);
        loop {
            match events.try_io(|| Ok(is_relevant(reader.next()?))) {
                Ok(is_relevant) => has_event |= is_relevant,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

fn watch() -> anyhow::Result<Receiver> {
    let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    create_private_folder(Path::new(STATUS_DIRECTORY))?;
    // A status is renamed into place. An old systemd has no invocation links.
    inotify::add_watch(&events, STATUS_DIRECTORY, WatchFlags::MOVED_TO)?;
    if Path::new(INVOCATIONS).exists() {
        inotify::add_watch(&events, INVOCATIONS, WatchFlags::MOVED_TO | WatchFlags::DELETE)?;
    }
    // The descriptor reads like a pipe, and tokio has no other safe wrapper for it.
    Ok(Receiver::from_owned_fd_unchecked(events)?)
}
