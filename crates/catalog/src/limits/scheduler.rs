//! Limits on the units that operators submit, and on the reports that executors send.

use std::collections::BTreeSet;

use corediscover_base::unit_file::resolve_specifiers;

use super::LimitError;
use crate::schedule::change::{Change, REFERENCE_BYTES_MAX};
use crate::schedule::detail::{short_line, truncate};
use crate::schedule::inventory::{IMAGES_MAX, Inventory};
use crate::schedule::messages::Report;
use crate::schedule::rows::SignedUnit;
use crate::schedule::transfers::TransferChange;
use crate::schedule::validation::check_name;
use crate::schedule::{UNIT_BYTES_MAX, UNITS_MAX, UNITS_PER_MACHINE_MAX};

/// Maximum size of a unit after `%n` and the other specifiers are replaced.
const EXPANDED_BYTES_MAX: usize = 2 * UNIT_BYTES_MAX;
/// Maximum expanded size of all units in a request, which becomes one log entry.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Maximum size of a unit's rules and service names, which the planner and every overview read.
const PARSED_BYTES_MAX: usize = 8 << 10;
/// Maximum length of the explanation of a unit's health, which may include the output of a check.
const DETAIL_BYTES_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 256;
/// Maximum number of signers, of unmanaged units, and of one unit's services in a report.
const NAMES_MAX: usize = 1024;
/// Enough for a full metadata file together with the agent's `node_meta`.
const METADATA_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a transfer or a cutover, which every overview contains.
const TRANSFER_BYTES_MAX: usize = 64 << 10;

fn check(what: &'static str, found: usize, limit: usize, fix: &'static str) -> Result<(), LimitError> {
    if found > limit { Err(LimitError::Request { what, found, limit, fix }) } else { Ok(()) }
}

/// Calls [`Change::prepare`] for the changes of one request, unless they exceed a limit.
///
/// # Errors
/// Returns a message for the operator.
pub fn prepare_changes(changes: &mut [Change]) -> Result<(), String> {
    let mut total = 0;
    for change in &*changes {
        let Change::Put(submission) = change else { continue };
        let SignedUnit { name, text, .. } = &*submission.unit;
        // `prepare` refuses such a unit before it expands anything.
        if check_name(name).is_err() || text.len() > UNIT_BYTES_MAX {
            break;
        }
        let bytes = resolve_specifiers(name, text).len();
        let what = "the size in bytes after replacing %n, %N, %p and %i";
        check(what, bytes, EXPANDED_BYTES_MAX, "use fewer specifiers or a shorter name")
            .map_err(|error| format!("{name}: {error}"))?;
        total += bytes;
        check(what, total, REQUEST_BYTES_MAX, "submit fewer units at once")
            .map_err(|error| format!("the units up to {name}: {error}"))?;
    }
    for change in changes {
        change.prepare()?;
        if let Change::Transfer(TransferChange::Begin { transfer, .. }) = change {
            let bytes = serde_json::to_vec(transfer).map_err(|error| error.to_string())?.len();
            check("the size in bytes of the names in a move", bytes, TRANSFER_BYTES_MAX, "move less at once")
                .map_err(|error| error.to_string())?;
        }
        if let Change::SetCutover { cutover, .. } = change {
            let bytes = serde_json::to_vec(cutover).map_err(|error| error.to_string())?.len();
            check(
                "the size in bytes of the names in a restore",
                bytes,
                TRANSFER_BYTES_MAX,
                "use fewer replicas",
            )
            .map_err(|error| error.to_string())?;
        }
        let Change::Put(submission) = change else { continue };
        let bytes = serde_json::to_vec(&submission.parsed).map_err(|error| error.to_string())?.len();
        check(
            "the size in bytes of [X-Fleet] and the service names",
            bytes,
            PARSED_BYTES_MAX,
            "shorten them",
        )
        .map_err(|error| format!("{}: {error}", submission.unit.name))?;
    }
    Ok(())
}

/// Shortens the parts of a report that only people read. Refusing them would end the machine's lease.
///
/// # Errors
/// If a part that the planner needs is larger than any executor sends it.
pub fn bound_report(report: &mut Report) -> Result<(), LimitError> {
    const FIX: &str = "only corediscover-scheduler.service should send heartbeats";
    check("the length of Report.MachineID", report.machine_id.len(), NAME_BYTES_MAX, FIX)?;
    check("the number of Report.Units", report.units.len(), UNITS_MAX, FIX)?;
    let metadata = report.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
    check("the size in bytes of Report.Metadata", metadata, METADATA_BYTES_MAX, FIX)?;
    report.problem = report.problem.take().map(short_line);
    bound_names(&mut report.signers);
    bound_names(&mut report.unmanaged);
    bound_inventory(&mut report.inventory);
    for (name, state) in &mut report.units {
        check("the length of a name in Report.Units", name.len(), NAME_BYTES_MAX, FIX)?;
        for word in [&mut state.hash, &mut state.load, &mut state.active, &mut state.sub] {
            truncate(word, NAME_BYTES_MAX);
        }
        truncate(&mut state.detail, DETAIL_BYTES_MAX);
        bound_names(&mut state.services);
    }
    Ok(())
}

fn bound_inventory(Inventory { abilities, images, failed_pulls, .. }: &mut Inventory) {
    bound_names(abilities);
    let short = std::mem::take(images).into_iter().filter(|image| image.len() <= REFERENCE_BYTES_MAX);
    *images = short.take(IMAGES_MAX).collect();
    let named = std::mem::take(failed_pulls).into_iter().filter(|(name, _)| name.len() <= NAME_BYTES_MAX);
    *failed_pulls = named.take(UNITS_PER_MACHINE_MAX).collect();
    for text in failed_pulls.values_mut().flat_map(|pull| [&mut pull.image, &mut pull.error]) {
        *text = short_line(std::mem::take(text));
    }
}

fn bound_names(names: &mut BTreeSet<String>) {
    let short = std::mem::take(names).into_iter().filter(|name| name.len() <= NAME_BYTES_MAX);
    *names = short.take(NAMES_MAX).collect();
}
