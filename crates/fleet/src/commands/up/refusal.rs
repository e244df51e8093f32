//! Explains why `fleet up` cannot form one cluster from the machines, and prepares the suggested remedy.

use anyhow::ensure;
use corediscover_base::key_ring::KeyRing;
use corediscover_host::console::Console;
use corediscover_host::hint::advise;

use crate::commands::connected::Fleet;
use crate::commands::machines::{MachineOptions, SelectedMachines};
use crate::model::formation::{Facts, NEXT_KEY_FILE, Refusal, command_to_move, smaller_first};

/// Converts a planning failure to an error. If a machine has to be reset, the hint includes the command that
/// does so.
pub(super) fn refused(
    refusal: Refusal,
    machines: &MachineOptions,
    chosen: &SelectedMachines,
) -> anyhow::Error {
    let target = refusal.to_reset().and_then(|name| chosen.targets.iter().find(|target| target.name == name));
    let reset = target.map(|target| {
        format!(
            ". To remove {} from its cluster and set its data aside, run: {}",
            target.name,
            machines.command(&["down", &target.spoken()])
        )
    });
    let advice = "nothing was changed; fix this, then run the command again";
    advise(refusal.into(), format!("{advice}{}", reset.unwrap_or_default()))
}

/// The indexes of the machines in a refusal that suggests moving one of them.
struct SuggestedMove {
    lone: usize,
    /// A member of the cluster that `lone` would join.
    there: usize,
}

fn suggested_move(refusal: &Refusal, facts: &[Facts]) -> Option<SuggestedMove> {
    let Refusal::Clusters { one, other, .. } = refusal else { return None };
    let number = |name: &String| facts.iter().position(|facts| facts.name == *name);
    let [lone, there] = smaller_first(&facts[number(one)?], &facts[number(other)?]);
    command_to_move(lone, there)?;
    Some(SuggestedMove { lone: number(&lone.name)?, there: number(&there.name)? })
}

/// If the machines belong to two clusters, copies the target cluster's key to the machine that has to move,
/// because the command suggested in the error reads that key.
pub(super) fn copy_next_key(
    fleet: &mut Fleet,
    refusal: &Refusal,
    facts: &[Facts],
    rings: &[Option<KeyRing>],
    output: &mut dyn Console,
) -> anyhow::Result<()> {
    let Some(SuggestedMove { lone: number, there }) = suggested_move(refusal, facts) else { return Ok(()) };
    let Some(ring) = rings[there].as_ref().filter(|_| facts[there].key.is_some()) else { return Ok(()) };
    let lone = &facts[number].name;
    let key = ring.primary();
    let brought = fleet.on(&[number], |_, machine| machine.put_next_key(key), |()| None, output);
    ensure!(
        !brought.is_empty(),
        "cannot copy the other cluster's key to {lone}, which needs it to move there"
    );
    output.note(&format!(
        "{lone}: copied the other cluster's key to {NEXT_KEY_FILE} for the command below; it is kept until the next reboot"
    ));
    Ok(())
}
