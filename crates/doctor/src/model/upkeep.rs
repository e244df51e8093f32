//! Reports the cluster's alarms about ACME certificates, scheduled snapshots and the backups of volumes.

use corediscover_catalog::acme::{self, State};
use corediscover_catalog::schedule::overview::Alarm;
use corediscover_catalog::{backups, volume_backups};

use super::{Check, Finding};

pub const ACME: &str = "acme";
pub const SNAPSHOTS: &str = "snapshots";
pub const VOLUME_BACKUPS: &str = "volume-backups";

fn warning(Alarm { message, cause, fix }: &Alarm) -> Finding {
    Finding::warning(message, cause, fix)
}

pub fn judge_certificates(report: &acme::Report) -> Check {
    let expired = report.certificates.iter().filter(|(_, view)| view.state == State::Expired);
    let errors = expired.map(|(name, _)| {
        Finding::error(
            format!("browsers reject https://{name}/"),
            "its certificate has expired",
            "corediscover acme status",
        )
    });
    Check::of(ACME, errors.chain(report.alarms.iter().map(warning)).collect())
}

pub fn judge_snapshots(report: &backups::Report) -> Check {
    Check::of(SNAPSHOTS, report.alarms.iter().map(warning).collect())
}

pub fn judge_volume_backups(report: &volume_backups::Report) -> Check {
    Check::of(VOLUME_BACKUPS, report.alarms.iter().map(warning).collect())
}
