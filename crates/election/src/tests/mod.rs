//! Tests of cluster bootstrap: scenarios with an expected transcript, and a hundred thousand random
//! simulation runs.

mod gossip_simulation;
mod gossip_world;
mod scenarios;
mod simulation;
mod transcript;
mod world;
