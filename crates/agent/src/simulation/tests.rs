//! Simulated histories of whole clusters: random ones, regression tests for bugs found by simulation, and planted
//! faults.

use histories::explore::{Histories as _, explore, finds, finds_among, guards, replay};
use histories::mutants::Mutant;

use super::machine::Machine;
use super::plan::{Setup, Step};
use super::{Clusters, in_world};

/// Number of random histories in `make simulate`.
const HISTORIES: u64 = 2_000;
/// Number of histories within which a planted fault must be found.
const PLANTED_HISTORIES_MAX: u64 = 500;

#[test]
fn clusters_keep_every_promise_whatever_happens() {
    explore(&Clusters, HISTORIES);
}

/// Found by simulation: a leader was killed before its slow disk had written entries that a follower already had.
/// After its restart it led the same term again and wrote other entries at the same positions.
#[test]
fn clusters_do_not_let_a_killed_leader_lead_on_in_its_term() {
    let (before, slow) = ([Step::Wait(206), Step::PowerOff(1), Step::Wait(47)], [Step::SlowDisk(2, 152)]);
    guards(
        &Clusters,
        Mutant::LeaderResumesTerm,
        8,
        &[&before[..], &slow, &[Step::Wait(23), Step::Wait(3), Step::Kill(2)]].concat(),
    );
}

/// A server is lost, and a new machine is started as a server by its flags before the lost one is due for
/// replacement.
#[test]
fn clusters_do_not_grow_when_a_new_machine_is_started_as_a_server_while_one_is_dead() {
    for lost in 0..3 {
        replay(&Clusters, 2, &[Step::Wait(250), Step::Renew(lost), Step::Start(lost), Step::Linger(120)]);
    }
}

/// For each possible majority, with its disks lost or recovered later.
#[test]
fn clusters_that_lose_their_quorum_go_on_as_one_successor_with_all_that_survivors_had() {
    for (first, wiped) in [(0, 0b11), (1, 0b01), (2, 0b00)] {
        let steps = [
            Step::Wait(250),
            Step::Ruin(first, wiped),
            Step::Wait(200),
            Step::Recover(first),
            Step::Linger(50),
        ];
        let mut story = Vec::new();
        Clusters.play(2, &steps, Some(&mut story));
        assert!(story.iter().any(|line| line.contains("founded")), "{story:?}");
    }
}

/// The number and choice of servers follow the operator's commands, whatever machines die, leave or return meanwhile.
#[test]
fn clusters_have_the_servers_that_an_operator_wants() {
    let seed = (0..1000).find(|seed| matches!(Setup::of(*seed), Setup { servers: 3, clients: 2 })).unwrap();
    let resized =
        [Step::Want(4, 5), Step::Linger(120), Step::PowerOff(1), Step::Linger(30), Step::Want(3, 3)];
    // The leader cannot be replaced or removed, so it hands over first.
    let exchanged = [Step::Transfer(0, 0), Step::Linger(60), Step::Exchange(2, 2, 4), Step::Linger(60)];
    let exchanged = [&exchanged[..], &[Step::Transfer(0, 4), Step::Retire(4, 0)]].concat();
    for (orders, given) in [(&resized[..], 2), (&exchanged, 4)] {
        let mut story = Vec::new();
        Clusters.play(seed, &[&[Step::Wait(250)], orders].concat(), Some(&mut story));
        assert_eq!(story.iter().filter(|line| line.contains("Ok(")).count(), given, "{story:#?}");
    }
    let leaving = |one| [Step::Leave(one), Step::Linger(120), Step::Start(one), Step::Linger(60)];
    let all: Vec<Step> = (0..5).flat_map(leaving).collect();
    replay(&Clusters, seed, &[&[Step::Wait(250)], &all[..]].concat());
}

/// Its log, its snapshots and its connections would otherwise stay in memory, once more with each change of role.
#[test]
fn clusters_free_what_a_server_held_when_it_becomes_a_client() {
    in_world(2, async |world| {
        world.take(Step::Linger(100)).await;
        let server = |machine: &Machine| machine.process.as_ref()?.server();
        let servers: Vec<_> = world.machines.iter().filter_map(server).map(|one| one.downgrade()).collect();
        let in_memory = || servers.iter().filter(|server| server.strong_count() > 0).count();
        assert_eq!(in_memory(), 3);
        world.take(Step::Want(0, 1)).await;
        world.take(Step::Linger(200)).await;
        assert_eq!(world.machines.iter().filter_map(server).count(), 1);
        assert_eq!(in_memory(), 1);
    });
}

/// A server leaves while another is lost for good and there is no replacement; then it comes back.
const LEAVES_WHILE_ONE_IS_LOST: [Step; 7] = [
    Step::Kill(3),
    Step::Wait(166),
    Step::Renew(0),
    Step::Linger(255),
    Step::Leave(1),
    Step::Linger(200),
    Step::Start(1),
];

/// Found by simulation: the others removed the leaving server from the voters. After that nothing could be committed,
/// even when it came back.
#[test]
fn clusters_go_on_when_a_server_comes_back_that_left_while_another_was_lost() {
    let why = guards(&Clusters, Mutant::AnybodySpared, 166, &LEAVES_WHILE_ONE_IS_LOST);
    assert!(why.contains("s of quiet: "), "{why}");
}

/// A machine that founded a cluster alone hands it over to another one, and comes back with an empty disk at its old
/// address or a new one.
const COMES_BACK_BLANK: [&[Step]; 2] = [
    &[Step::Leave(0), Step::Linger(50), Step::Start(0), Step::Wait(179), Step::Wipe(0), Step::Start(0)],
    &[Step::Wait(250), Step::Leave(0), Step::Move(0), Step::Linger(102), Step::Wipe(0), Step::Start(0)],
];

/// Found by simulation: it founded another cluster at once, although it was configured to join one. Whether the fault
/// shows depends on which machine responds first, so the test searches for a seed that shows it.
#[test]
fn clusters_are_joined_by_the_machine_that_began_them_when_it_comes_back_blank() {
    let recorded = 472_432_072_590;
    let signs = ["is neither the one that was born nor a successor", "ClusterBorn"];
    let lone = (0..PLANTED_HISTORIES_MAX).filter(|seed| Setup::of(*seed).servers == 1);
    let play = |seed: u64| {
        for steps in COMES_BACK_BLANK {
            replay(&Clusters, seed, steps);
        }
    };
    play(finds_among(Mutant::BornUnseeing, recorded, &signs, lone, play).expect("planted and not found"));
}

/// A seed that gives this number of servers.
fn seed_with(servers: usize) -> u64 {
    (0..1000).find(|seed| Setup::of(*seed).servers == servers).unwrap()
}

/// Three of five servers are lost, and all remaining ones are told to recover the cluster: one after the other
/// regardless of the answers, or all at once, perhaps with a full disk or a power failure.
fn tell_all_survivors(first: u8, trouble: u8) -> Vec<String> {
    let steps = [
        Step::Wait(250),
        Step::Ruin(first, 0b101),
        Step::Wait(200),
        Step::RecoverAll(first, trouble),
        Step::Linger(50),
    ];
    let mut story = Vec::new();
    Clusters.play(seed_with(5), &steps, Some(&mut story));
    story
}

#[test]
fn clusters_have_one_successor_when_all_survivors_are_told_to_found_it() {
    for (first, trouble) in [(0, 0), (1, 0), (2, 1), (3, 1)] {
        let story = tell_all_survivors(first, trouble);
        assert!(story.iter().any(|line| line.contains("founded")), "{story:?}");
    }
}

#[test]
fn clusters_have_one_successor_when_the_disk_of_its_founder_fills_or_its_power_fails() {
    for trouble in [0b0000_0010, 0b0010_1010, 0b1111_1011, 0b0000_1100, 0b0001_0101, 0b0010_0100] {
        tell_all_survivors(0, trouble);
    }
}

/// A returning server has the address of a lost one, and so finds itself there.
#[test]
fn clusters_are_recovered_by_a_survivor_that_has_the_address_of_a_lost_server() {
    let lost = [Step::Wait(250), Step::Ruin(0, 0b11), Step::Swap(2, 0), Step::PowerOff(0), Step::Wait(100)];
    let mut story = Vec::new();
    Clusters.play(
        seed_with(3),
        &[&lost[..], &[Step::Recover(2), Step::Linger(50)]].concat(),
        Some(&mut story),
    );
    assert!(story.iter().any(|line| line.contains("founded")), "{story:?}");
}

/// Whether two survivors found a successor at the same time depends on when each is told, so several orders are tried.
/// The seed of the search selects the first survivor and the faults during the recovery.
#[test]
fn a_planted_second_recovery_is_found() {
    let recorded = 1;
    let signs = ["survivors founded", "two successors"];
    let found = finds_among(Mutant::RecoveredTwice, recorded, &signs, 0..128, |seed| {
        let case = u8::try_from(seed).unwrap();
        tell_all_survivors(case % 4, case / 4);
    });
    assert!(found.is_some(), "planted and not found");
}

/// Found by simulation: a client lost power while it left, and was back at once. It was shown as leaving until
/// something else changed, so it was never considered as a server.
#[test]
fn clusters_ask_a_client_that_is_back_which_went_down_while_it_left() {
    let left = [Step::Wait(83), Step::Leave(2), Step::Linger(67), Step::Want(1, 3), Step::Start(2)];
    guards(
        &Clusters,
        Mutant::ReturnNotReported,
        490,
        &[&left[..], &[Step::Wait(37), Step::Leave(2), Step::PowerOff(2)]].concat(),
    );
}

fn start_copies(first: u8, second: u8) {
    for namesake in [false, true] {
        let copies = [Step::Clone(first, namesake), Step::Wait(50), Step::Clone(second, namesake)];
        let mut story = Vec::new();
        Clusters.play(2, &[&[Step::Wait(250)][..], &copies, &[Step::Linger(50)]].concat(), Some(&mut story));
        assert!(!story.iter().any(|line| line.contains("not now")), "{story:?}");
    }
}

#[test]
fn clusters_refuse_a_machine_that_is_started_with_a_copy_of_a_servers_disk() {
    start_copies(0, 1);
}

#[test]
fn clusters_refuse_a_machine_that_is_started_with_a_copy_of_a_clients_disk() {
    start_copies(3, 3);
}

/// What an operator who changes the key is told by the last of three steps.
fn change_the_key(before: &[Step], after: &[Step]) -> String {
    let pause = Step::Linger(50);
    let changes = [0, 1, 3].map(|at| [Step::ChangeKey(at), pause]);
    let mut story = Vec::new();
    Clusters.play(seed_with(3), &[before, &changes.concat(), after].concat(), Some(&mut story));
    let told = story.iter().rfind(|line| line.contains(" keys, plain text: "));
    told.unwrap_or_else(|| panic!("{story:#?}")).trim().to_owned()
}

#[test]
fn clusters_change_their_key_and_take_in_machines_that_are_given_the_new_one() {
    let told = change_the_key(&[Step::Keyed, Step::Wait(250)], &[Step::Wipe(3), Step::Start(3)]);
    assert!(told.starts_with("Ok(()): 1 keys, "), "{told}");
}

#[test]
fn clusters_that_are_given_a_key_go_on_and_then_refuse_plain_text() {
    let settled = [Step::Linger(250); 3];
    let told = change_the_key(&[&[Step::Wait(250), Step::GiveKey][..], &settled].concat(), &[]);
    assert_eq!(told, "Ok(()): 1 keys, plain text: Refused");
}

/// Two of three servers lose their disks, a new machine is started as a server, and the remaining server is cut off.
/// The three blank servers would found a new cluster, since they cannot learn of the old one. Operators must not do
/// that, so no history may contain it.
#[test]
fn clusters_are_not_begun_again_where_no_more_blank_servers_are_left_than_are_lost() {
    let lost = [Step::Wait(250), Step::Ruin(1, 99), Step::Renew(3), Step::Isolate(0)];
    let back = [Step::Start(2), Step::Start(3), Step::Start(1), Step::Linger(71)];
    guards(&Clusters, Mutant::TooManyDisksErased, 387_455_224_220, &[lost, back].concat());
}

#[test]
fn planted_faults_in_clusters_are_found() {
    let lost =
        ["does not start on a disk that works", "an acknowledged write is lost", "applied another entry"];
    // Each number is the seed that found the fault last.
    let faults: [(Mutant, u64, &[&str]); 11] = [
        (
            Mutant::VoteNotPersisted,
            105,
            &["two leaders in term", "must GE last_leader_log_ids", "applied another entry"],
        ),
        (Mutant::AcknowledgedEntryDropped, 1, &lost),
        (Mutant::SyncSkipped, 1, &lost),
        (Mutant::UncommittedShown, 5, &["shows something else"]),
        (Mutant::ReadWithoutLease, 1, &["a read shows what was not there"]),
        (Mutant::ReadsForgetTheUntold, 6, &["a read shows what was not there"]),
        (Mutant::WatcherNotWoken, 1, &["missed a change"]),
        (Mutant::RetiredTakenIn, 1, &["which was retired, votes again", "s of quiet: "]),
        (Mutant::AddedInsteadOfReplaced, 1, &["a server is added without a removal"]),
        (Mutant::RemovedBeforeReplaced, 1, &["a server is removed without a replacement"]),
        (Mutant::AddressesNotFollowed, 21, &["s of quiet: ", "no request succeeds though everything works"]),
    ];
    let missed: Vec<Mutant> = faults
        .into_iter()
        .filter(|(fault, recorded, phrases)| {
            !finds(&Clusters, *fault, *recorded, phrases, PLANTED_HISTORIES_MAX)
        })
        .map(|(fault, ..)| fault)
        .collect();
    assert_eq!(missed, [], "planted and not found");
}
