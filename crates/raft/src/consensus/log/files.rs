//! Writes the segment files of the Raft log. Each group of jobs becomes one frame, one write and one fdatasync.
//!
//! This code has no clock and no thread of its own, so that a simulation can drive it.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use corediscover_host::disk::{is_full, may_fit};

use super::LogSettings;
use super::queue::Job;
use super::record::{self, ALIGNMENT, Marks, Record};
use super::recovery::RecoveredLog;
use super::room::{self, Room, Space};
use super::segment::{self, SECTOR_BYTES, Segment};
use crate::consensus::types::LogId;

/// A segment that is no longer written.
#[derive(Debug)]
pub(super) struct ClosedSegment {
    pub(super) path: PathBuf,
    /// The highest index of an entry that was ever in it.
    pub(super) highest: Option<u64>,
}

/// The segment that follows the active one.
enum NextSegment {
    /// Not created yet. Holds the error if creating it failed.
    Missing(Option<Arc<str>>),
    /// A thread is creating it. Holds the error of an earlier attempt, if any.
    Making(JoinHandle<io::Result<Segment>>, Option<Arc<str>>),
    Ready(Segment),
}

/// The open files of a log. After any error except a full disk they must not be used any more.
pub(super) struct Files {
    pub(super) settings: LogSettings,
    closed: VecDeque<ClosedSegment>,
    active: Segment,
    offset: u64,
    highest: Option<u64>,
    ordinal: u64,
    marks: Marks,
    next: NextSegment,
    buffer: Vec<u8>,
    /// No intact frame follows the last one yet, so damage to it would look like a torn write.
    unsealed: bool,
    /// The next segment could not be created although the disk reported enough space (a quota).
    made_in_vain: bool,
    /// Purged segments could not be removed because the disk was full.
    unremoved: bool,
}

impl Files {
    /// Resumes writing to a recovered log. Creates the first segment if there is none.
    ///
    /// # Errors
    /// When the disk reports an error.
    pub(super) fn new(settings: LogSettings, recovered: RecoveredLog, marks: Marks) -> io::Result<Self> {
        let (active, offset, highest) = if let Some(active) = recovered.active {
            active
        } else {
            let capacity = settings.capacity_of(1);
            let first = segment::create(&*settings.disk, &settings.dir, 1, capacity)?;
            (first, segment::HEADER_BYTES as u64, None)
        };
        Ok(Self {
            settings,
            closed: recovered.closed,
            active,
            offset,
            highest,
            ordinal: recovered.ordinal,
            marks,
            next: recovered.spare.map_or(NextSegment::Missing(None), NextSegment::Ready),
            buffer: Vec::new(),
            unsealed: !recovered.sealed,
            made_in_vain: false,
            unremoved: false,
        })
    }

    /// Whether the last frame still needs a seal.
    pub(super) fn unsealed(&self) -> bool {
        self.unsealed
    }

    /// Leaves the last frame without a seal.
    pub(super) fn skip_seal(&mut self) {
        self.unsealed = false;
    }

    /// Makes a group of jobs durable; an empty group writes a seal.
    ///
    /// # Errors
    /// When the disk reports an error. If the disk is full, nothing has changed, and the same group may be tried again.
    pub(super) fn commit(&mut self, group: &[Job], committed: Option<LogId>) -> io::Result<()> {
        // The purged segments may be what fills the disk.
        self.remove_left()?;
        let mut buffer = std::mem::take(&mut self.buffer);
        let written = self.write(&mut buffer, group, committed);
        self.buffer = buffer;
        if written? {
            self.remove_purged()?;
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        #[cfg(any(test, feature = "testing"))]
        if histories::mutants::is(histories::mutants::Mutant::SyncSkipped) {
            return Ok(());
        }
        self.active.file.sync_data().map_err(|error| {
            // The content of the disk is unknown after a failed sync, so this error must not count as a full disk.
            io::Error::other(format!("it could not be synced: {error}"))
        })
    }

    /// Writes one frame; returns whether it purged entries.
    fn write(&mut self, buffer: &mut Vec<u8>, group: &[Job], committed: Option<LogId>) -> io::Result<bool> {
        let mut encoded = self.encode(buffer, group, committed)?;
        let mut offset = self.offset;
        if group.is_empty() {
            // A seal begins in the next sector, so that damage to the last frame does not destroy the seal too.
            offset = offset.next_multiple_of(SECTOR_BYTES as u64);
        }
        if offset + buffer.len() as u64 > self.active.capacity {
            self.rotate(buffer.len())?;
            encoded = self.encode(buffer, group, committed)?;
            offset = self.offset;
        }
        record::finish_frame(buffer, self.ordinal, self.active.salt).map_err(io::Error::other)?;
        self.active.file.write_at(buffer, offset)?;
        self.sync()?;
        self.ordinal += 1;
        self.offset = offset + buffer.len().next_multiple_of(ALIGNMENT) as u64;
        self.highest = self.highest.max(encoded.highest);
        self.marks = encoded.marks;
        self.unsealed = !group.is_empty();
        Ok(encoded.purged)
    }

    fn encode(
        &self,
        buffer: &mut Vec<u8>,
        group: &[Job],
        committed: Option<LogId>,
    ) -> io::Result<FrameEffects> {
        record::begin_frame(buffer);
        let mut encoded = FrameEffects { marks: self.marks.clone(), highest: None, purged: false };
        let first = self.offset == segment::HEADER_BYTES as u64 && self.active.sequence > 1;
        if first || group.is_empty() {
            record::encode(&Record::Checkpoint(self.marks.clone()), buffer)?;
        }
        for job in group {
            match job {
                Job::Append(entries, ..) => {
                    for entry in entries {
                        record::encode_entry(entry, buffer)?;
                        encoded.highest = encoded.highest.max(Some(entry.log_id.index));
                    }
                }
                Job::Vote(vote, _) => {
                    record::encode(&Record::Vote(*vote), buffer)?;
                    encoded.marks.vote = Some(*vote);
                }
                Job::Truncate(last) => record::encode(&Record::Truncate(*last), buffer)?,
                Job::Purge(upto) => {
                    record::encode(&Record::Purge(*upto), buffer)?;
                    encoded.marks.purged = encoded.marks.purged.max(Some(*upto));
                    encoded.purged = true;
                }
            }
        }
        if let Some(committed) = committed {
            record::encode(&Record::Committed(committed), buffer)?;
            encoded.marks.committed = Some(committed);
        }
        Ok(encoded)
    }

    /// Switches to the next segment, which must hold a checkpoint and a frame of `length` bytes.
    fn rotate(&mut self, length: usize) -> io::Result<()> {
        let mut checkpoint = Vec::new();
        record::encode(&Record::Checkpoint(self.marks.clone()), &mut checkpoint)?;
        let need = (segment::HEADER_BYTES + checkpoint.len() + length.next_multiple_of(ALIGNMENT)) as u64;
        let next = self.next_segment(need)?;
        let older = std::mem::replace(&mut self.active, next);
        self.closed.push_back(ClosedSegment { path: older.path, highest: self.highest.take() });
        self.offset = segment::HEADER_BYTES as u64;
        Ok(())
    }

    fn next_segment(&mut self, need: u64) -> io::Result<Segment> {
        match std::mem::replace(&mut self.next, NextSegment::Missing(None)) {
            NextSegment::Making(thread, _) => self.made(thread.join())?,
            other => self.next = other,
        }
        if matches!(&self.next, NextSegment::Ready(next) if next.capacity >= need)
            && let NextSegment::Ready(next) = std::mem::replace(&mut self.next, NextSegment::Missing(None))
        {
            return Ok(next);
        }
        if let NextSegment::Ready(short) = std::mem::replace(&mut self.next, NextSegment::Missing(None)) {
            self.settings.disk.remove(&short.path)?;
        }
        let sequence = self.active.sequence + 1;
        let capacity = self.settings.capacity_of(sequence).max(need);
        let disk = &*self.settings.disk;
        let made = if may_fit(disk, &self.settings.dir, capacity) {
            segment::create(disk, &self.settings.dir, sequence, capacity)
        } else {
            Err(io::ErrorKind::StorageFull.into())
        };
        if let Err(error) = &made {
            self.next = NextSegment::Missing(Some(error.to_string().into()));
        }
        made
    }

    /// Records the result of creating a segment. A full disk is not an error here.
    fn made(&mut self, made: std::thread::Result<io::Result<Segment>>) -> io::Result<()> {
        self.next = match made {
            Ok(Ok(segment)) => {
                self.made_in_vain = false;
                NextSegment::Ready(segment)
            }
            Ok(Err(error)) if is_full(&error) => {
                self.made_in_vain = true;
                NextSegment::Missing(Some(error.to_string().into()))
            }
            Ok(Err(error)) => return Err(error),
            Err(_) => return Err(io::Error::other("the thread that creates log segments panicked")),
        };
        Ok(())
    }

    /// Creates the next segment in advance: when the active one is half full and, after the disk was full,
    /// whenever `retry` is set.
    ///
    /// # Errors
    /// When the disk reports an error other than that it is full.
    pub(super) fn prepare_next(&mut self, retry: bool) -> io::Result<()> {
        if let NextSegment::Making(thread, _) = &self.next {
            if thread.is_finished()
                && let NextSegment::Making(thread, _) =
                    std::mem::replace(&mut self.next, NextSegment::Missing(None))
            {
                self.made(thread.join())?;
            }
            return Ok(());
        }
        let NextSegment::Missing(why) = &self.next else { return Ok(()) };
        let why = why.clone();
        let due = self.offset >= self.active.capacity / 2;
        if !due || (why.is_some() && !retry) {
            return Ok(());
        }
        let sequence = self.active.sequence + 1;
        let capacity = self.settings.capacity_of(sequence);
        let disk = Arc::clone(&self.settings.disk);
        let dir = self.settings.dir.clone();
        // Check the space first: otherwise every attempt would fill a nearly full disk to the last byte.
        if !may_fit(&*disk, &dir, capacity) {
            self.next =
                NextSegment::Missing(Some(io::Error::from(io::ErrorKind::StorageFull).to_string().into()));
            return Ok(());
        }
        let threads = disk.threads();
        let make = move || segment::create(&*disk, &dir, sequence, capacity);
        if threads {
            let thread = std::thread::Builder::new().name("log segment".to_owned()).spawn(make)?;
            self.next = NextSegment::Making(thread, why);
            Ok(())
        } else {
            self.made(Ok(make()))
        }
    }

    /// Whether the last attempt to create a segment ran out of space although the disk had reported enough
    /// free space.
    pub(super) fn made_in_vain(&self) -> bool {
        self.made_in_vain
    }

    /// Whether maintenance is pending: the next segment is missing or being created, or purged segments are
    /// not removed yet.
    pub(super) fn needs_maintenance(&self) -> bool {
        self.unremoved || matches!(&self.next, NextSegment::Making(..) | NextSegment::Missing(Some(_)))
    }

    /// The disk space status of the log.
    pub(super) fn space(&self) -> Space {
        let (next, why) = match &self.next {
            NextSegment::Missing(why) | NextSegment::Making(_, why) => (why.is_none(), why.clone()),
            NextSegment::Ready(_) => (true, None),
        };
        let room = room::room(self.active.capacity, self.offset, next);
        Space { room, why: why.filter(|_| room != Room::Enough) }
    }

    /// Removes the purged segments that could not be removed while the disk was full.
    ///
    /// # Errors
    /// When the disk reports an error other than that it is full.
    pub(super) fn remove_left(&mut self) -> io::Result<()> {
        if self.unremoved { self.remove_purged() } else { Ok(()) }
    }

    /// Removes the segments whose entries are all purged. On some file systems removal needs space and fails
    /// on a full disk; the segments then stay for now. That is not an error, because the purge record is
    /// already durable.
    fn remove_purged(&mut self) -> io::Result<()> {
        let removed = self.remove_oldest();
        match removed {
            Err(error) if is_full(&error) => {
                if !std::mem::replace(&mut self.unremoved, true) {
                    let dir = self.settings.dir.display();
                    tracing::warn!(
                        "not enough disk space to remove purged Raft log segments in {dir}: {error}"
                    );
                }
                Ok(())
            }
            removed => {
                self.unremoved = false;
                removed
            }
        }
    }

    /// Removes the oldest segment first. No mark is lost, because the next segment begins with a copy of the marks.
    fn remove_oldest(&mut self) -> io::Result<()> {
        let Some(purged) = self.marks.purged else { return Ok(()) };
        while let Some(older) = self.closed.front()
            && older.highest.is_none_or(|highest| highest <= purged.index)
        {
            self.settings.disk.remove(&older.path)?;
            // Sync after each one: after a crash, a gap would look like a lost segment.
            self.settings.disk.sync_folder(&self.settings.dir)?;
            self.closed.pop_front();
        }
        Ok(())
    }
}

/// The state after a frame, valid once the frame is durable.
struct FrameEffects {
    marks: Marks,
    highest: Option<u64>,
    purged: bool,
}

impl Drop for Files {
    fn drop(&mut self) {
        // Wait for the segment that is being created: it must be complete or removed before the directory is
        // opened again.
        if let NextSegment::Making(thread, _) = std::mem::replace(&mut self.next, NextSegment::Missing(None))
            && !matches!(thread.join(), Ok(Ok(_)))
        {
            tracing::warn!("cannot create the next Raft log segment");
        }
    }
}
