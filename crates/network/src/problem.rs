//! Converts between errors with hints and the problems that `network status` and `doctor` list.

use corediscover_host::hint::{answer, fault, split_answer};

use crate::UNIT;
use crate::model::status::{Problem, ProblemKind};

/// Returns a function for `map_err` that turns an error into a problem of this kind.
pub(crate) fn of_kind(kind: ProblemKind) -> impl Fn(anyhow::Error) -> Problem {
    move |error| {
        let text = answer(&error);
        let (message, hint) = split_answer(&text);
        let fix =
            hint.map_or_else(|| format!("`journalctl -u {UNIT}` shows what happened before"), str::to_owned);
        Problem { kind, message: message.to_owned(), fix }
    }
}

pub(crate) fn into_error(problem: Problem) -> anyhow::Error {
    fault(problem.message, problem.fix)
}
