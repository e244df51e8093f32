//! The pure parts: file names, retention, the share of the disk, and the files with credentials and keys.

pub mod credentials;
pub mod key_line;
pub mod names;
pub mod retention;
