//! Tests of founding a cluster: scenarios with an expected transcript, and a hundred thousand random histories.

mod gossip_simulation;
mod gossip_world;
mod scenarios;
mod simulation;
mod telling;
mod world;
