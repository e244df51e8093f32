//! Pure logic.

pub mod status;
