//! Whole-cluster simulation tests: random runs, regression tests for bugs found by simulation, and checks
//! that injected faults are detected.

use histories::explore::{Histories as _, explore, finds, finds_among, guards, replay};
use histories::mutants::Mutant;

use super::machine::Machine;
use super::plan::{Setup, Step};
use super::{Clusters, in_world};

/// Number of random runs in `make simulate`.
const RUNS: u64 = 2_000;
/// Number of runs within which an injected fault must be detected.
const INJECTED_RUNS_MAX: u64 = 500;

#[test]
fn cluster_invariants_hold_under_random_faults() {
    explore(&Clusters, RUNS);
}

/// Found by simulation: a leader was killed before its slow disk had written entries that a follower already had.
/// After its restart it led the same term again and wrote other entries at the same positions.
#[test]
fn restarted_leader_does_not_resume_its_old_term() {
    let (before, slow) = (
        [Step::Wait { ms: 2060 }, Step::PowerOff { machine: 1 }, Step::Wait { ms: 470 }],
        [Step::SlowDisk { machine: 2, max_delay_ms: 152 }],
    );
    replay(
        &Clusters,
        8,
        &[&before[..], &slow, &[Step::Wait { ms: 230 }, Step::Wait { ms: 30 }, Step::Kill { machine: 2 }]]
            .concat(),
    );
}

/// A server is lost, and a new machine configured as a server starts before the lost one is due for
/// replacement.
#[test]
fn new_server_does_not_grow_the_cluster_while_another_is_dead() {
    for lost in 0..3 {
        replay(
            &Clusters,
            2,
            &[
                Step::Wait { ms: 2500 },
                Step::ReplaceMachine { machine: lost },
                Step::Start { machine: lost },
                Step::LongWait { ms: 12_000 },
            ],
        );
    }
}

/// Covers each possible majority, with its disks either erased or coming back later.
#[test]
fn recovery_from_quorum_loss_yields_one_successor_with_the_survivors_data() {
    for (first, wiped) in [(0, 0b11), (1, 0b01), (2, 0b00)] {
        let steps = [
            Step::Wait { ms: 2500 },
            Step::LoseQuorum { first, wipe_mask: wiped },
            Step::Wait { ms: 2000 },
            Step::Recover { first },
            Step::LongWait { ms: 5000 },
        ];
        let mut story = Vec::new();
        Clusters.play(2, &steps, Some(&mut story));
        assert!(story.iter().any(|line| line.contains("created the successor")), "{story:?}");
    }
}

/// The number and choice of servers follow the operator's commands, whatever machines die, leave or return meanwhile.
#[test]
fn server_set_follows_operator_commands() {
    let seed = (0..1000).find(|seed| matches!(Setup::of(*seed), Setup { servers: 3, clients: 2 })).unwrap();
    let resized = [
        Step::SetServerCount { via: 4, servers: 5 },
        Step::LongWait { ms: 12_000 },
        Step::PowerOff { machine: 1 },
        Step::LongWait { ms: 3000 },
        Step::SetServerCount { via: 3, servers: 3 },
    ];
    // The leader cannot be replaced or removed, so it hands over first.
    let exchanged = [
        Step::TransferLeader { via: 0, to: 0 },
        Step::LongWait { ms: 6000 },
        Step::ReplaceServer { via: 2, old: 2, new: 4 },
        Step::LongWait { ms: 6000 },
    ];
    let exchanged =
        [&exchanged[..], &[Step::TransferLeader { via: 0, to: 4 }, Step::RetireServer { via: 4, server: 0 }]]
            .concat();
    for (orders, given) in [(&resized[..], 2), (&exchanged, 4)] {
        let mut story = Vec::new();
        Clusters.play(seed, &[&[Step::Wait { ms: 2500 }], orders].concat(), Some(&mut story));
        assert_eq!(story.iter().filter(|line| line.contains("Ok(")).count(), given, "{story:#?}");
    }
    let leaving = |one| {
        [
            Step::Leave { machine: one },
            Step::LongWait { ms: 12_000 },
            Step::Start { machine: one },
            Step::LongWait { ms: 6000 },
        ]
    };
    let all: Vec<Step> = (0..5).flat_map(leaving).collect();
    replay(&Clusters, seed, &[&[Step::Wait { ms: 2500 }], &all[..]].concat());
}

/// Otherwise the server's log, snapshots and connections would leak on every role change.
#[test]
fn demoted_server_frees_its_memory() {
    in_world(2, async |world| {
        world.take(Step::LongWait { ms: 10_000 }).await;
        let server = |machine: &Machine| machine.process.as_ref()?.server();
        let servers: Vec<_> = world.machines.iter().filter_map(server).map(|one| one.downgrade()).collect();
        let in_memory = || servers.iter().filter(|server| server.strong_count() > 0).count();
        assert_eq!(in_memory(), 3);
        world.take(Step::SetServerCount { via: 0, servers: 1 }).await;
        world.take(Step::LongWait { ms: 20_000 }).await;
        assert_eq!(world.machines.iter().filter_map(server).count(), 1);
        assert_eq!(in_memory(), 1);
    });
}

/// A server leaves while another is permanently lost and has no replacement. Later the first server returns.
const LEAVES_WHILE_ONE_IS_LOST: [Step; 7] = [
    Step::Kill { machine: 3 },
    Step::Wait { ms: 1660 },
    Step::ReplaceMachine { machine: 0 },
    Step::LongWait { ms: 25_500 },
    Step::Leave { machine: 1 },
    Step::LongWait { ms: 20_000 },
    Step::Start { machine: 1 },
];

/// Found by simulation: the others removed the leaving server from the voters. After that nothing could be committed,
/// even when it came back.
#[test]
fn cluster_recovers_when_a_server_returns_after_leaving_during_an_outage() {
    let why = guards(&Clusters, Mutant::AnybodySpared, 166, &LEAVES_WHILE_ONE_IS_LOST);
    assert!(why.contains("s without faults: "), "{why}");
}

/// The machine that bootstrapped a single-server cluster hands it over to another machine, then returns with
/// an empty disk at its old address or a new one.
const COMES_BACK_BLANK: [&[Step]; 2] = [
    &[
        Step::Leave { machine: 0 },
        Step::LongWait { ms: 5000 },
        Step::Start { machine: 0 },
        Step::Wait { ms: 1790 },
        Step::WipeDisk { machine: 0 },
        Step::Start { machine: 0 },
    ],
    &[
        Step::Wait { ms: 2500 },
        Step::Leave { machine: 0 },
        Step::ChangeAddress { machine: 0 },
        Step::LongWait { ms: 10_200 },
        Step::WipeDisk { machine: 0 },
        Step::Start { machine: 0 },
    ],
];

/// Found by simulation: the machine immediately bootstrapped a second cluster, although it was configured to
/// join one. The bug depends on which machine responds first, so the test searches for a seed that triggers
/// it.
#[test]
fn initial_server_rejoins_its_cluster_after_losing_its_disk() {
    let recorded = 472_432_072_590;
    let signs = ["is neither the original cluster nor a successor", "ClusterBorn"];
    let lone = (0..INJECTED_RUNS_MAX).filter(|seed| Setup::of(*seed).servers == 1);
    let play = |seed: u64| {
        for steps in COMES_BACK_BLANK {
            replay(&Clusters, seed, steps);
        }
    };
    play(
        finds_among(Mutant::BornUnseeing, recorded, &signs, lone, play).expect("the fault was not detected"),
    );
}

/// A seed that yields this number of servers.
fn seed_with(servers: usize) -> u64 {
    (0..1000).find(|seed| Setup::of(*seed).servers == servers).unwrap()
}

/// Loses three of five servers and sends the recovery command to all survivors, either one by one regardless
/// of the responses or all at once. `trouble` may add a full disk or a power failure.
fn recover_on_all_survivors(first: u8, trouble: u8) -> Vec<String> {
    let steps = [
        Step::Wait { ms: 2500 },
        Step::LoseQuorum { first, wipe_mask: 0b101 },
        Step::Wait { ms: 2000 },
        Step::RecoverAll { first, fault_mask: trouble },
        Step::LongWait { ms: 5000 },
    ];
    let mut story = Vec::new();
    Clusters.play(seed_with(5), &steps, Some(&mut story));
    story
}

#[test]
fn recovering_on_all_survivors_yields_one_successor() {
    for (first, trouble) in [(0, 0), (1, 0), (2, 1), (3, 1)] {
        let story = recover_on_all_survivors(first, trouble);
        assert!(story.iter().any(|line| line.contains("created the successor")), "{story:?}");
    }
}

#[test]
fn recovery_yields_one_successor_despite_full_disk_or_power_failure() {
    for trouble in [0b0000_0010, 0b0010_1010, 0b1111_1011, 0b0000_1100, 0b0001_0101, 0b0010_0100] {
        recover_on_all_survivors(0, trouble);
    }
}

/// The survivor has the address of a lost server, so it reaches itself when it contacts that server.
#[test]
fn survivor_at_a_lost_servers_address_can_recover_the_cluster() {
    let lost = [
        Step::Wait { ms: 2500 },
        Step::LoseQuorum { first: 0, wipe_mask: 0b11 },
        Step::SwapAddresses { machine: 2, other: 0 },
        Step::PowerOff { machine: 0 },
        Step::Wait { ms: 1000 },
    ];
    let mut story = Vec::new();
    Clusters.play(
        seed_with(3),
        &[&lost[..], &[Step::Recover { first: 2 }, Step::LongWait { ms: 5000 }]].concat(),
        Some(&mut story),
    );
    assert!(story.iter().any(|line| line.contains("created the successor")), "{story:?}");
}

/// Whether two survivors each create a successor depends on when each receives the command, so several
/// orderings are tried. The search seed selects the first survivor and the faults during the recovery.
#[test]
fn detects_injected_double_recovery() {
    let recorded = 0;
    let signs = ["several successors", "two successors"];
    let found = finds_among(Mutant::RecoveredTwice, recorded, &signs, 0..128, |seed| {
        let case = u8::try_from(seed).unwrap();
        recover_on_all_survivors(case % 4, case / 4);
    });
    assert!(found.is_some(), "the injected fault was not detected");
}

/// Found by simulation: a client lost power while leaving and came back immediately. It was shown as leaving
/// until something else changed, so it was never considered for promotion to server.
#[test]
fn client_that_crashed_while_leaving_can_be_promoted_after_it_returns() {
    let left = [
        Step::Wait { ms: 830 },
        Step::Leave { machine: 2 },
        Step::LongWait { ms: 6700 },
        Step::SetServerCount { via: 1, servers: 3 },
        Step::Start { machine: 2 },
    ];
    guards(
        &Clusters,
        Mutant::ReturnNotReported,
        143,
        &[&left[..], &[Step::Wait { ms: 370 }, Step::Leave { machine: 2 }, Step::PowerOff { machine: 2 }]]
            .concat(),
    );
}

fn start_copies(first: u8, second: u8) {
    for same_name in [false, true] {
        let copies = [
            Step::CloneDisk { machine: first, same_name },
            Step::Wait { ms: 500 },
            Step::CloneDisk { machine: second, same_name },
        ];
        let mut story = Vec::new();
        Clusters.play(
            2,
            &[&[Step::Wait { ms: 2500 }][..], &copies, &[Step::LongWait { ms: 5000 }]].concat(),
            Some(&mut story),
        );
        assert!(!story.iter().any(|line| line.contains("skipped")), "{story:?}");
    }
}

#[test]
fn machine_with_a_copy_of_a_server_disk_is_rejected() {
    start_copies(0, 1);
}

#[test]
fn machine_with_a_copy_of_a_client_disk_is_rejected() {
    start_copies(3, 3);
}

/// Performs the three steps of a key rotation and returns the outcome of the last one.
fn change_the_key(before: &[Step], after: &[Step]) -> String {
    let pause = Step::LongWait { ms: 5000 };
    let changes = [0, 1, 3].map(|at| [Step::RotateKey { via: at }, pause]);
    let mut story = Vec::new();
    Clusters.play(seed_with(3), &[before, &changes.concat(), after].concat(), Some(&mut story));
    let message = story.iter().rfind(|line| line.contains(" keys, plain text: "));
    message.unwrap_or_else(|| panic!("{story:#?}")).trim().to_owned()
}

#[test]
fn machine_with_the_new_key_joins_after_key_rotation() {
    let message = change_the_key(
        &[Step::StartEncrypted, Step::Wait { ms: 2500 }],
        &[Step::WipeDisk { machine: 3 }, Step::Start { machine: 3 }],
    );
    assert!(message.starts_with("Ok(()): 1 keys, "), "{message}");
}

#[test]
fn cluster_rejects_plaintext_after_encryption_is_enabled() {
    let settled = [Step::LongWait { ms: 25_000 }; 3];
    let message =
        change_the_key(&[&[Step::Wait { ms: 2500 }, Step::EnableEncryption][..], &settled].concat(), &[]);
    assert_eq!(message, "Ok(()): 1 keys, plain text: Refused");
}

/// Two of three servers lose their disks, a new machine starts as a server, and the remaining server is
/// partitioned. The three blank servers would bootstrap a new cluster, since they cannot discover the old
/// one. Operators must not do that, so no simulation run may contain it.
#[test]
fn simulation_never_erases_enough_disks_for_a_second_bootstrap() {
    let lost = [
        Step::Wait { ms: 2500 },
        Step::LoseQuorum { first: 1, wipe_mask: 99 },
        Step::ReplaceMachine { machine: 3 },
        Step::Isolate { machine: 0 },
    ];
    let back = [
        Step::Start { machine: 2 },
        Step::Start { machine: 3 },
        Step::Start { machine: 1 },
        Step::LongWait { ms: 7100 },
    ];
    guards(&Clusters, Mutant::TooManyDisksErased, 387_455_224_220, &[lost, back].concat());
}

#[test]
fn detects_injected_cluster_faults() {
    let lost =
        ["does not start on a healthy disk", "an acknowledged write is lost", "applied a different entry"];
    // Each number is the seed that most recently detected the fault.
    let faults: [(Mutant, u64, &[&str]); 11] = [
        (Mutant::VoteNotPersisted, 1, &["has forgotten its term"]),
        (Mutant::AcknowledgedEntryDropped, 1, &lost),
        (Mutant::SyncSkipped, 1, &lost),
        (Mutant::UncommittedShown, 1, &["differs from the committed state"]),
        (Mutant::ReadWithoutLease, 31, &["stale or unknown value"]),
        (Mutant::ReadsForgetTheUntold, 6, &["stale or unknown value"]),
        (Mutant::WatcherNotWoken, 1, &["missed a change"]),
        (Mutant::RetiredTakenIn, 1, &["which was retired, votes again", "s without faults: "]),
        (Mutant::AddedInsteadOfReplaced, 1, &["a server is added without a removal"]),
        (Mutant::RemovedBeforeReplaced, 1, &["a server is removed without a replacement"]),
        (
            Mutant::AddressesNotFollowed,
            140,
            &["s without faults: ", "no request succeeds although no fault is active"],
        ),
    ];
    let missed: Vec<Mutant> = faults
        .into_iter()
        .filter(|(fault, recorded, phrases)| !finds(&Clusters, *fault, *recorded, phrases, INJECTED_RUNS_MAX))
        .map(|(fault, ..)| fault)
        .collect();
    assert_eq!(missed, [], "these injected faults were not detected");
}
