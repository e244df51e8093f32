//! Replays the transcripts of `tests/scenarios/membership`: a command, `----`, its output, an empty line.
//!
//! `cluster N` starts n1 … nN as one cluster · `start NAME by SEED` starts or restarts a machine, which joins SEED ·
//! `join NAME by SEED` makes a running machine join SEED ·
//! `power-off`, `crash`, `pause`, `resume NAME…` · `cut NAME…` separates these from the others · `heal` · `loss PERCENT` ·
//! `leave NAME` · `force-leave NAME by NAME [prune]` · `tag NAME key=value…` ·
//! `members by NAME` · `run SECONDS` prints which members saw which change, and when the last one saw it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use crate::simulator::Simulation;
use crate::tags::Tags;
use crate::{Change, Event, Input};

#[test]
fn transcripts_have_the_recorded_output() {
    let transcripts = [
        ("failure.txt", include_str!("../../../tests/scenarios/membership/failure.txt")),
        ("leaving.txt", include_str!("../../../tests/scenarios/membership/leaving.txt")),
        ("suspicion.txt", include_str!("../../../tests/scenarios/membership/suspicion.txt")),
        ("clusters.txt", include_str!("../../../tests/scenarios/membership/clusters.txt")),
        ("partition.txt", include_str!("../../../tests/scenarios/membership/partition.txt")),
    ];
    let mut different = String::new();
    for (name, written) in transcripts {
        let played = replay(written);
        if played != written {
            writeln!(different, "=== tests/scenarios/membership/{name} would now read:\n{played}===")
                .expect("writing to a string cannot fail");
        }
    }
    assert!(different.is_empty(), "{different}");
}

/// Replays a transcript and returns it with the actual output.
fn replay(written: &str) -> String {
    let mut simulation = Simulation::new(1);
    let mut played = String::new();
    let mut in_outcome = false;
    for line in written.lines() {
        match line {
            "----" => in_outcome = true,
            "" => {
                in_outcome = false;
                played.push('\n');
            }
            _ if in_outcome => {}
            comment if comment.starts_with('#') => {
                writeln!(played, "{comment}").expect("writing to a string cannot fail");
            }
            command => {
                let outcome = perform(&mut simulation, command);
                write!(played, "{command}\n----\n{outcome}").expect("writing to a string cannot fail");
            }
        }
    }
    played
}

fn number(name: &str) -> usize {
    name.trim_start_matches('n').parse().expect("machines are called n1, n2, …")
}

fn perform(simulation: &mut Simulation, command: &str) -> String {
    let words: Vec<&str> = command.split_whitespace().collect();
    match words.as_slice() {
        ["cluster", count] => *simulation = Simulation::cluster(1, count.parse().expect("a number")),
        ["start", name, "by", seed] => {
            simulation.start(name, number(name));
            simulation.join(name, seed);
        }
        ["join", name, "by", seed] => return join(simulation, name, seed),
        ["power-off", names @ ..] => names.iter().for_each(|name| simulation.power_off(name)),
        ["crash", names @ ..] => names.iter().for_each(|name| simulation.crash(name)),
        ["pause", names @ ..] => names.iter().for_each(|name| simulation.pause(name)),
        ["resume", names @ ..] => names.iter().for_each(|name| simulation.resume(name)),
        ["cut", names @ ..] => names.iter().for_each(|name| simulation.cut(name, 1)),
        ["heal"] => simulation.heal(),
        ["loss", percent] => simulation.loss = percent.parse::<f64>().expect("a number") / 100.0,
        ["leave", name] => simulation.input(name, Input::Leave),
        ["force-leave", name, "by", by, rest @ ..] => {
            let prune = rest.contains(&"prune");
            simulation.input(by, Input::ForceLeave { name: (*name).to_owned(), prune });
        }
        ["tag", name, pairs @ ..] => {
            let pairs = pairs.iter().map(|pair| pair.split_once('=').expect("key=value"));
            let tags: BTreeMap<String, String> =
                pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            simulation.input(name, Input::SetTags(Tags::try_from(tags).expect("the tags fit")));
        }
        ["members", "by", by] => return members(simulation, by),
        ["run", seconds] => return run(simulation, Duration::from_secs(seconds.parse().expect("a number"))),
        _ => panic!("no such command: {command}"),
    }
    String::new()
}

/// Joins and returns the result as the user would see it.
fn join(simulation: &mut Simulation, name: &str, seed: &str) -> String {
    simulation.events.clear();
    simulation.join(name, seed);
    simulation.run(Duration::from_secs(1));
    let ended = simulation.events.iter().find_map(|(by, event)| match event {
        Event::JoinEnded { result, .. } if by == name => Some(result),
        _ => None,
    });
    match ended {
        Some(Ok(())) => "joined\n".to_owned(),
        Some(Err(failure)) => format!("refused: {failure}\n"),
        None => "no answer\n".to_owned(),
    }
}

fn members(simulation: &Simulation, by: &str) -> String {
    let mut text = String::new();
    for member in simulation.members(by) {
        let tags: Vec<String> = member.tags.iter().map(|(key, value)| format!(" {key}={value}")).collect();
        let (name, status) = (&member.name, member.status.as_str());
        writeln!(text, "{name} {} {status}{}", member.address, tags.concat())
            .expect("writing to a string cannot fail");
    }
    text
}

/// Runs the simulation, and lists the changes in the order in which they were first seen.
fn run(simulation: &mut Simulation, time: Duration) -> String {
    let start = simulation.now;
    simulation.run(time);
    let mut order: Vec<(String, Change)> = Vec::new();
    let mut seen: BTreeMap<String, (BTreeSet<String>, Duration)> = BTreeMap::new();
    for one in std::mem::take(&mut simulation.seen) {
        let key = (one.name.clone(), one.change);
        if !order.contains(&key) {
            order.push(key);
        }
        let (by, last) = seen.entry(format!("{}{:?}", one.name, one.change)).or_default();
        by.insert(one.by);
        *last = one.at.saturating_sub(start);
    }
    let mut text = String::new();
    for (name, change) in order {
        let (by, last) = &seen[&format!("{name}{change:?}")];
        let others = simulation.running().into_iter().filter(|running| *running != name);
        let everybody = others.collect::<BTreeSet<_>>().is_subset(by);
        let by = if everybody { "all".to_owned() } else { by.iter().cloned().collect::<Vec<_>>().join(" ") };
        let half_seconds = last.as_micros().div_ceil(500_000);
        let within = format!("{}.{}", half_seconds / 2, half_seconds % 2 * 5);
        let change = format!("{change:?}").to_lowercase();
        writeln!(text, "{name} {change}: seen by {by} within {within} s")
            .expect("writing to a string cannot fail");
    }
    if text.is_empty() { "nothing happens\n".to_owned() } else { text }
}
