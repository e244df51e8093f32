//! The pure parts of the backups.

pub(crate) mod cgroup;
pub(crate) mod holders;
pub(crate) mod rest;
pub(crate) mod snapshots;
pub mod space;
pub(crate) mod timing;
pub mod unit;
pub mod version;

/// The part of a backup that has the output of a dump command. No volume or path gets a name with `@`.
pub const DUMP_PART: &str = "@dump";
/// The file in [`DUMP_PART`] with that output.
pub(crate) const DUMP_FILE: &str = "output";
/// A move or a restore keeps its copy, and the data that it replaces, in directories with these prefixes. They are inside
/// data that is a mount point.
pub const STAGING_PREFIX: &str = ".corediscover-move-";
pub const ASIDE_PREFIX: &str = ".corediscover-old-";
/// The number of files in one volume or directory. The index takes about 200 bytes for each, and each one is examined during
/// the freeze.
pub const FILES_MAX: u64 = 1_000_000;
/// The directories in which restic is searched.
pub const PROGRAM_DIRECTORIES: [&str; 3] = ["/opt/bin", "/usr/local/bin", "/usr/bin"];
/// Tells an operator how to supply restic.
pub const INSTALL_RESTIC: &str = "`corediscover fleet up --apps --install-packages` installs it; on a system without that \
    package, copy the static binary of restic 0.14 or later to /opt/bin/restic";
