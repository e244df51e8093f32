//! Access to this machine: files, identity, network interfaces, sockets, TLS and clock.

pub mod accounts;
pub mod address;
pub mod agent_user;
pub mod bounded;
pub mod clock;
pub mod console;
pub mod data_dir;
pub mod descriptors;
pub mod disk;
pub mod docker_bridge;
pub mod docker_client;
pub mod docker_socket;
pub mod files;
pub mod guard;
pub mod handler;
pub mod hint;
pub mod interfaces;
pub mod listener;
pub mod log;
pub mod machine_id;
pub mod machine_tokens;
pub mod modes;
pub mod names;
pub mod net;
pub mod new_key;
pub mod openssl;
pub mod own_user;
pub mod pid_file;
pub mod platform;
pub mod process;
mod process_tree;
pub mod program;
pub mod runtime;
mod shell;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
pub mod site;
pub mod socket_owner;
pub mod sockets;
pub mod tasks;
pub mod timers;
pub mod tls;
pub mod unit_files;
pub mod unix_socket;
pub mod versioned;

use anyhow::Context as _;
use rustix::process::{Signal, set_parent_process_death_signal};

/// The host name from uname(2).
///
/// # Errors
/// If it is not UTF-8.
pub fn name() -> anyhow::Result<String> {
    let name = rustix::system::uname();
    Ok(name.nodename().to_str().context("the host's name is not UTF-8")?.to_owned())
}

/// Makes the kernel send SIGTERM to this process when its parent exits.
///
/// # Errors
/// The kernel's error.
pub fn end_with_parent() -> anyhow::Result<()> {
    set_parent_process_death_signal(Some(Signal::TERM)).context("cannot set the parent-death signal")
}
