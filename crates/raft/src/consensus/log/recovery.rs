//! Opens a log: reads the files on disk into entries and marks.
//!
//! A torn tail (the last frame, which was never acknowledged) is truncated. Any other damage is an error that
//! names the file and the offset, because skipping it could lose an acknowledged write (invariant I6).

use std::collections::VecDeque;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use corediscover_host::disk::Disk;
use corediscover_host::hint::WithHint as _;

use super::files::ClosedSegment;
use super::record::{Marks, Record, decode};
use super::segment::{self, Segment};
use super::weight;
use crate::consensus::types::{Entry, LogId};

const ADVICE: &str = "if other servers are running, stop this one, move its data directory away and let it \
                      rejoin as a new machine; never delete individual files";

const ADVICE_WRITABLE: &str =
    "free up disk space or remount the disk read-write, then restart; no acknowledged write is lost";

/// The entries and marks of a log, in memory.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) entries: VecDeque<Entry>,
    pub(super) marks: Marks,
    /// Total size in bytes of the commands in `entries`.
    pub(super) bytes: usize,
    /// The index that the next entry must have, once the records determine it.
    expected: Option<u64>,
}

impl Content {
    /// Applies one record.
    ///
    /// # Errors
    /// When an entry's index does not follow that of the previous entry.
    pub(super) fn replay(&mut self, record: Record) -> anyhow::Result<()> {
        match record {
            Record::Entry(entry) => {
                let index = entry.log_id.index;
                if let Some(expected) = self.expected {
                    ensure!(index == expected, "entry {index} follows entry {}", expected.saturating_sub(1));
                }
                self.expected = Some(next(index)?);
                self.bytes += weight(&entry);
                self.entries.push_back(entry);
            }
            Record::Vote(vote) => self.marks.vote = Some(vote),
            Record::Committed(committed) => self.marks.committed = Some(committed),
            Record::Truncate(last) => {
                self.truncate_after(last.as_ref());
                self.expected = Some(last.map_or(Ok(0), |last| next(last.index))?);
            }
            Record::Purge(upto) => {
                self.purge(&upto);
                // In the first remaining segment, the index of the next entry may still be unknown.
                let behind = next(upto.index)?;
                self.expected = self.expected.map(|expected| expected.max(behind));
            }
            Record::Checkpoint(marks) => self.marks = marks,
        }
        Ok(())
    }

    /// Appends entries.
    pub(super) fn extend(&mut self, entries: &[Entry]) {
        self.bytes += entries.iter().map(weight).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Removes the entries after `last`.
    pub(super) fn truncate_after(&mut self, last: Option<&LogId>) {
        while self.entries.back().is_some_and(|entry| last.is_none_or(|last| entry.log_id.index > last.index))
        {
            self.bytes -= self.entries.pop_back().as_ref().map_or(0, weight);
        }
    }

    /// Removes the entries up to `upto`.
    pub(super) fn purge(&mut self, upto: &LogId) {
        while self.entries.front().is_some_and(|entry| entry.log_id.index <= upto.index) {
            self.bytes -= self.entries.pop_front().as_ref().map_or(0, weight);
        }
        self.marks.purged = self.marks.purged.max(Some(*upto));
    }
}

fn next(index: u64) -> anyhow::Result<u64> {
    index.checked_add(1).context("the log index overflows")
}

/// A log read from disk.
pub(super) struct RecoveredLog {
    pub(super) content: Content,
    /// The older segments, in order.
    pub(super) closed: VecDeque<ClosedSegment>,
    /// The segment to continue, the offset of its next frame, and the highest index of an entry in it.
    pub(super) active: Option<(Segment, u64, Option<u64>)>,
    /// A segment created in advance.
    pub(super) spare: Option<Segment>,
    /// Ordinal of the next frame.
    pub(super) ordinal: u64,
    /// Whether the last frame is a seal.
    pub(super) sealed: bool,
}

/// Reads the log in `dir`, which may be empty.
///
/// After a process was killed, the page cache may hold bytes that are not on the disk, even after a failed
/// sync. Recovery therefore makes the accepted data durable again: it syncs the directory and rewrites the
/// last frame.
///
/// # Errors
/// When a file is damaged. The error names the file and the offset.
pub(super) fn recover(disk: &dyn Disk, dir: &Path) -> anyhow::Result<RecoveredLog> {
    let mut recovered = RecoveredLog {
        content: Content::default(),
        closed: VecDeque::new(),
        active: None,
        spare: None,
        ordinal: 0,
        sealed: true,
    };
    let mut last_ordinal: Option<u64> = None;
    let mut torn: Option<(String, usize)> = None;
    let mut last_frame = None;
    let sequences = segment::list(disk, dir)?;
    disk.sync_folder(dir).with_context(|| format!("cannot sync {}", dir.display()))?;
    for sequence in sequences {
        let (segment, bytes) = segment::open(disk, dir, sequence).hint(ADVICE)?;
        let shown = segment.path.display().to_string();
        let scan = segment::scan(&bytes, segment.salt, last_ordinal);
        if let (Some((file, offset)), false) = (&torn, scan.frames.is_empty()) {
            return Err(anyhow::anyhow!(
                "{file} is damaged at offset {offset}: intact frames follow in {shown}"
            ))
            .hint(ADVICE);
        }
        if let Some(behind) = scan.whole_behind {
            return Err(anyhow::anyhow!(
                "{shown} is damaged at offset {}: a broken frame is followed by an intact one at offset {behind}",
                scan.end
            ))
            .hint(ADVICE);
        }
        let mut highest = None;
        for (offset, frame) in &scan.frames {
            let follows = last_ordinal.is_none_or(|last| frame.ordinal == last + 1);
            let replayed = if follows {
                replay(&mut recovered, frame.records, &mut highest)
            } else {
                Err(anyhow::anyhow!(
                    "frame {} follows frame {}",
                    frame.ordinal,
                    last_ordinal.unwrap_or_default()
                ))
            };
            replayed.with_context(|| format!("{shown} is damaged at offset {offset}")).hint(ADVICE)?;
            last_ordinal = Some(frame.ordinal);
        }
        if let Some((offset, frame)) = scan.frames.last() {
            let end = bytes.len().min(offset + frame.span());
            last_frame = Some((segment.path.clone(), *offset as u64, bytes[*offset..end].to_vec()));
        }
        if scan.torn {
            tracing::warn!(file = %shown, offset = scan.end, "truncating a torn write at the end of the Raft log");
            segment
                .cut(scan.end as u64)
                .with_context(|| format!("cannot truncate the torn write at the end of {shown}"))
                .hint(ADVICE_WRITABLE)?;
            torn = Some((shown, scan.end));
        }
        recovered.place(segment, scan.end as u64, highest, scan.frames.is_empty())?;
    }
    if let Some((path, offset, bytes)) = last_frame {
        disk.open(&path)
            .and_then(|file| file.write_at(&bytes, offset).and_then(|()| file.sync_data()))
            .with_context(|| format!("cannot rewrite the last frame of {}", path.display()))
            .hint(ADVICE_WRITABLE)?;
    }
    recovered.ordinal = last_ordinal.map_or(0, |last| last + 1);
    finish(&mut recovered.content)
        .with_context(|| format!("the log in {} cannot be used", dir.display()))
        .hint(ADVICE)?;
    Ok(recovered)
}

impl RecoveredLog {
    fn place(&mut self, segment: Segment, end: u64, highest: Option<u64>, empty: bool) -> anyhow::Result<()> {
        if empty && self.active.is_some() {
            if let Some(other) = self.spare.replace(segment) {
                bail!("{} and a later log segment are both unused", other.path.display());
            }
            return Ok(());
        }
        if let Some((older, _, highest)) = self.active.replace((segment, end, highest)) {
            self.closed.push_back(ClosedSegment { path: older.path, highest });
        }
        Ok(())
    }
}

fn replay(recovered: &mut RecoveredLog, records: &[u8], highest: &mut Option<u64>) -> anyhow::Result<()> {
    let records = decode(records)?;
    recovered.sealed =
        records.iter().all(|record| matches!(record, Record::Checkpoint(_) | Record::Committed(_)));
    for record in records {
        if let Record::Entry(entry) = &record {
            *highest = (*highest).max(Some(entry.log_id.index));
        }
        recovered.content.replay(record)?;
    }
    Ok(())
}

/// Checks the index of the first entry, and drops purged entries that are still in the first remaining segment.
fn finish(content: &mut Content) -> anyhow::Result<()> {
    if let (Some(first), Some(purged)) = (content.entries.front(), content.marks.purged) {
        ensure!(
            first.log_id.index <= purged.index.saturating_add(1),
            "the log begins at entry {}, but only entries up to {} may be missing",
            first.log_id.index,
            purged.index
        );
        content.purge(&purged);
    } else if let (Some(first), None) = (content.entries.front(), content.marks.purged) {
        ensure!(
            first.log_id.index == 0,
            "the log begins at entry {}, but no entries were purged",
            first.log_id.index
        );
    }
    #[cfg(any(test, feature = "testing"))]
    if histories::mutants::is(histories::mutants::Mutant::AcknowledgedEntryDropped) {
        content.entries.pop_back();
    }
    Ok(())
}
