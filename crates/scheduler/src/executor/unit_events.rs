//! Reports that a unit may have started, ended or changed its status, so that the next step does not wait for its interval.

use std::path::Path;

use corediscover_host::files::create_private_folder;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::io::AsyncReadExt as _;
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

    /// Waits for an event since the last call.
    pub(super) async fn next(&mut self) {
        let mut buffer = [0; BUFFER_BYTES];
        if let Some(events) = &mut self.0
            && events.read(&mut buffer).await.is_ok()
        {
            while events.try_read(&mut buffer).is_ok_and(|count| count > 0) {}
        } else {
            std::future::pending::<()>().await;
        }
    }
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
