//! The paths and ranges of restic's REST protocol, which its manual describes under "REST Backend".

use std::ops::Range;
use std::path::PathBuf;

use corediscover_catalog::volume_backups::SetName;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Data,
    Index,
    Keys,
    Locks,
    Snapshots,
}

impl Kind {
    const ALL: [Self; 5] = [Self::Data, Self::Index, Self::Keys, Self::Locks, Self::Snapshots];

    pub(crate) fn directory(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Index => "index",
            Self::Keys => "keys",
            Self::Locks => "locks",
            Self::Snapshots => "snapshots",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Resource {
    Repository,
    Config,
    Listing(Kind),
    /// The name is the SHA-256 digest of the content.
    File {
        kind: Kind,
        name: String,
    },
}

/// A request's path, which is `/LINEAGE/APPLICATION/SERVICE/` and that of the resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub lineage: String,
    pub set: SetName,
    pub resource: Resource,
}

pub(crate) fn is_digest(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

impl Target {
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let parts: Vec<&str> = path.split('/').collect();
        let ["", lineage, application, label, rest @ ..] = &parts[..] else { return None };
        let kind = |directory: &str| Kind::ALL.into_iter().find(|kind| kind.directory() == directory);
        let resource = match rest {
            [""] => Resource::Repository,
            ["config"] => Resource::Config,
            [directory, ""] => Resource::Listing(kind(directory)?),
            [directory, name] if is_digest(name) => {
                Resource::File { kind: kind(directory)?, name: (*name).to_owned() }
            }
            _ => return None,
        };
        let is_lineage =
            !lineage.is_empty() && lineage.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let set = SetName::try_from(format!("{application}/{label}")).ok().filter(|_| is_lineage)?;
        Some(Self { lineage: (*lineage).to_owned(), set, resource })
    }

    /// The relative path of the repository.
    pub(crate) fn repository(&self) -> PathBuf {
        [&self.lineage, self.set.as_str()].iter().collect()
    }

    /// The relative path of the resource, in the layout of restic's local repositories.
    pub(crate) fn path(&self) -> PathBuf {
        let repository = self.repository();
        match &self.resource {
            Resource::Repository => repository,
            Resource::Config => repository.join("config"),
            Resource::Listing(kind) => repository.join(kind.directory()),
            Resource::File { kind: Kind::Data, name } => repository.join("data").join(&name[..2]).join(name),
            Resource::File { kind, name } => repository.join(kind.directory()).join(name),
        }
    }
}

/// The bytes that a header `Range: bytes=FIRST-[LAST]` selects in a file; `None` if there are none.
pub(crate) fn range(header: &str, length: u64) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { length } else { last.parse::<u64>().ok()?.saturating_add(1).min(length) };
    Some(first.parse().ok()?..end).filter(|range| !range.is_empty())
}

#[cfg(test)]
mod tests {
    use super::{Target, range};

    #[test]
    fn only_the_files_of_a_repository_have_a_path() {
        let digest = "ab".repeat(32);
        let path = |text: &str| Some(Target::parse(text)?.path().display().to_string());
        assert_eq!(
            path(&format!("/1f/shop/db~2/data/{digest}")),
            Some(format!("1f/shop/db~2/data/ab/{digest}"))
        );
        assert_eq!(path("/1f/shop/db/locks/").as_deref(), Some("1f/shop/db/locks"));
        for other in [
            "/",
            "/1f/shop/db",
            "/../shop/db/config",
            "/1f/../../config",
            "/1f/shop/db/keys/..",
            "//shop/db/",
        ] {
            assert_eq!(path(other), None, "{other}");
        }
    }

    #[test]
    fn range_ends_with_the_file() {
        let found =
            ["bytes=0-", "bytes=2-4", "bytes=8-99", "bytes=10-", "bytes=-3"].map(|header| range(header, 10));
        assert_eq!(found, [Some(0..10), Some(2..5), Some(8..10), None, None]);
    }
}
