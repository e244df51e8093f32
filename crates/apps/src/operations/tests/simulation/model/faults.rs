//! Shows that the model test finds each known fault if its fix is taken out.

use histories::explore::finds;
use histories::mutants::Mutant;

use super::Model;

/// The number of seeds to try if a change has made a recorded one miss its fault.
const SEEDS: u64 = 300;

#[track_caller]
fn assert_finds(fault: Mutant, seed: u64, message: &str) {
    assert!(finds(&Model, fault, seed, &[message], SEEDS), "no run finds {fault:?}");
}

#[test]
fn finds_a_start_without_the_recorded_data() {
    assert_finds(Mutant::MissingDataIgnored, 0, "runs on empty data");
}

#[test]
fn finds_a_prune_that_deletes_data() {
    assert_finds(Mutant::VolumesNotHeld, 34, "the prune has deleted");
}

#[test]
fn finds_a_start_on_the_copy_that_a_move_has_left() {
    assert_finds(Mutant::OldCopyTrusted, 45, "runs on stale data");
}

#[test]
fn finds_a_renamed_service_that_overlaps_with_its_predecessor() {
    assert_finds(Mutant::WriterNotAwaited, 15, "is a second writer");
}

#[test]
fn finds_services_that_a_move_separates() {
    assert_finds(Mutant::GroupNotMoved, 5, "is a second writer");
}

#[test]
fn finds_a_second_application_in_the_same_directory() {
    assert_finds(Mutant::SecondWriterAdmitted, 0, "is a second writer");
}

#[test]
fn finds_a_command_that_trusts_an_outdated_record() {
    assert_finds(Mutant::RecordTrusted, 25, "was not undone");
}

#[test]
fn finds_a_deployment_that_misses_the_data_of_an_unreachable_machine() {
    assert_finds(Mutant::UnreachableMachineIgnored, 7, "runs on empty data");
}
