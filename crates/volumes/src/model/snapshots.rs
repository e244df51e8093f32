//! restic's snapshots: their tags, and the choice of those that a repository forgets.

use std::collections::BTreeSet;

use corediscover_catalog::volume_backups::{Backup, Part, Repository, StoredCopy};
use serde::Deserialize;

/// An entry of `restic snapshots --json`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Listed {
    pub id: String,
    /// In RFC 3339 format.
    pub time: String,
    pub tags: Option<Vec<String>>,
}

/// The tags have the whole row of the table, so that a rebuilt cluster can list the backups that are newer than its snapshot.
pub(crate) fn tags(backup: &Backup) -> Vec<String> {
    let mut tags = vec![
        format!("id={}", backup.id),
        format!("revision={}", backup.revision),
        format!("generation={}", backup.generation),
        format!("pause={}", backup.pause_millis),
    ];
    tags.extend(backup.is_manual.then(|| "manual".to_owned()));
    tags.extend(backup.is_before_update.then(|| "before-update".to_owned()));
    tags.extend(
        backup.parts.iter().map(|(name, Part { bytes, files })| format!("part={name}:{bytes}:{files}")),
    );
    tags
}

impl Listed {
    pub(crate) fn stored(&self) -> Stored {
        let time = self.time.parse().map_or(i64::MAX, jiff::Timestamp::as_second);
        Stored { id: self.id.clone(), time: time.into() }
    }

    /// The inverse of [`tags`]. Returns `None` for a snapshot that someone else has added.
    pub(crate) fn backup(&self, repository: &Repository) -> Option<Backup> {
        let mut backup = Backup {
            time: self.time.parse::<jiff::Timestamp>().ok()?.as_second(),
            copies: vec![StoredCopy { repository: repository.clone(), snapshot: self.id.clone() }],
            ..Backup::default()
        };
        for tag in self.tags.iter().flatten() {
            match tag.split_once('=').unwrap_or((tag, "")) {
                ("id", id) => id.clone_into(&mut backup.id),
                ("revision", number) => backup.revision = number.parse().ok()?,
                ("generation", generation) => generation.clone_into(&mut backup.generation),
                ("pause", millis) => backup.pause_millis = millis.parse().ok()?,
                ("manual", _) => backup.is_manual = true,
                ("before-update", _) => backup.is_before_update = true,
                ("part", part) => {
                    let [name, bytes, files] = part.split(':').collect::<Vec<_>>()[..] else { return None };
                    let part = Part { bytes: bytes.parse().ok()?, files: files.parse().ok()? };
                    backup.parts.insert(name.to_owned(), part);
                }
                _ => {}
            }
        }
        Some(backup).filter(Backup::is_valid)
    }
}

/// A snapshot that a repository has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored {
    pub id: String,
    /// Orders the uploads to one repository.
    pub time: i128,
}

/// The differences between a repository and the table.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Comparison {
    /// The snapshots that have expired, or that were never recorded.
    pub surplus: Vec<String>,
    /// The recorded snapshots that the repository lacks.
    pub lost: BTreeSet<String>,
}

/// `recorded` must have been read before `stored`. It may have abbreviated ids, as restic 0.14 prints them.
///
/// A snapshot that is newer than all recorded ones stays, because its record may be on the way. A repository therefore
/// never forgets its last snapshot.
pub(crate) fn compare(recorded: &[&str], stored: &[Stored]) -> Comparison {
    let is_recorded = |snapshot: &&Stored| recorded.iter().any(|id| snapshot.id.starts_with(id));
    let newest = stored.iter().filter(is_recorded).map(|snapshot| snapshot.time).max();
    let surplus = stored.iter().filter(|snapshot| !is_recorded(snapshot) && Some(snapshot.time) < newest);
    let lost = recorded.iter().filter(|id| !stored.iter().any(|snapshot| snapshot.id.starts_with(**id)));
    Comparison {
        surplus: surplus.map(|snapshot| snapshot.id.clone()).collect(),
        lost: lost.map(|id| (*id).to_owned()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::volume_backups::Place;

    use super::{Listed, Repository, Stored, compare, tags};

    #[test]
    fn only_unrecorded_snapshots_before_the_newest_recorded_one_are_forgotten() {
        let stored =
            [("aa11", 1), ("bb22", 2), ("cc33", 3)].map(|(id, time)| Stored { id: id.to_owned(), time });
        let found = compare(&["bb", "dd"], &stored);
        assert_eq!((found.surplus, found.lost), (vec!["aa11".to_owned()], ["dd".to_owned()].into()));
        assert_eq!(compare(&[], &stored).surplus, [""; 0]);
    }

    #[test]
    fn snapshot_of_format_1_becomes_a_backup_with_the_same_tags() {
        let fixture = include_str!("../../../../tests/fixtures/volume-backups-1/snapshots.json");
        let [own, foreign]: [Listed; 2] = serde_json::from_str(fixture).unwrap();
        let repository = Repository { place: Place::Bucket { url: String::new() }, lineage: "1".to_owned() };
        let backup = own.backup(&repository).unwrap();
        assert_eq!((backup.time, backup.revision, backup.bytes()), (1_800_000_000, 3, 4101));
        assert_eq!(Some(tags(&backup)), own.tags);
        assert_eq!(foreign.backup(&repository), None);
    }
}
