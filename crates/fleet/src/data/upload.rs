//! Copies a file or directory from the workstation to a machine, as the first data of a service.

use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use corediscover_scheduler::model::unit_data::Store;

use super::location::Location;
use super::remote::{call, stream};
use super::request::Request;
use super::staging::Staging;
use super::{activation, archive, tree, users};
use crate::Machine;

impl Machine {
    /// The data appears completely or not at all, and never replaces any. `id` is as for a move.
    pub fn upload(&self, source: &Path, store: &Store, id: &str) -> Result<()> {
        let source = source.canonicalize().with_context(|| format!("cannot read {}", source.display()))?;
        let (id, store) = (id.to_owned(), store.clone());
        let begin =
            Request::BeginUpload { id: id.clone(), store: store.clone(), is_directory: source.is_dir() };
        call::<()>(self, &begin, &|| false)?;
        let (reader, writer) = std::io::pipe().context("cannot create a pipe")?;
        let receive = Request::Receive { id: id.clone(), store: store.clone() };
        let (received, sent) = std::thread::scope(|scope| {
            let sent = scope.spawn(|| archive::create(&source, Stdio::from(writer)));
            let received = stream(self, &receive, Some(reader.as_fd()), &|| false, &mut |_| Ok(()));
            // This unblocks tar if the machine has stopped reading.
            drop(reader);
            (received, sent.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });
        // Each side's failure makes the other side fail too, so both causes are shown.
        let result = match (sent, received) {
            (Err(local), Err(remote)) => Err(remote.context(format!("{local:#}"))),
            (sent, received) => sent.and(received),
        };
        if result.is_err() {
            drop(call::<()>(self, &Request::Discard { stores: vec![store] }, &|| false));
            return result;
        }
        call(self, &Request::FinishUpload { id, store }, &|| false)
    }
}

/// Creates the staging directory on the machine.
pub(super) fn begin(store: &Store, id: &str, is_directory: bool) -> Result<()> {
    let location = Location::of(store)?;
    let parent = location.work_directory();
    std::fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    Staging::create(&location, id, is_directory).map(drop)
}

/// Puts the received data in place on the machine.
pub(super) fn finish(store: &Store, id: &str) -> Result<()> {
    let location = Location::of(store)?;
    let is_empty_file = location.path.metadata().is_ok_and(|found| found.is_file() && found.len() == 0);
    ensure!(is_empty_file || !tree::has_data(&location.path)?, "{store} has received other data meanwhile");
    // A running container would keep the directory that the upload replaces.
    users::check_unused(std::slice::from_ref(&location))?;
    Staging::open(&location, id)?.mark_verified()?;
    activation::activate(&[location], id).map(drop)
}
