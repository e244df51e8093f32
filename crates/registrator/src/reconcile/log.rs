//! The reconciler's log messages. Every round finds the same problems again, so each is logged only when it appears
//! or changes.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_registration::{Command, Remark};

use crate::one_line;

/// Remarks about containers, each with the container that it concerns.
type Remarks = BTreeSet<(String, Remark)>;

/// The error message of each operation that failed in a round, keyed by the operation's description.
pub(super) type Failures = BTreeMap<String, String>;

/// The problems that have been logged. Each method takes all current problems of one kind, and logs the new ones.
#[derive(Default)]
pub(super) struct ProblemLog {
    round_error: Option<String>,
    remarks: Remarks,
    audit_remarks: Remarks,
    failures: Failures,
    takeovers: BTreeSet<String>,
}

impl ProblemLog {
    pub(super) fn round_completed(&mut self) {
        if self.round_error.take().is_some() {
            tracing::info!("Docker and the registry are responding again");
        }
    }

    pub(super) fn round_aborted(&mut self, error: &anyhow::Error) {
        let message = one_line(error);
        if self.round_error.as_ref() != Some(&message) {
            tracing::warn!("{message}; trying again");
        }
        self.round_error = Some(message);
    }

    pub(super) fn remarks(&mut self, remarks: Remarks) {
        for (container, remark) in remarks.difference(&self.remarks) {
            if remark.is_ignored() && !matches!(remark, Remark::Confined { .. }) {
                tracing::info!("ignored: {container} {remark}");
            } else {
                tracing::warn!("{container} {remark}");
            }
        }
        self.remarks = remarks;
    }

    /// Logs the remarks that secure mode would add after the audit.
    pub(super) fn audit_remarks(&mut self, remarks: Remarks) {
        for (container, remark) in remarks.difference(&self.audit_remarks) {
            tracing::warn!("after the audit: {container} {remark}");
        }
        self.audit_remarks = remarks;
    }

    pub(super) fn failures(&mut self, failures: Failures) {
        for (operation, message) in &failures {
            if self.failures.get(operation) != Some(message) {
                tracing::warn!("{operation} failed: {message}");
            }
        }
        self.failures = failures;
    }

    /// Logs the services that another registrator has overwritten.
    pub(super) fn takeovers(&mut self, service_ids: BTreeSet<String>) {
        for id in service_ids.difference(&self.takeovers) {
            tracing::warn!(
                "another registrator has taken over {id}; to run two registrators, give one of them a different --hostname"
            );
        }
        self.takeovers = service_ids;
    }
}

/// Describes the command for the log, in the wording of gliderlabs/registrator.
pub(super) fn describe(command: &Command) -> String {
    match command {
        Command::Register(wanted) => describe_registration(&wanted.service.id),
        Command::Deregister { id, .. } => format!("deregister {id}"),
        Command::UpdateCheck { id, .. } => format!("update of check {id}"),
        Command::RemoveCheck { id } => format!("removal of check {id}"),
        Command::Pause { id, .. } => format!("enabling maintenance for {id}"),
        Command::Resume { id } => format!("disabling maintenance for {id}"),
    }
}

pub(super) fn describe_registration(id: &str) -> String {
    format!("register {id}")
}
