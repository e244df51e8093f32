//! The table and the JSON of `app backups`.

use corediscover_base::count::relative;
use corediscover_base::{size, table};
use corediscover_catalog::volume_backups::{Backup, Place, Report, SetName};
use serde::Serialize;

use super::choice::shown_time;

#[derive(Debug, Serialize)]
pub struct Listing {
    pub backups: Vec<Row>,
    #[serde(skip)]
    now: i64,
}

#[derive(Debug, Serialize)]
pub struct Row {
    /// With `~NUMBER` for any replica but the first.
    pub service: String,
    pub id: String,
    /// Seconds since 1970.
    pub time: i64,
    pub revision: u64,
    pub bytes: u64,
    pub pause_milliseconds: u32,
    pub manual: bool,
    pub copies: Vec<CopyRow>,
}

#[derive(Debug, Serialize)]
pub struct CopyRow {
    /// `None` for the bucket.
    pub machine: Option<String>,
    /// The path of the repository, relative to the machine's directory of repositories or to `volumes/` in the bucket.
    pub repository: String,
    /// The id of restic's snapshot.
    pub snapshot: String,
    pub available: bool,
}

impl Row {
    fn new(report: &Report, name: &SetName, backup: &Backup) -> Self {
        let copies = backup.copies.iter().map(|copy| CopyRow {
            machine: copy.repository.place.node().map(str::to_owned),
            repository: format!("{}/{name}", copy.repository.lineage),
            snapshot: copy.snapshot.clone(),
            available: report.available.contains(&copy.repository.place),
        });
        Self {
            service: name.label().to_owned(),
            id: backup.id.clone(),
            time: backup.time,
            revision: backup.revision,
            bytes: backup.bytes(),
            pause_milliseconds: backup.pause_millis,
            manual: backup.is_manual,
            copies: copies.collect(),
        }
    }

    fn places(&self) -> String {
        let shown = |copy: &CopyRow| {
            let remark = if copy.available { "" } else { " (unavailable)" };
            format!("{}{remark}", copy.machine.as_deref().unwrap_or("bucket"))
        };
        self.copies.iter().map(shown).collect::<Vec<_>>().join(", ")
    }
}

impl Listing {
    pub fn new<'a>(report: &Report, backups: impl Iterator<Item = (&'a SetName, &'a Backup)>) -> Self {
        Self {
            backups: backups.map(|(name, backup)| Row::new(report, name, backup)).collect(),
            now: report.time,
        }
    }

    pub fn text(&self) -> String {
        let mut rows = vec![
            ["Service", "Backup", "Time", "Age", "Revision", "Size", "Pause", "Copies"].map(str::to_owned),
        ];
        rows.extend(self.backups.iter().map(|row| {
            [
                row.service.clone(),
                row.id.clone(),
                shown_time(row.time),
                relative((row.time - self.now).min(-1)),
                row.revision.to_string(),
                size::format(row.bytes),
                format!("{}ms", row.pause_milliseconds),
                row.places(),
            ]
        }));
        table::lay_out(&rows)
    }
}

/// The warning for a cluster whose backups are all on the disk with the data. `machines` is the size of the cluster.
pub fn survives_only_here(report: &Report, machines: usize) -> Option<String> {
    let has_bucket = report.available.iter().any(|place| matches!(place, Place::Bucket { .. }));
    let keep_all = "the bucket gets no volumes while it has --keep-all-uploads";
    match (machines > 1 || has_bucket, report.has_unusable_bucket) {
        (true, false) => None,
        (true, true) => {
            Some(format!("warning: {keep_all}, so the backups do not survive the loss of all machines"))
        }
        (false, has_unusable_bucket) => Some(format!(
            "warning: the cluster has one machine and {}, so the backups do not survive the loss of that machine\n\
             hint: add a machine, or a bucket with `corediscover snapshot schedule --upload URL`",
            if has_unusable_bucket { keep_all } else { "no bucket" }
        )),
    }
}
