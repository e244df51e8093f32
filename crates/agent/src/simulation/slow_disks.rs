//! Tests that servers are replaced even when disks are slow (worn out or shared) or full.

use std::ops::Range;
use std::time::Duration;

use super::machine::Process;
use super::plan::Step;
use super::{World, in_world};

/// A seed that yields three servers and one client.
const SEED: u64 = 2;
/// Duration of each write.
const TAKES: Range<Duration> = Duration::from_millis(300)..Duration::from_millis(350);
/// Number of concurrent users: enough to keep the disks busy all the time.
const USERS: u64 = 50;
/// Seconds within which a dead server must be replaced. The replacement is due after four seconds, and then
/// takes a few log entries.
const REPLACED_WITHIN: usize = 30;

fn follower(world: &World) -> usize {
    let leader = world.leader().expect("a cluster with a leader");
    let follower = (0..3).find(|number| {
        let server = world.machines[*number].process.as_ref().and_then(Process::server);
        server.is_some_and(|server| server.view().id != leader.id)
    });
    follower.expect("a follower")
}

#[test]
fn replaced_server_keeps_running_while_its_disk_is_full() {
    in_world(SEED, async |world| {
        world.take(Step::LongWait { ms: 10_000 }).await;
        let follower = follower(world);
        let id = world.machines[follower].process.as_ref().unwrap().part().raft_id;
        let number = u8::try_from(follower).unwrap();
        world.take(Step::FillDisk { machine: number }).await;
        world.take(Step::ReplaceServer { via: number, old: number, new: 3 }).await;
        for _ in 0..REPLACED_WITHIN {
            world.take(Step::Wait { ms: 1000 }).await;
            world.check_invariants().await;
        }
        assert!(!world.leader().expect("a leader").voters.contains(&id), "the server was not replaced");
        assert!(world.machines[follower].process.is_some(), "the replaced server's agent has exited");
    });
}

#[test]
fn dead_server_is_replaced_on_slow_disks() {
    in_world(SEED, async |world| {
        world.take(Step::Wait { ms: 2500 }).await;
        for machine in &world.machines {
            machine.disk.set(|faults| faults.delay = Some(TAKES));
        }
        world.users.start(USERS, 0, !SEED);
        world.take(Step::Wait { ms: 2500 }).await;
        let follower = follower(world);
        world.take(Step::PowerOff { machine: u8::try_from(follower).unwrap() }).await;
        let lost = world.machines[follower].raft_id.expect("the raft id of a server");
        for _ in 0..REPLACED_WITHIN {
            world.take(Step::Wait { ms: 1000 }).await;
            world.check_invariants().await;
        }
        let voters = world.leader().expect("a leader").voters;
        assert!(voters.len() == 3 && !voters.contains(&lost), "{lost:x} is dead, and {voters:x?} vote");
    });
}
