//! The pure parts of `fleet journal`: journalctl's arguments and output, and the values of `--since`.

pub(crate) mod entries;
pub(crate) mod filters;
pub mod since;
pub(crate) mod tail;
