//! Clusters must also replace servers when their disks are slow, because they are worn out or shared, or full.

use std::ops::Range;
use std::time::Duration;

use super::machine::Process;
use super::plan::Step;
use super::{World, in_world};

/// Gives a history with three servers and a client.
const SEED: u64 = 2;
/// Duration of each write.
const TAKES: Range<Duration> = Duration::from_millis(300)..Duration::from_millis(350);
/// Number of concurrent users: enough to keep the disks busy all the time.
const USERS: u64 = 50;
/// Seconds within which a dead server must be replaced. It is due after four, and then a few entries must be written.
const REPLACED_WITHIN: usize = 30;

fn follower(world: &World) -> usize {
    let leader = world.leader().expect("a cluster with a leader");
    let follower = (0..3).find(|number| {
        let server = world.machines[*number].process.as_ref().and_then(Process::server);
        server.is_some_and(|server| server.view().id != leader.id)
    });
    follower.expect("a server that follows")
}

#[test]
fn clusters_keep_a_replaced_server_running_while_its_disk_is_full() {
    in_world(SEED, async |world| {
        world.take(Step::Linger(100)).await;
        let follower = follower(world);
        let id = world.machines[follower].process.as_ref().unwrap().part().raft_id;
        let number = u8::try_from(follower).unwrap();
        world.take(Step::FullDisk(number)).await;
        world.take(Step::Exchange(number, number, 3)).await;
        for _ in 0..REPLACED_WITHIN {
            world.take(Step::Wait(100)).await;
            world.look().await;
        }
        assert!(!world.leader().expect("a leader").voters.contains(&id), "it is replaced");
        assert!(world.machines[follower].process.is_some(), "its agent has ended");
    });
}

#[test]
fn clusters_replace_dead_servers_on_slow_disks() {
    in_world(SEED, async |world| {
        world.take(Step::Wait(250)).await;
        for machine in &world.machines {
            machine.disk.set(|faults| faults.delay = Some(TAKES));
        }
        world.users.start(USERS, 0, !SEED);
        world.take(Step::Wait(250)).await;
        let follower = follower(world);
        world.take(Step::PowerOff(u8::try_from(follower).unwrap())).await;
        let lost = world.machines[follower].raft_id.expect("the raft id of a server");
        for _ in 0..REPLACED_WITHIN {
            world.take(Step::Wait(100)).await;
            world.look().await;
        }
        let voters = world.leader().expect("a leader").voters;
        assert!(voters.len() == 3 && !voters.contains(&lost), "{lost:x} is dead, and {voters:x?} vote");
    });
}
