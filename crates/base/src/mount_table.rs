//! Parses tables in the format of fstab(5), which `/proc/self/mounts` also has.

use std::path::{Path, PathBuf};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    pub point: PathBuf,
    /// The type of the file system.
    pub kind: String,
    options: String,
}

impl Mount {
    pub fn has_option(&self, name: &str) -> bool {
        self.options.split(',').any(|option| option == name)
    }
}

pub fn parse(table: &str) -> impl Iterator<Item = Mount> + '_ {
    table.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let point = fields
            .next()?
            .replace(r"\040", " ")
            .replace(r"\011", "\t")
            .replace(r"\012", "\n")
            .replace(r"\134", r"\");
        let kind = fields.next()?.to_owned();
        Some(Mount { point: point.into(), kind, options: fields.next().unwrap_or_default().to_owned() })
    })
}

/// The mount that contains a path. Of several at the same place, it is the last one.
pub fn innermost(table: &str, path: &Path) -> Option<Mount> {
    parse(table).filter(|mount| path.starts_with(&mount.point)).max_by_key(|mount| mount.point.iter().count())
}
