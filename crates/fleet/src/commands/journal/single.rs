//! Prints the log of one unit exactly as journalctl formats it.

use corediscover_base::shell::command_line;
use corediscover_host::console::{Console, EXIT_FAILED};
use corediscover_scheduler::fleetctl::tables::{self, View};
use corediscover_scheduler::operations::report::report_failure;
use corediscover_ssh::Stream;
use jiff::Timestamp;

use super::{Options, check_exit, sudo_words};
use crate::Machine;
use crate::commands::connected::Fleet;
use crate::commands::read::find;
use crate::model::journal::entries::LineBuffer;
use crate::model::journal::since;

/// If several machines have the unit, prints each log under the machine's name.
pub(super) fn print(
    fleet: &Fleet,
    options: &Options,
    since: Option<Timestamp>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let (found, mut all_ok) = find(fleet, &options.units, output);
    for (unit, number) in &found {
        let machine = &fleet.machines[*number];
        if found.len() > 1 {
            output.data(&format!("-- {}\n", tables::place(&machine.place(), &View::default())))?;
        }
        let mut printed = Ok(());
        let code = command(machine, unit, options, since).and_then(|command| {
            machine.connection.follow(&command, &mut |_, bytes| {
                printed = output.bytes(bytes);
                printed.as_ref().map_err(|_| anyhow::anyhow!("standard output is closed")).copied()
            })
        });
        // If standard output is closed, skip the remaining machines.
        printed?;
        if let Err(error) = code.and_then(check_exit) {
            report_failure(&machine.target.name, &error, output);
            all_ok = false;
        }
    }
    Ok(if all_ok { fleet.code() } else { EXIT_FAILED })
}

fn command(
    machine: &Machine,
    unit: &str,
    options: &Options,
    since: Option<Timestamp>,
) -> anyhow::Result<String> {
    let mut words = sudo_words(machine, options);
    words.extend(["journalctl", "--no-pager", "--unit", unit]);
    let lines = options.lines.unwrap_or_default().to_string();
    let mut since = since.map(since::flag);
    // With both limits, some releases of journalctl print the first lines, so only the narrower limit is passed.
    if let (Some(flag), Some(wanted)) = (&since, options.lines) {
        let query = [&words[..], &[flag, "--lines", &lines, "--quiet", "--output=json"]].concat();
        let (mut buffer, mut count) = (LineBuffer::default(), 0);
        machine.connection.run_streaming(&query, &[], None, &mut |from, bytes| {
            if from == Stream::Stdout {
                count += buffer.push(bytes).len();
            }
            Ok(())
        })?;
        since = since.filter(|_| count < wanted as usize);
    }
    match &since {
        Some(flag) => words.extend([flag, "--no-tail"]),
        None => words.extend(["--lines", &lines]),
    }
    words.extend(options.follow.then_some("--follow"));
    // Since systemd 251, `--follow` omits earlier boots unless `--merge` is given.
    words.extend((options.follow && options.since.is_some()).then_some("--merge"));
    if let Some(format) = &options.output {
        words.extend(["--output", format]);
    }
    Ok(command_line(&words))
}
