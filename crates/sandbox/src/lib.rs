//! Runs a whole cluster on one machine, for `corediscover up`.
//!
//! Each simulated machine is a child process of the running binary, with its own loopback address and Consul's ports.
//! Ctrl-C stops all machines, and deletes their data if it is in a temporary directory.
//!
//! | module | job |
//! |---|---|
//! | `run` | Starts the cluster, watches or checks it, and stops it. |
//! | `datacenters` | Assigns addresses, and federates the datacenters. |
//! | `machine`, `data_directory` | Own the child processes and their files. |
//! | `readiness`, `check`, `dns_probe` | Verify that the cluster has formed, and that a new service reaches every machine. |
//! | `screen` | Prints the cluster's state, and commands to try. |

mod check;
mod data_directory;
mod datacenters;
mod dns_probe;
mod machine;
mod readiness;
mod run;
mod screen;

pub use self::run::{SandboxOptions, run};
