//! The versions of restic.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    major: u32,
    minor: u32,
}

impl Version {
    /// The first version with compression.
    const OLDEST: Self = Self { major: 0, minor: 14 };
    const SPARSE_FILES: Self = Self { major: 0, minor: 15 };

    /// Reads the output of `restic version`. Returns `None` for a version that is too old.
    pub fn supported(output: &str) -> Option<Self> {
        let mut numbers = output.strip_prefix("restic ")?.split('.');
        let version = Self { major: numbers.next()?.parse().ok()?, minor: numbers.next()?.parse().ok()? };
        Some(version).filter(|version| *version >= Self::OLDEST)
    }

    pub(crate) fn restores_holes(self) -> bool {
        self >= Self::SPARSE_FILES
    }
}
