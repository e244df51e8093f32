//! Watches the units that were started over SSH. `systemctl start` succeeds for a simple service before its program
//! has run.

use std::time::Duration;

use anyhow::anyhow;
use corediscover_base::unit_file::unit_options;
use corediscover_host::hint::fault;
use corediscover_scheduler::model::executor::detaches;

use super::Machine;
use super::units::Step;

/// As with the scheduler, a unit must survive this long, because most broken units exit soon after their start.
const WATCH_TIME: Duration = Duration::from_secs(3);
/// systemd omits `NRestarts` before release 235.
const SHOW: [&str; 2] = ["show", "--property=ActiveState,SubState,Result,NRestarts"];

impl Machine {
    /// Executes each step for its unit, even if an earlier one fails, and returns the results in the same order. A
    /// step that waits for a start also fails if its unit crashes at once.
    pub fn carry_out_all(&self, steps: &[(&str, &Step)]) -> Vec<anyhow::Result<()>> {
        let states: Vec<_> = steps.iter().map(|(name, step)| self.begin_step(name, step)).collect();
        if states.iter().any(|state| matches!(state, Ok(Some(_)))) {
            std::thread::sleep(WATCH_TIME);
        }
        steps
            .iter()
            .zip(states)
            .map(|((name, _), state)| state?.map_or(Ok(()), |before| self.check_survival(name, &before)))
            .collect()
    }

    /// Executes a step, and returns the unit's state if the unit has to be watched.
    fn begin_step(&self, name: &str, step: &Step) -> anyhow::Result<Option<String>> {
        self.carry_out(name, step)?;
        match step {
            Step::Start { text, no_block: false } if detaches(name, &unit_options(text)) => Err(fault(
                format!("{name}: its container runs detached, so systemd considers the unit finished"),
                "remove -d from ExecStart=, and start the unit with --replace",
            )),
            Step::Start { no_block: false, .. } | Step::Restart { no_block: false } => {
                self.systemctl(&SHOW, &[name]).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn check_survival(&self, name: &str, before: &str) -> anyhow::Result<()> {
        if has_crashed(before, &self.systemctl(&SHOW, &[name])?) {
            return self.fail_with_log(name, anyhow!("the unit exited right after its start"));
        }
        Ok(())
    }
}

fn property<'a>(state: &'a str, key: &str) -> &'a str {
    state.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap_or_default()
}

/// Compares two outputs of `systemctl show`. A unit that has finished successfully has not crashed, unless
/// systemd restarts it.
fn has_crashed(before: &str, after: &str) -> bool {
    let restarts = |state: &str| property(state, "NRestarts").parse::<u64>().unwrap_or_default();
    match property(after, "ActiveState") {
        "failed" => true,
        "activating" => property(after, "SubState").starts_with("auto-restart") || restarts(after) > 0,
        "deactivating" if property(after, "Result") != "success" => true,
        _ => restarts(after) > restarts(before),
    }
}

#[cfg(test)]
mod tests {
    use super::has_crashed;

    #[test]
    fn crash_is_found_in_each_phase_of_a_restart() {
        for (after, expected) in [
            ("failed", true),
            ("deactivating\nResult=exit-code", true),
            ("activating\nSubState=auto-restart", true),
            ("activating\nSubState=start-pre\nNRestarts=1", true),
            ("active\nNRestarts=2", true),
            ("active\nNRestarts=1", false),
            ("deactivating\nResult=success", false),
            ("inactive\nNRestarts=0", false),
        ] {
            assert_eq!(has_crashed("NRestarts=1", &format!("ActiveState={after}")), expected, "{after}");
        }
    }
}
