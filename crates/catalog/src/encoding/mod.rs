//! Encodings that do not depend on the catalog's types: JSON as Go parses and writes it, and maps in snapshots.

pub mod fields;
pub mod go;
pub mod json;
pub(crate) mod pairs;
pub mod syntax;
