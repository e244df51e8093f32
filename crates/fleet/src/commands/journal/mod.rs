//! `fleet journal`: prints the log of one unit as journalctl formats it, or merges the logs of several copies.

mod merged;
mod reader;
mod session;
mod single;
pub mod zones;

use corediscover_base::unit_name::{self, is_template};
use corediscover_host::console::{Console, Usage};
use corediscover_host::hint::fault;
use jiff::Timestamp;

pub use self::session::run_in_session;
use super::locate::{reach_holders, reach_listed};
use super::machines::MachineOptions;
use crate::Machine;
use crate::model::journal::since;
use crate::model::schedule::{holders, whole_name};

const DEFAULT_LINES: u32 = 10;

/// Returns the name that the lines of a unit are labelled with.
pub type UnitNamer = fn(&str) -> String;

/// Options of `fleet journal`. The command's help describes the flags with the same names.
pub struct Options {
    pub units: Vec<String>,
    pub follow: bool,
    pub lines: Option<u32>,
    pub since: Option<String>,
    pub output: Option<String>,
    pub sudo: bool,
}

pub fn run(machines: &MachineOptions, mut options: Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let since = options.since.as_deref().map(parse_since).transpose()?;
    options.lines = options.lines.or(since.is_none().then_some(DEFAULT_LINES));
    options.units = options.units.iter().map(|unit| whole_name(unit)).collect();
    let fleet = match options.units.as_slice() {
        [unit] if !is_template(unit) => {
            let fleet = reach_holders(machines, &options.units, output)?;
            let may_have_moved = fleet.has_scheduler() && unit_name::fault(unit).is_none();
            let is_merged = match holders(&fleet.known(), unit).len() {
                // A scheduled unit has no machine while it moves, or while none fits, but it has left logs.
                0 => may_have_moved,
                // Another format is available only from journalctl itself.
                1 => may_have_moved && since.is_some() && options.output.is_none(),
                _ => options.follow,
            };
            if !is_merged {
                return single::print(&fleet, &options, since, output);
            }
            fleet
        }
        units => {
            if let Some(problem) =
                units.iter().find_map(|unit| Some(format!("{unit}: {}", unit_name::fault(unit)?)))
            {
                return Err(fault(problem, "name units, or a template such as `web@` for all its instances"));
            }
            reach_listed(machines, output)?
        }
    };
    merged::print(fleet, machines, options, since, output)
}

fn parse_since(text: &str) -> anyhow::Result<Timestamp> {
    since::parse(text, &Timestamp::now().to_zoned_datetime(zones::local()), zones::named).ok_or_else(|| {
        let hint = "write it like `10m`, `yesterday`, `14:30` or `2026-03-05 14:30 UTC`";
        fault(format!("`{text}` is not a time"), hint).context(Usage("invalid value of --since"))
    })
}

/// The words that precede journalctl. Without root, it still prints the user's own lines.
fn sudo_words(machine: &Machine, options: &Options) -> Vec<&'static str> {
    if options.sudo || machine.check_root().is_ok() { machine.words_as_root(&[]) } else { Vec::new() }
}

fn check_exit(code: i32) -> anyhow::Result<()> {
    match code {
        0 => Ok(()),
        _ => Err(fault(format!("journalctl exited with status {code}"), "see its message above")),
    }
}
