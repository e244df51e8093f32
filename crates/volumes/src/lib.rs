//! Backs up the data of applications' services, and fetches it for a restore.
//!
//! The global unit `app-backups.service` runs [`run`] on every machine. [`corediscover_catalog::volume_backups`] has the
//! table that lists the backups.
//!
//! | module | job |
//! |---|---|
//! | [`model`] | pure logic: the times of backups, the choice of holders, restic's paths and tags, and the unit |
//! | `paths` | the directories of a machine |
//! | `agent`, `identity` | the requests to the agent, and the machine's certificate |
//! | `capture` | copies the data of some sets into staging directories, as it was at one instant |
//! | `restic` | runs the program on a repository |
//! | `holder` | serves this machine's repositories to the others |
//! | `upkeep` | prunes, checks, scans and deletes repositories |
//! | [`inherited`] | shows a rebuild whether a machine has scanned the repositories of the earlier cluster |
//! | `upload`, `round` | sends one capture to its repositories; one attempt for the sets that share an instant |
//! | [`update`] | lets the new version of a service wait for a capture |
//! | `service` | the threads that decide when to make an attempt |
//! | [`fetch`], [`loader`] | read a backup into a directory, and load a dump into a volume |
//!
//! # A backup
//!
//! The installed units declare a set → `VolumeCommand::Begin` → the files are copied while the containers run → the containers
//! are frozen → the files that have changed are copied again → the containers are thawed → `restic backup` to each holder →
//! `SetChange::Record` → the same for the bucket → each repository forgets the snapshots that the table no longer lists.
//!
//! # Design decisions
//!
//! - restic never reads live files. A copy of a database that was read across a checkpoint starts, and is corrupt. Running restic
//!   itself during the freeze would take seconds even for small data.
//! - The cgroup is frozen directly, because `docker pause` marks the container as unhealthy until its next check.
//! - The sets of an application share their freeze, but each has its own repositories, so that its backups follow it in a move.
//! - The machine takes the backup before an update, and not `deploy`. A command that died between the stop and the start would
//!   leave the service down.
//! - restic is a separate program, so that users can read their backups without corediscover.
//! - The paths to copy come from the signed units that the executor has installed, and never from the table.
//! - The service is a scheduled unit, so a cluster without data has neither its process nor its port.
//! - A restore names a snapshot that the log has recorded, and never `latest`. An upload may be incomplete, or come from a machine
//!   that was replaced.

mod agent;
mod capture;
pub mod fetch;
mod holder;
mod identity;
pub mod inherited;
pub mod loader;
pub mod model;
mod paths;
mod restic;
mod round;
mod service;
pub mod update;
mod upkeep;
mod upload;

pub use self::capture::staging::remove_staged_copies;
pub use self::service::run;
