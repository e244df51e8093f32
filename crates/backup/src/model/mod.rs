//! The pure parts: file names, retention, the share of the disk, and the files with credentials.

pub mod credentials;
pub mod names;
pub mod retention;
