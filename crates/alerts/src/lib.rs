//! Finds a cluster's lasting problems, and sends them to a webhook.
//!
//! The table and its commands are in `corediscover_catalog::alerts`, and the agent's tasks in `tasks/alerts`.
//!
//! | module | job |
//! |---|---|
//! | [`model::survey`] | lists the problems that the catalog shows now, each with a stable id |
//! | [`model::tracker`] | decides when a problem has lasted long enough, and when it has ended |
//! | [`model::outage`] | decides which server reports that the log cannot be written |
//! | [`model::message`] | writes the request for each format, within its size limit |
//! | [`model::url`], [`sender`] | validate the secret URLs, and send requests without revealing them |
//! | [`model::mounts`], [`disks`] | select and measure the machine's file systems |
//!
//! # Flows
//!
//! - **A problem:** the leader's survey → `Tracker::step` → `AlertCommand::Record` queues an event in the log → the
//!   leader sends the whole queue as one message → `AlertCommand::Delivered`. If the leader dies between the last two
//!   steps, its successor sends those events again.
//! - **New settings:** `AlertCommand::StartTest` → the leader sends a test with them → `FinishTest` adopts or drops them.
//! - **A lost quorum:** nothing can be logged, so one surviving server sends the alert and notes that in a file. When the
//!   log works again, every server that saw the outage proposes its end, and the first proposal is queued.
//!
//! # Adding a problem
//!
//! An alarm of the scheduler, of ACME or of scheduled snapshots needs no change here. Its id is its message without
//! counts and ages, so other details that change belong in its cause. Any other problem needs a function in `survey`.

pub mod disks;
pub mod model;
pub mod sender;
