//! The features whose tests all need root, Docker, a browser or the static binary. Other features keep such tests in
//! their own module named `system`.
//!
//! Tests start in alphabetical order, and a test that waits for `netns::turn` occupies a thread. `under_stress` sorts last, so
//! that its tests do not fill all threads while `linearizability` holds that lock.

mod acl_audit;
mod address;
mod containers;
mod doctor_security;
mod faults;
mod fleet;
mod host_names;
pub(crate) mod image;
mod image_compose;
pub(crate) mod judges;
mod linearizability;
mod node_name;
mod odd_dns_servers;
mod resolved;
mod ui;
mod under_stress;
