//! Access to this machine: files, identity, network interfaces, sockets, TLS and clock.
//!
//! | module | job |
//! |---|---|
//! | [`files`], [`disk`], [`versioned`] | Atomic file writes, real and simulated disks, and file format versions. |
//! | [`net`], [`interfaces`], [`tls`] | Real and simulated sockets, network interfaces, and TLS for servers and clients. |
//! | [`names`], [`web`] | All host name resolution, and the HTTP client for services outside the cluster. |
//! | [`handler`] | Execution of users' commands. `shell` bypasses the shell or sets its traps, `process_tree` finds all child processes, and [`guard`] stops them when `lock` dies. |
//! | [`runtime`], [`tasks`], [`signals`] | The async runtime, groups of tasks that stop together, and Unix signals. |
//! | [`log`], [`console`], [`hint`] | Log destinations, the output of commands, and errors with hints. |
//! | [`machine_tokens`], [`agent_user`] | The tokens of this machine, and the only user whose listener may receive them. |
//! | `simulation` | A simulated network, clock and processes for tests. It is behind the feature `simulation`, which release builds do not enable. |
//!
//! # Adding a feature
//!
//! * Read an input from a file or a pipe through [`bounded`] or [`files::read_text`], which stop at a limit.
//! * For a new file in the data directory, define a [`versioned::Format`], and add a fixture to `tests/fixtures`.
//!
//! # Design decisions
//!
//! * `getaddrinfo` is never called, because static glibc would load the machine's NSS modules and crash. `clippy.toml`
//!   forbids the calls.
//! * The only unsafe code in the workspace is one call in `openssl.rs`, which keeps OpenSSL from loading
//!   shared libraries into the static binary.
//! * Async code runs on half of the cores, which is a single thread on small machines. Repeated disk I/O must go through
//!   `Platform::blocking` or [`runtime::spawn_blocking`], and large responses through [`runtime::compute`]. Otherwise
//!   they would delay heartbeats and gossip.
//! * The periods of [`timers`] are 128, 256, 512 or 1,024 ms, so that timers fire together. An idle agent's CPU cost comes
//!   mostly from wake-ups.
//! * Health checks use OpenSSL (`tls/check_client.rs`), because they must reach servers that rustls rejects, such as those
//!   with an X.509 version 1 certificate. reqwest cannot use that configuration, so HTTP checks use hyper and follow
//!   redirects themselves.
//! * All other TLS uses rustls with ring. reqwest always gets a prepared TLS configuration, because its default one fails
//!   in a container without CA certificates, even for plain HTTP.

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
pub mod key_file;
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
mod owned_file;
pub mod pid_file;
pub mod platform;
pub mod process;
mod process_tree;
pub mod program;
pub mod runtime;
mod shell;
pub mod signals;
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
pub mod web;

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
