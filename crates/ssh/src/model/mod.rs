//! The I/O-free logic of the SSH client: parses lists of machines and OpenSSH's files, chooses the route to a
//! machine, and checks host keys and certificates.

pub mod certificate;
pub mod key_file;
pub mod known_hosts;
pub mod machines;
pub mod offers;
pub mod patterns;
pub mod route;
pub mod ssh_config;
mod wire;
