//! Finds the places in which a unit keeps data on its machine.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Store {
    /// A named volume of `docker` or `podman`.
    Volume { engine: String, name: String },
    /// The absolute path of a directory or file.
    Path(String),
}
