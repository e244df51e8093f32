//! Reports the scheduler's alarms: units that do not run, and machines that it cannot use.

use corediscover_model::scheduler::overview::{Alarm, Overview};

use super::{Check, Finding};

pub const NAME: &str = "scheduler";

pub fn judge(overview: &Overview) -> Check {
    let finding = |Alarm { message, cause, fix }: &Alarm| Finding::error(message, cause, fix);
    Check::of(NAME, overview.alarms.iter().map(finding).collect())
}
