//! Tests on other systems than the Debian 12 containers of the gate. `tests/prepare` builds their images.

mod aarch64;
mod distributions;
mod job;
mod podman;
mod release_page;
mod secure_formats;
mod secure_user_data;
mod swarm;
pub(crate) mod virtual_machine;
