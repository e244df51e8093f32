//! Formats the reports of `migrate`, and the list of what a Consul snapshot leaves out.

use corediscover_migrate::Comparison;
use corediscover_migrate::model::{Counts, Plan, Problem};
use corediscover_snapshot::import::Report;

use crate::cli::table::{lay_out, visible};

/// Maximum number of names that are listed for one reason, unless the user has to check each of them.
pub(in crate::cli) const NAMES_MAX: usize = 20;

pub(super) fn overview(comparison: &Comparison) -> String {
    let mut rows = vec![
        ["Kind", "In Consul", "Equal", "To write", "To delete", "Different"].map(str::to_owned).to_vec(),
    ];
    for (kind, Counts { in_consul, equal, to_write, different }) in &comparison.plan.counts {
        let steps = comparison.plan.steps.iter();
        let deletions = steps.filter(|step| step.kind() == *kind && step.is_deletion()).count();
        let counts =
            [*in_consul, *equal, to_write - deletions, deletions, *different].map(|count| count.to_string());
        rows.push([&[kind.names()[1].to_owned()], &counts[..]].concat());
    }
    let warning = comparison.other_datacenter().map(|ours| {
        let theirs = &comparison.report.datacenter;
        format!(
            "\nwarning: Consul's datacenter is {theirs:?}, and the new one is {ours:?}. DNS names, policies and node \
             identities that name {theirs:?} will not apply.\n"
        )
    });
    let tokens = list(
        "These tokens exist only in the new cluster. Delete any that you have revoked in Consul:",
        comparison.plan.other_tokens.iter().map(String::as_str),
        usize::MAX,
    );
    format!("{}{}{}\n{tokens}", lay_out(&rows), left_out(&comparison.report), warning.unwrap_or_default())
}

/// Each section begins with an empty line.
pub(in crate::cli) fn left_out(report: &Report) -> String {
    let groups = report.left_out.chunk_by(|one, next| (&one.kind, &one.reason) == (&next.kind, &next.reason));
    let groups = groups.map(|items| {
        let heading = format!("{} ({}): {}", items[0].title(), items.len(), items[0].reason);
        group(&heading, items.iter().map(|item| item.name.as_str()), NAMES_MAX)
    });
    let locks = report
        .locks
        .iter()
        .map(|lock| format!("  {:?}: session {:?} on {:?}\n", lock.key, lock.session, lock.node));
    let section =
        |title: &str, text: String| if text.is_empty() { text } else { format!("\n{title}:\n{text}") };
    section("Left out", groups.collect())
        + &section("Locks are not copied. Move all instances of these programs at once", locks.collect())
}

pub(super) fn dry_run(Plan { steps, problems, .. }: &Plan, lists_all: bool) -> String {
    let limit = if lists_all { usize::MAX } else { NAMES_MAX };
    let labels = |deletes| {
        steps.iter().filter(move |step| step.is_deletion() == deletes).map(|step| step.label.as_str())
    };
    list("To write:", labels(false), limit)
        + &list("To delete:", labels(true), limit)
        + &not_copied(problems, usize::MAX)
}

/// Returns nothing if there are no names.
pub(in crate::cli) fn list<'a>(heading: &str, names: impl Iterator<Item = &'a str>, limit: usize) -> String {
    let mut names = names.peekable();
    if names.peek().is_none() {
        String::new()
    } else {
        format!("{}\n", group(heading, names, limit).trim_start())
    }
}

pub(super) fn problems(problems: &[Problem]) -> String {
    not_copied(problems, NAMES_MAX)
}

fn not_copied(problems: &[Problem], limit: usize) -> String {
    if problems.is_empty() {
        return String::new();
    }
    let mut sorted: Vec<&Problem> = problems.iter().collect();
    sorted.sort();
    let groups = sorted.chunk_by(|one, next| one.reason == next.reason);
    let groups =
        groups.map(|items| group(&items[0].reason, items.iter().map(|item| item.label.as_str()), limit));
    format!("Not copied:\n{}\n", groups.collect::<String>())
}

fn group<'a>(heading: &str, names: impl Iterator<Item = &'a str>, limit: usize) -> String {
    let mut names = names.filter(|name| !name.is_empty());
    let listed: String = names.by_ref().take(limit).map(|name| format!("    {}\n", visible(name))).collect();
    let more = Some(names.count()).filter(|count| *count > 0).map(|count| format!("    and {count} more\n"));
    format!("  {}\n{listed}{}", visible(heading), more.unwrap_or_default())
}
