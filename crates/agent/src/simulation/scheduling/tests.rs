//! Random and scripted runs of the scheduler, and checks that injected faults are detected.

use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::rows::Drain;
use histories::chance::Chance;
use histories::explore::{Histories, explore, guards};
use histories::mutants::{Mutant, plant};

use super::{Event, Run};
use crate::simulation::plan::{Setup, Step};
use crate::simulation::simulate;

/// Number of random runs in `make simulate`.
const RUNS: u64 = 200;

struct Scheduling;

impl Histories for Scheduling {
    type Step = Event;

    fn name(&self) -> &'static str {
        "units_follow_their_rules_under_random_faults"
    }

    fn plan(&self, seed: u64) -> Vec<Event> {
        let (Setup { servers, clients }, mut rng) = (Setup::of(seed), Chance::new(seed));
        let count = u8::try_from(servers + clients).unwrap();
        let mut events = Vec::new();
        for _ in 0..8 {
            let (machine, to) = (rng.byte() % count, rng.byte() % count);
            let faults = [
                Step::Kill { machine },
                Step::PowerOff { machine },
                Step::Start { machine },
                Step::Isolate { machine },
                Step::DropPackets { from: machine, to },
                Step::HealNetwork,
                Step::Pause { machine },
                Step::Resume { machine },
                Step::SetNetwork { max_delay_ms: 60, loss_percent: 20, duplicate_percent: 10 },
            ];
            let drain = Event::Drain { machine, drain: rng.pick(&[Drain::Move, Drain::Force]) };
            events.push(if rng.one_in(6) { drain } else { Event::Fault(rng.pick(&faults)) });
            // These durations end close to the expiry of a lease, a grace period or a fence.
            events.push(Event::Wait { seconds: rng.pick(&[0, 0, 9, 14, 44]) + rng.byte() % 3 });
            if rng.one_in(2) {
                events.extend(
                    [Step::HealNetwork, Step::Resume { machine }, Step::Start { machine }].map(Event::Fault),
                );
            }
        }
        events
    }

    fn has_same_setup(&self, seed: u64, other: u64) -> bool {
        Setup::of(seed) == Setup::of(other)
    }

    fn play(&self, seed: u64, events: &[Event], story: Option<&mut Vec<String>>) -> u64 {
        if let Some(story) = story {
            story.extend(events.iter().map(|event| format!("{event:?}")));
        }
        simulate(None, seed, async |world| {
            let mut run = Run::begin(world).await;
            for event in events {
                run.take(*event).await;
            }
            run.recover().await;
        })
    }
}

fn seed_with_three_servers() -> u64 {
    (0..1000).find(|seed| Setup::of(*seed) == Setup { servers: 3, clients: 1 }).unwrap()
}

#[test]
fn units_follow_their_rules_under_random_faults() {
    explore(&Scheduling, RUNS);
}

#[test]
fn exclusive_unit_needs_both_the_lease_and_the_fence_in_a_partition() {
    let events = [Event::Fault(Step::Isolate { machine: 0 }), Event::Wait { seconds: 55 }];
    for mutant in [Mutant::LeaseIgnored, Mutant::FenceSkipped] {
        let failure = guards(&Scheduling, mutant, seed_with_three_servers(), &events);
        assert!(failure.contains("runs twice"), "{failure}");
    }
}

#[test]
fn stalled_planner_stops_no_exclusive_unit_even_across_elections() {
    simulate(None, seed_with_three_servers(), async |world| {
        let mut run = Run::begin(world).await;
        let starts = run.starts;
        plant(Some(Mutant::PlannerStalled));
        run.insist(vec![Change::Destroy { name: "log.service".to_owned() }]).await;
        run.wait(60).await;
        for step in (0..3).flat_map(|machine| [Step::Kill { machine }, Step::Start { machine }]) {
            run.take(Event::Fault(step)).await;
            run.wait(3).await;
        }
        run.wait(60).await;
        assert_eq!(run.holders("log.service").len(), 4);
        plant(None);
        run.wait(4).await;
        let copies = ["db@1.service", "db@2.service", "log.service"].map(|name| run.holders(name).len());
        assert_eq!((run.starts, copies), (starts, [1, 1, 0]));
    });
}

#[test]
fn stalled_planner_does_not_let_a_returning_machine_start_an_exclusive_unit_that_has_moved() {
    simulate(None, seed_with_three_servers(), async |world| {
        let mut run = Run::begin(world).await;
        let machine = run.holders("db@1.service")[0];
        run.take(Event::Fault(Step::Isolate { machine })).await;
        run.wait(70).await;
        let moved = run.holders("db@1.service");
        assert!(moved.len() == 1 && moved != [machine]);
        plant(Some(Mutant::PlannerStalled));
        run.take(Event::Fault(Step::HealNetwork)).await;
        run.wait(60).await;
        assert_eq!(run.holders("db@1.service"), moved);
        plant(None);
        run.recover().await;
    });
}

#[test]
fn dead_machine_loses_its_units_within_20_seconds_and_returns_without_them() {
    simulate(None, seed_with_three_servers(), async |world| {
        let mut run = Run::begin(world).await;
        let machine = run.holders("web@1.service")[0];
        run.take(Event::Fault(Step::PowerOff { machine })).await;
        run.wait(20).await;
        let moved = run.holders("web@1.service");
        assert_eq!(moved.len(), 1);
        run.take(Event::Fault(Step::Start { machine })).await;
        for _ in 0..30 {
            run.tick().await;
            assert_eq!(run.holders("web@1.service"), moved);
        }
        assert!(run.holders("log.service").contains(&machine));
    });
}

#[test]
fn leader_changes_restart_nothing_and_a_lost_quorum_stops_only_exclusive_units() {
    simulate(None, seed_with_three_servers(), async |world| {
        let mut run = Run::begin(world).await;
        let (starts, places) = (run.starts, run.holders("web@1.service"));
        for step in (0..3).flat_map(|machine| [Step::Kill { machine }, Step::Start { machine }]) {
            run.take(Event::Fault(step)).await;
            run.wait(3).await;
        }
        run.wait(15).await;
        for machine in 0..3 {
            run.take(Event::Fault(Step::Kill { machine })).await;
        }
        run.wait(60).await;
        assert_eq!(
            (run.starts, run.holders("web@1.service"), run.holders("db@1.service")),
            (starts, places, Vec::new())
        );
        run.recover().await;
        assert_eq!(run.starts, starts + 2);
    });
}

#[test]
fn global_unit_is_not_restarted_when_its_machine_returns_from_a_partition() {
    simulate(None, seed_with_three_servers(), async |world| {
        let mut run = Run::begin(world).await;
        for step in [Step::Isolate { machine: 3 }, Step::HealNetwork] {
            run.take(Event::Fault(step)).await;
            for _ in 0..50 {
                run.tick().await;
                assert_eq!(run.holders("log.service").len(), 4);
            }
        }
    });
}
