//! Merges the logs of several machines by time. Each machine has a thread and a short queue, so a slow consumer
//! slows journalctl down instead of filling the memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::console::{Console, EXIT_FAILED, Usage};
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::report::report_failure;
use jiff::Timestamp;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::reader::{self, Event, Query, Record};
use super::{Options, zones};
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::locate::{extend_to_copies, unknown_unit};
use crate::commands::machines::MachineOptions;
use crate::model::journal::entries::{Format, short_name};
use crate::model::journal::filters::selects;
use crate::model::journal::tail::{self, Tail};

const QUEUED_EVENTS_MAX: usize = 32;
/// How often an idle `--follow` checks that its output is still open.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// The status that shells report for a process that SIGPIPE killed.
const EXIT_BROKEN_PIPE: u8 = 141;

pub(super) fn print(
    mut fleet: Fleet,
    machines: &MachineOptions,
    options: Options,
    since: Option<Timestamp>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let format = parse_format(options.output.as_deref())?;
    let copies = extend_to_copies(&mut fleet, machines, &options.units, output)?;
    if options.follow && copies.has_other_machines {
        output
            .note("note: a copy that moves to an unlisted machine is not followed; list all with --machines");
    }
    let mut unknown = options.units.clone();
    unknown.retain(|name| !copies.units.iter().any(|unit| selects(name, unit)));
    let printer = Printer { output, unknown, code: fleet.code() };
    let query =
        Query { options, since, known: copies.units, format, zone: zones::local(), name_of: short_name };
    print_from(fleet.machines, query, printer)
}

pub(super) fn print_from(
    machines: Vec<Machine>,
    query: Query,
    mut printer: Printer<'_>,
) -> anyhow::Result<u8> {
    let (query, (sender, live)) = (Arc::new(query), sync_channel(QUEUED_EVENTS_MAX));
    let backlogs = start_readers(machines, &query, sender)?;
    printer.merge(&backlogs, query.options.lines)?;
    for name in &printer.unknown {
        report_failure(name, &unknown_unit(), printer.output);
        printer.code = EXIT_FAILED;
    }
    if query.options.follow && printer.unknown.len() < query.options.units.len() {
        return printer.follow(&live);
    }
    Ok(printer.code)
}

pub(super) fn parse_format(name: Option<&str>) -> anyhow::Result<Format> {
    match name {
        None | Some("short" | "short-iso") => Ok(Format::Labelled),
        Some("cat") => Ok(Format::Message),
        Some("json") => Ok(Format::Json),
        Some(name) => {
            let error = fault(
                format!("merged logs have no format `{name}`"),
                "use `cat` or `json`, or name one unit",
            );
            Err(error.context(Usage("invalid value of --output")))
        }
    }
}

/// Returns the queue of each machine's past entries. The threads are not joined, because a machine that has stopped
/// responding must not delay the end of the command.
fn start_readers(
    machines: Vec<Machine>,
    query: &Arc<Query>,
    live: SyncSender<Event>,
) -> anyhow::Result<Vec<Receiver<Event>>> {
    let hostnames: Vec<String> = machines.iter().map(|machine| machine.survey.hostname.clone()).collect();
    let mut backlogs = Vec::new();
    for (machine, hostname) in machines.into_iter().zip(&hostnames) {
        let is_unique = hostnames.iter().filter(|other| *other == hostname).count() == 1;
        let label = if is_unique { hostname } else { &machine.target.name }.clone();
        let (sender, backlog) = sync_channel(QUEUED_EVENTS_MAX);
        let (query, live) = (Arc::clone(query), live.clone());
        std::thread::Builder::new()
            .spawn(move || reader::run(&machine, &label, &query, sender, live))
            .context("cannot start a thread for each machine")?;
        backlogs.push(backlog);
    }
    Ok(backlogs)
}

pub(super) struct Printer<'a> {
    pub(super) output: &'a mut dyn Console,
    /// The requested names for which neither a unit nor an entry has been found.
    pub(super) unknown: Vec<String>,
    pub(super) code: u8,
}

impl Printer<'_> {
    /// Returns the event's record, or reports the event if it has none.
    fn accept(&mut self, event: Event) -> Option<Record> {
        match event {
            Event::Record(record) => {
                self.unknown.retain(|name| !selects(name, &record.unit));
                return Some(record);
            }
            Event::Note(text) => self.output.note(&text),
            Event::Failure { machine, error } => {
                report_failure(&machine, &error, self.output);
                self.code = EXIT_FAILED;
            }
        }
        None
    }

    fn merge(&mut self, backlogs: &[Receiver<Event>], lines: Option<u32>) -> anyhow::Result<()> {
        let next = |printer: &mut Self, number: usize| {
            let record = backlogs[number].iter().find_map(|event| printer.accept(event))?;
            Some(((record.time, number), record.text))
        };
        let mut heads: BTreeMap<_, _> = (0..backlogs.len()).filter_map(|number| next(self, number)).collect();
        let mut tail = lines.map(Tail::new);
        while let Some(((_, number), text)) = heads.pop_first() {
            if let Some(tail) = &mut tail {
                if !tail.push(text) {
                    return Err(fault(
                        format!("the requested lines exceed {} MiB", tail::BYTES_MAX >> 20),
                        "request fewer, or replace --lines with --since, which has no limit",
                    ));
                }
            } else {
                self.output.data(&text)?;
            }
            heads.extend(next(self, number));
        }
        tail.into_iter().flat_map(Tail::into_entries).try_for_each(|text| self.output.data(&text))
    }

    fn follow(&mut self, live: &Receiver<Event>) -> anyhow::Result<u8> {
        loop {
            match live.recv_timeout(IDLE_INTERVAL).map(|event| self.accept(event)) {
                Ok(Some(record)) => self.output.data(&record.text)?,
                Err(RecvTimeoutError::Disconnected) => return Ok(self.code),
                Err(RecvTimeoutError::Timeout) if is_stdout_closed() => return Ok(EXIT_BROKEN_PIPE),
                Ok(None) | Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }
}

fn is_stdout_closed() -> bool {
    let stdout = std::io::stdout();
    // poll reports errors and hangups even if no event is requested.
    poll(&mut [PollFd::new(&stdout, PollFlags::empty())], Some(&Timespec::default())) == Ok(1)
}
