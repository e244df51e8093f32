//! The steps of a copy, as the workstation runs them.

use std::io::Write as _;
use std::os::fd::AsFd as _;

use anyhow::{Context as _, Result};
use corediscover_base::shell::quote;
use corediscover_host::hint::fault;
use corediscover_scheduler::model::unit_data::Store;

use super::checks::{self, outermost};
use super::facts::Facts;
use super::location::describe;
use super::remote::{Interrupt, Pair, call, stream};
use super::request::Request;
use crate::Machine;

/// One attempt to copy `stores`.
pub(crate) struct DataCopy<'a> {
    pub(crate) source: &'a Machine,
    pub(crate) target: &'a Machine,
    pub(crate) stores: &'a [Store],
    /// Up to 64 letters, digits and hyphens.
    pub(crate) id: &'a str,
}

impl DataCopy<'_> {
    /// Checks that the copy can work, and returns the data's size on disk. It changes nothing, so the units may run.
    pub(crate) fn check(&self) -> Result<u64> {
        self.source.check_root()?;
        self.target.check_root()?;
        Ok(self.inspect(&self.pair(&|| false))?.iter().map(|facts| facts.usage.bytes).sum())
    }

    /// The running containers on the source that mount a store.
    pub(crate) fn users(&self) -> Result<Vec<String>> {
        call(self.source, &Request::Containers { stores: self.stores.to_vec() }, &|| false)
    }

    /// Copies the data to staging directories, and verifies it. `progress` receives the total number of bytes sent,
    /// which includes tar's headers and can therefore exceed the result of [`Self::check`].
    pub(crate) fn stage(&self, progress: &(dyn Fn(u64) + Sync), is_interrupted: Interrupt<'_>) -> Result<()> {
        let pair = self.pair(is_interrupted);
        let prepare = Request::Prepare { id: self.id.to_owned(), sources: self.inspect(&pair)? };
        pair.run(|_| Ok(()), |stop| call::<()>(self.target, &prepare, stop))?;
        let stores = outermost(self.stores);
        let mut sent = 0;
        for store in &stores {
            sent += self
                .transmit(&pair, store, &|bytes| progress(sent + bytes))
                .with_context(|| format!("cannot copy {}", describe(store)))?;
        }
        // The digests come last, so that they also reveal a change to one store while another was being copied.
        for store in &stores {
            let digest = |id| Request::Digest { id, store: store.clone() };
            let (original, copy) = pair.call::<String>(&digest(None), &digest(Some(self.id.to_owned())))?;
            if original != copy {
                return Err(fault(
                    format!("the copy of {} differs from the original", describe(store)),
                    "stop everything else that writes to it, and check that the target's file system supports \
                     owners, extended attributes and times in nanoseconds",
                ));
            }
        }
        call(self.target, &Request::MarkVerified { id: self.id.to_owned(), stores }, is_interrupted)
    }

    /// Puts the staged data in place. Returns the paths at which the target's earlier data was set aside.
    ///
    /// It fails if another attempt has begun to stage since this one did. The target cannot know which attempt is
    /// newer, so the caller must check between [`Self::stage`] and this call that its transfer still exists.
    pub(crate) fn activate(&self) -> Result<Vec<String>> {
        call(
            self.target,
            &Request::Activate { id: self.id.to_owned(), stores: outermost(self.stores) },
            &|| false,
        )
    }

    /// Removes the staging directories of all attempts.
    pub(crate) fn discard(target: &Machine, stores: &[Store]) -> Result<()> {
        call(target, &Request::Discard { stores: outermost(stores) }, &|| false)
    }

    /// The shell commands with which root can delete the old copy.
    pub(crate) fn removal_commands(stores: &[Store]) -> Vec<String> {
        let command = |store: &Store| match store {
            Store::Volume { engine, name } => format!("{} volume rm {}", quote(engine), quote(name)),
            Store::Path(path) => format!("rm -rf {}", quote(path)),
        };
        outermost(stores).iter().map(command).collect()
    }

    fn pair<'a>(&'a self, is_interrupted: Interrupt<'a>) -> Pair<'a> {
        Pair { source: self.source, target: self.target, is_interrupted }
    }

    /// Compares the machines, and returns the source's facts.
    fn inspect(&self, pair: &Pair<'_>) -> Result<Vec<Facts>> {
        let (sources, targets) = pair.call::<Vec<Facts>>(
            &Request::Inspect { stores: self.stores.to_vec(), is_source: true },
            &Request::Inspect { stores: self.stores.to_vec(), is_source: false },
        )?;
        // The source's response must not choose the paths that the target writes to.
        let is_complete = |all: &[Facts]| all.iter().map(|facts| &facts.store).eq(&outermost(self.stores));
        anyhow::ensure!(
            is_complete(&sources) && is_complete(&targets),
            "a machine reported other data than was requested"
        );
        checks::compare(&sources, &targets, &self.target.target.name)?;
        Ok(sources)
    }

    /// Streams one store, and returns the size of its archive. The pipe and the SSH windows bound the memory.
    fn transmit(&self, pair: &Pair<'_>, store: &Store, progress: &(dyn Fn(u64) + Sync)) -> Result<u64> {
        let (reader, mut writer) = std::io::pipe().context("cannot create a pipe")?;
        let send = Request::Send { store: store.clone() };
        let receive = Request::Receive { id: self.id.to_owned(), store: store.clone() };
        let mut sent = 0;
        let total = &mut sent;
        // Each closure owns its end of the pipe, so a side that has finished unblocks the other.
        pair.run(
            move |stop| {
                stream(self.source, &send, None, stop, &mut |bytes| {
                    writer.write_all(bytes).context("the target has stopped reading the archive")?;
                    *total += bytes.len() as u64;
                    progress(*total);
                    Ok(())
                })
            },
            move |stop| stream(self.target, &receive, Some(reader.as_fd()), stop, &mut |_| Ok(())),
        )?;
        Ok(sent)
    }
}
