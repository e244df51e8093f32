//! The timers of `x-schedule` elapse at the times that the cron expression names, according to the real systemd.

use std::collections::BTreeSet;
use std::process::Command;

use corediscover_catalog::schedule::cron::Cron;
use corediscover_scheduler::model::timers::timer_text;
use jiff::Timestamp;

const ITERATIONS: usize = 12;
/// Clocks in Berlin skip an hour on the next night.
const BASE: &str = "2024-03-30T11:59:30Z";

/// The first times at which any event of the timer elapses, on a machine whose own time zone is not UTC.
fn times_of_systemd(cron: &Cron, base: Timestamp) -> Vec<Timestamp> {
    let timer = timer_text(cron);
    let output = Command::new("systemd-analyze")
        .env("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        .args([
            "calendar",
            &format!("--iterations={ITERATIONS}"),
            &format!("--base-time=@{}", base.as_second()),
        ])
        .args(timer.lines().filter_map(|line| line.strip_prefix("OnCalendar=")))
        .output()
        .unwrap();
    assert!(output.status.success(), "{timer}{}", String::from_utf8_lossy(&output.stderr));
    let time = |line: &str| {
        let words: Vec<&str> = line.trim().strip_prefix("(in UTC):")?.split_whitespace().collect();
        Some(format!("{}T{}Z", words[1], words[2]).parse().unwrap())
    };
    let times: BTreeSet<Timestamp> =
        String::from_utf8(output.stdout).unwrap().lines().filter_map(time).collect();
    times.into_iter().take(ITERATIONS).collect()
}

#[test]
fn systemd_starts_a_job_at_the_times_that_app_ps_announces() {
    let base: Timestamp = BASE.parse().unwrap();
    let mut expressions =
        Vec::from(["@hourly", "@daily", "@weekly", "@monthly", "@yearly", "0 0 29 2 *"].map(str::to_owned));
    for time in ["* *", "30 2", "*/25 9-17/4", "5/20,59 0,23"] {
        for day in ["*", "13", "*/10", "1-31", "28-31"] {
            for month in ["*", "feb,OCT"] {
                for weekday in ["*", "7", "fri-sun", "*/2", "0-6"] {
                    expressions.push(format!("{time} {day} {month} {weekday}"));
                }
            }
        }
    }
    for expression in expressions {
        let cron: Cron = expression.parse().unwrap();
        let own = std::iter::successors(cron.next_after(base), |time| cron.next_after(*time));
        assert_eq!(times_of_systemd(&cron, base), own.take(ITERATIONS).collect::<Vec<_>>(), "{expression}");
    }
}
