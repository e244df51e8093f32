//! Deploys Compose files as applications, on the scheduler and the container network.
//!
//! | module | job |
//! |---|---|
//! | [`model`] | the pure parts: the table of Compose keys, the translation into units, the plan and the rollout |
//! | [`workstation`] | runs Compose, and reads the files that travel with an application |
//! | [`operations`] | `deploy`, `fleet replace` and the subcommands of `app`, which work over SSH |
//! | [`container`] | creates, follows and removes a unit's container on its machine, through Docker's API |
//! | [`relay`] | forwards the requests of the operations to a machine's agent |
//!
//! # A deployment
//!
//! `docker compose config` → the structs of `model::compose` → `model::local` decides about each local path →
//! `model::translate` → one unit file for each service → `model::plan` chooses the replicas
//! and the machines of their data → images are built, pushed or resolved → all units are signed → the lease →
//! `model::rollout` starts and stops replicas, and the same code undoes a failed deployment.
//!
//! # Where the state is
//!
//! | state | place |
//! |---|---|
//! | a version of a service | the inactive unit `app.APP.SERVICE@VERSION.service`, which keeps its attachments for a rollback |
//! | a replica | a copy of that unit, named `…@VERSION-NUMBER.service`, or `…@NUMBER.service` if it is updated in place |
//! | a scheduled job | the replica `…@cron-1.service`, whose timer the executor adds; its last result is on its machine |
//! | a stopped replica | its unit, which is loaded instead of launched |
//! | the machine of a volume | the pin of the inactive unit `app-data.APP@DIGEST.service`, which outlives the services; the pin even outlives `app rm --volumes` |
//! | the identity and generation of a volume | the scheduler's guard on that machine |
//! | the choices about local paths, and the places of adopted data | the units of the versions, and those of the volumes' machines |
//! | the files that were last synced into a directory | a manifest on its machine, outside the directory |
//! | the backup policy, the registry login and the port of the previous version | the `Settings` among the rules of a version's units |
//! | an unfinished restore or adoption | the application's cutover in the scheduler's table |
//! | revisions, finished jobs and the lease | the KV entry `corediscover/apps/APP`, which has no secrets |
//!
//! # Design decisions
//!
//! - The version is part of a stateless replica's name, so its successor can start on the same machine.
//! - The KV entry changes many times in a deployment, so it is not signed. It can only select among signed versions.
//!   Images, mounts and the volumes to delete always come from units whose signatures were verified.
//! - The units are the truth. If the KV entry disagrees with them, a command first records what runs (`model/running.rs`).
//! - Every user of a machine can read a unit, so it has no plain digest of a file or a variable. To name the changes, a plan
//!   reads the attachments of a running replica from its machine.
//! - A unit with a registry login has two digests. That of its version omits the login, and the machine installs the other one.
//! - An adoption keeps Compose's containers and networks, so undoing it only has to start them.
//! - The lease uses compare-and-swap instead of a session, which would end with the machine that relays the requests.
//! - Containers are created through the API, because neither a command line nor an environment file can hold every value.
//!
//! # Testing the operations
//!
//! The operations reach the machines through the traits in `operations/connection.rs`, and get the time, random numbers
//! and signals from `operations/process.rs`. A new command on a machine needs a trait method, with one implementation in
//! `operations/ssh` and one in `operations/tests/simulation`, which describes the cluster in memory. Only `app exec`, `run`,
//! `logs`, `cp`, `stats` and `move` use SSH directly.
//!
//! # Adding a Compose key
//!
//! Add a field to `model/compose` and a row to `model/keys.rs`, translate the key in `model/translate`, add it to `tests/fixtures/apps-1/keys.yaml`,
//! and run `make regenerate`.

/// Whether the model test has injected this fault, to check that it detects the fault. It is false in other builds.
macro_rules! injected {
    ($fault:ident) => {{
        #[cfg(test)]
        let is_injected = histories::mutants::is(histories::mutants::Mutant::$fault);
        #[cfg(not(test))]
        let is_injected = false;
        is_injected
    }};
}

pub mod container;
pub mod model;
pub mod operations;
pub mod relay;
pub mod workstation;
