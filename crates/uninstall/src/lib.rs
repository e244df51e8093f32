//! Removes this machine from its cluster, and deletes everything that was installed on it.
//!
//! The order of the steps matters. The steps whose failure would leave the machine in its cluster, or break
//! name resolution in its containers, run before anything is deleted. Every step is idempotent.
//!
//! | module | job |
//! |---|---|
//! | `steps` | Runs the steps in order. |
//! | `installation` | Finds the installed units and directories. |
//! | `checks` | Checks that the cluster can spare this machine and its data. |
//! | [`leave`] | Makes the agent leave its cluster. |
//! | `network` | Takes the machine out of the container network. |
//! | `removal` | Deletes the units, the settings, the data and the binary. |

mod checks;
mod installation;
pub mod leave;
mod network;
mod options;
mod removal;
mod steps;

pub use self::options::UninstallOptions;
pub use self::steps::run;
