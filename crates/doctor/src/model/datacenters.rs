//! Reports the problems with other datacenters that a server has found: ports, addresses, keys and ACL replication.

use corediscover_catalog::federation::{Problem, Report};

use super::{Check, Finding};

pub const NAME: &str = "datacenters";

pub fn judge(report: &Report) -> Check {
    let finding = |Problem { is_error, message, cause, fix }: &Problem| {
        // A fix is a shell command, so the advice is its comment.
        let fix = format!("corediscover operator federation # checks again after you {fix}");
        if *is_error { Finding::error(message, cause, fix) } else { Finding::warning(message, cause, fix) }
    };
    Check::of(NAME, report.problems.iter().map(finding).collect())
}
