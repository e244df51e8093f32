//! Tests on other systems than the Debian 12 containers of the gate. They are marked `#[ignore]`, and
//! `make test-matrix` prepares their images and runs them.

mod aarch64;
mod distributions;
mod job;
mod podman;
mod release_page;
mod secure_formats;
mod secure_user_data;
mod swarm;
pub(crate) mod virtual_machine;
