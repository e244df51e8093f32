//! Reads one machine's part of a merged log.

use std::collections::BTreeSet;
use std::os::fd::AsFd as _;
use std::sync::mpsc::SyncSender;

use anyhow::Context as _;
use corediscover_base::shell::command_line;
use corediscover_ssh::Stream;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::{Options, UnitNamer, check_exit, sudo_words};
use crate::Machine;
use crate::model::journal::entries::{BYTES_MAX, Entry, Format, LineBuffer};
use crate::model::journal::{filters, since};

const UNTIL_DISCONNECTED: &str = include_str!("until_disconnected.sh");

/// The settings that all readers share.
pub(super) struct Query {
    pub(super) options: Options,
    pub(super) since: Option<Timestamp>,
    /// The selected units that existed when the command started.
    pub(super) known: BTreeSet<String>,
    pub(super) format: Format,
    pub(super) zone: TimeZone,
    pub(super) name_of: UnitNamer,
}

/// A formatted entry.
pub(super) struct Record {
    pub(super) time: Timestamp,
    pub(super) unit: String,
    pub(super) text: String,
}

pub(super) enum Event {
    Record(Record),
    Note(String),
    Failure { machine: String, error: anyhow::Error },
}

/// Sends past entries to `backlog` and closes it. With `--follow`, it then sends new entries to `live`.
pub(super) fn run(
    machine: &Machine,
    label: &str,
    query: &Query,
    backlog: SyncSender<Event>,
    live: SyncSender<Event>,
) {
    let reader = Reader { machine, label, query, sudo: sudo_words(machine, &query.options) };
    let mut events = backlog;
    let result = reader.read_backlog(&events).and_then(|start| {
        let Some(start) = start else { return Ok(()) };
        events = live;
        reader.follow(start, &events)
    });
    if let Err(error) = result {
        // Sending fails only if the command is already ending.
        drop(events.send(Event::Failure { machine: machine.target.name.clone(), error }));
    }
}

struct Reader<'a> {
    machine: &'a Machine,
    label: &'a str,
    query: &'a Query,
    sudo: Vec<&'static str>,
}

impl Reader<'_> {
    /// With `--follow`, returns the time from which to continue without a gap or a repetition.
    fn read_backlog(&self, events: &SyncSender<Event>) -> anyhow::Result<Option<Timestamp>> {
        let Query { options, since, .. } = self.query;
        let started = options.follow.then(|| self.clock()).transpose()?;
        let mut arguments = filters::for_backlog(&options.units);
        // With both limits, some releases of journalctl print the first lines, so `read` applies the time limit.
        arguments.extend(options.lines.map(|lines| format!("--lines={lines}")).or(since.map(since::flag)));
        self.read(&arguments, started.unwrap_or(Timestamp::MAX), events)?;
        Ok(started)
    }

    fn follow(&self, start: Timestamp, events: &SyncSender<Event>) -> anyhow::Result<()> {
        let mut arguments = vec!["--follow".to_owned(), "--no-tail".to_owned(), since::flag(start)];
        arguments.extend(filters::for_following(&self.query.options.units, &self.query.known));
        self.read(&arguments, Timestamp::MAX, events)?;
        anyhow::bail!("journalctl has ended, so this machine is no longer followed")
    }

    fn clock(&self) -> anyhow::Result<Timestamp> {
        let response = self.machine.connection.look(&["date", "-u", "+%Y-%m-%dT%H:%M:%S.%NZ"])?;
        response.text().trim().parse().context("cannot read the machine's clock with `date`")
    }

    /// Runs journalctl, and sends the entries that are older than `end`.
    fn read(&self, arguments: &[String], end: Timestamp, events: &SyncSender<Event>) -> anyhow::Result<()> {
        let mut words = self.sudo.clone();
        words.extend([
            "sh",
            "-c",
            UNTIL_DISCONNECTED,
            "sh",
            "journalctl",
            "--no-pager",
            "--all",
            "--output=json",
        ]);
        words.extend(arguments.iter().map(String::as_str));
        let (idle_input, _writer) = std::io::pipe().context("cannot create a pipe")?;
        let (mut stdout, mut stderr) = (LineBuffer::default(), LineBuffer::default());
        let mut sink = |from: Stream, bytes: &[u8]| {
            let buffer = if from == Stream::Stdout { &mut stdout } else { &mut stderr };
            for event in buffer.push(bytes).iter().filter_map(|line| self.event(line)) {
                if matches!(&event, Event::Record(record) if record.time >= end) {
                    continue;
                }
                events.send(event).ok().context("the command is ending")?;
            }
            Ok(())
        };
        let command = command_line(&words);
        check_exit(self.machine.connection.follow_with_input(&command, idle_input.as_fd(), &mut sink)?)
    }

    fn event(&self, line: &[u8]) -> Option<Event> {
        let Self { label, query, .. } = self;
        match Entry::parse(line) {
            Some(entry) => {
                let unit = entry.unit(&query.options.units).filter(|_| Some(entry.time) >= query.since)?;
                let text = entry.render(query.format, label, &(query.name_of)(unit), &query.zone);
                Some(Event::Record(Record { time: entry.time, unit: unit.to_owned(), text }))
            }
            // Old releases print markers such as `-- No entries --` even between JSON lines.
            None if line.starts_with(b"-- ") => None,
            None if line.len() == BYTES_MAX => Some(Event::Note(format!(
                "warning: {label}: skipped an entry of more than {BYTES_MAX} bytes; read it there with journalctl"
            ))),
            None => Some(Event::Note(format!("{label}: {}", String::from_utf8_lossy(line).trim_end()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    #[test]
    fn wrapped_command_keeps_its_status_and_ends_with_the_input() {
        for (script, keeps_input, code) in [("exit 4", true, 4), ("exec sleep 60", false, 143)] {
            let words = ["-c", super::UNTIL_DISCONNECTED, "sh", "sh", "-c", script];
            let mut child =
                Command::new("sh").args(words).stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
            let _input = child.stdin.take().filter(|_| keeps_input);
            assert_eq!(child.wait().unwrap().code(), Some(code));
        }
    }
}
