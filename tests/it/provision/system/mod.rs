//! The tests that need cloud-init, Ignition, Vagrant or Compose.

mod parsers;
