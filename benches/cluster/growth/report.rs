//! Selects the rows of the growth table, and formats each one as soon as it is measured.

use anyhow::{Result, ensure};

use super::client::Timeout;
use super::operation::Goal;
use crate::table::{number, write};

pub(super) struct Report<'a> {
    only: &'a [String],
    rows: usize,
    met: usize,
    failed: usize,
}

impl<'a> Report<'a> {
    pub(super) fn start(only: &'a [String]) -> Result<Self> {
        write("| data (N): operation | unit | at N | at 10 N | ratio | goal | result |\n")?;
        write("|---|---|---|---|---|---|---|\n")?;
        Ok(Self { only, rows: 0, met: 0, failed: 0 })
    }

    pub(super) fn selects(&self, title: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| title.contains(part))
    }

    /// Prints the costs at both sizes. An error is printed in their place, so that the other rows are still measured.
    pub(super) fn row(&mut self, title: &str, unit: &str, goal: Goal, costs: Result<[f64; 2]>) -> Result<()> {
        let goal = goal.ratio();
        self.rows += 1;
        let (figures, result) = match costs {
            Ok([small, large]) => {
                let is_met = large / small <= goal;
                self.met += usize::from(is_met);
                (
                    [small, large, large / small].map(number),
                    if is_met { "met" } else { "**missed**" }.to_owned(),
                )
            }
            Err(error) if error.is::<Timeout>() => (Default::default(), format!("**missed** {error:#}")),
            Err(error) => {
                self.failed += 1;
                (Default::default(), format!("**failed** {error:#}").replace(['\r', '\n', '|'], " "))
            }
        };
        write(&format!("| {title} | {unit} | {} | ≤ {goal} | {result} |\n", figures.join(" | ")))
    }

    /// Fails if a row could not be measured. A missed goal is not an error.
    pub(super) fn finish(self) -> Result<()> {
        ensure!(self.rows > 0, "no row contains any of {:?}; run without --only to see all rows", self.only);
        write(&format!("\n{} of {} rows meet their goal.\n\n", self.met, self.rows))?;
        ensure!(self.failed == 0, "{} of the rows failed; the table shows the errors", self.failed);
        Ok(())
    }
}
