//! Bootstrapping a cluster with a real etcd: a test suite shared by all stores, races, outages, and expired
//! or deleted keys. The agents here are mocks; the tests in `cluster` and `killed` start real agents.

mod killed;
mod machines;
mod members;
mod secure;
mod suite;
mod tls;
mod two_spaces;
mod users;
mod v2;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use corediscover_bootstrap::version::Space;
use corediscover_bootstrap::{ClaimStore as _, Embedded, EtcdV3};
use corediscover_election::{Plan, Role};

use self::machines::{Machine, World, is_formed, may_initialise, until};
use self::suite::{LONG_TTL, SHORT_TTL, check_store, details, since_start};
use crate::support::etcd::Etcd;

/// Timeout that is long enough for a heavily loaded machine.
const DEADLINE: Duration = Duration::from_mins(1);
const PREFIX: &str = "/consul.io/bootstrap";

/// Runs a test once with each API.
macro_rules! by_both_apis {
    ($($name:ident)*) => {$(
        mod $name {
            use corediscover_bootstrap::version::Space;

            #[tokio::test(flavor = "multi_thread")]
            async fn v2() {
                super::$name(super::World::new(Space::V2)).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn v3() {
                super::$name(super::World::new(Space::V3)).await;
            }
        }
    )*};
}

by_both_apis! {
    seven_concurrent_machines_always_choose_three_initial_servers
    exactly_three_of_seven_may_initialise_until_the_cluster_forms
    machines_need_etcd_to_bootstrap_but_not_to_restart
    claim_is_recreated_after_its_lease_expires
    wiped_etcd_keys_are_restored_and_a_new_machine_joins
    cloned_machine_id_is_rejected_with_both_boot_ids
    a_machine_that_lost_its_disk_joins_and_never_initialises
}

#[tokio::test]
async fn in_memory_store_passes_the_suite() {
    let coordinator = Embedded::in_memory(since_start(), LONG_TTL);
    let short_lived = Embedded::in_memory(since_start(), SHORT_TTL).store();
    Box::pin(check_store([coordinator.store(), coordinator.store(), coordinator.store()], short_lived)).await;
}

#[tokio::test]
async fn file_store_passes_the_suite() {
    let dir = tempfile::tempdir().unwrap();
    let (file, clock) = (dir.path().join("coordinator.json"), since_start());
    let open = |ttl| Embedded::in_file(&file, clock.clone(), ttl).store();
    Box::pin(check_store([LONG_TTL; 3].map(open), open(SHORT_TTL))).await;
}

#[tokio::test]
async fn etcd_passes_the_suite() {
    let etcd = Etcd::start();
    let open = |ttl| EtcdV3::new(vec![etcd.url()], PREFIX, None, ttl);
    Box::pin(check_store([LONG_TTL; 3].map(open), open(SHORT_TTL))).await;
    assert!(
        etcd.pairs(PREFIX)
            .iter()
            .any(|(key, address)| { key == "/consul.io/bootstrap/machines/m1" && address == "10.0.0.1" })
    );
}

#[tokio::test]
async fn late_response_about_an_expired_lease_does_not_affect_the_next_lease() {
    let etcd = Etcd::start();
    let store = EtcdV3::new(vec![etcd.url()], PREFIX, None, Duration::from_mins(1));
    let ids = ["m1", "m2"].map(|id| id.parse().unwrap());
    assert!(store.put_claim(&ids[0], "10.0.0.1", &details(1), None).await.unwrap());
    for lease in etcd.etcdctl(&["lease", "list"]).lines().skip(1) {
        etcd.etcdctl(&["lease", "revoke", lease]);
    }
    let mut late = store.renew();
    tokio::select! {
        biased;
        answer = &mut late => panic!("etcd cannot have responded yet: {answer:?}"),
        () = std::future::ready(()) => {}
    }
    assert!(store.put_claim(&ids[1], "10.0.0.2", &details(2), None).await.unwrap());
    assert!(!late.await.unwrap(), "the first lease was revoked");
    assert!(store.renew().await.unwrap(), "the claim of the second lease is renewed");
}

async fn seven_concurrent_machines_always_choose_three_initial_servers(world: World) {
    for round in 0..20 {
        let dir = tempfile::tempdir().unwrap();
        let prefix = format!("/round/{round}");
        let machines: Vec<Machine> = (1..=7)
            .map(|number| {
                let store = world.store_at(&prefix, Duration::from_mins(1));
                Machine::start(number, dir.path(), store, true)
            })
            .collect();
        let mut servers = BTreeSet::new();
        let mut first = 0;
        let mut clusters = BTreeSet::new();
        let mut running = Vec::new();
        for (number, mut machine) in machines.into_iter().enumerate() {
            let plan = machine.plan().await;
            clusters.insert(plan.cluster_id.clone().expect("every plan names the cluster"));
            if matches!(plan.role, Role::Server { .. }) {
                servers.insert(number);
                first += usize::from(may_initialise(&plan));
            }
            assert!(!plan.join.is_empty(), "the plan must name machines to join");
            running.push(machine);
        }
        assert_eq!(servers.len(), 3, "round {round}");
        // A slow initial server may see that the cluster has already formed, and then does not initialise it.
        assert!(first >= 1, "round {round}");
        assert_eq!(clusters.len(), 1, "round {round}: {clusters:?}");
        let pairs = world.pairs(&format!("{prefix}/machines"));
        let mut addresses: Vec<&str> = pairs.iter().map(|(_, address)| address.as_str()).collect();
        addresses.sort_unstable();
        assert_eq!(addresses, (1..=7).map(|number| format!("10.0.0.{number}")).collect::<Vec<_>>());
        for machine in running {
            machine.stop().await;
        }
        assert_eq!(world.pairs(&format!("{prefix}/machines")), [], "claims are released");
    }
}

async fn exactly_three_of_seven_may_initialise_until_the_cluster_forms(world: World) {
    let dir = tempfile::tempdir().unwrap();
    let machines: Vec<Machine> = (1..=7)
        .map(|number| {
            Machine::start(number, dir.path(), world.store(corediscover_bootstrap::CLAIM_TTL), false)
        })
        .collect();
    until(&world, "three machines are bound", |pairs| {
        pairs.iter().any(|(key, value)| {
            key.ends_with("/cluster")
                && serde_json::from_str::<serde_json::Value>(value).unwrap()["bound"]
                    .as_array()
                    .unwrap()
                    .len()
                    == 3
        })
    })
    .await;
    let plans =
        || -> Vec<Plan> { machines.iter().flat_map(|machine| machine.seen.borrow().plans.clone()).collect() };
    let end = Instant::now() + DEADLINE;
    while plans().len() < 3 {
        assert!(Instant::now() < end, "three agents must start: {:?}", plans());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(plans().iter().all(may_initialise), "{:?}", plans());
    assert_eq!(plans().len(), 3, "the other four wait for the cluster to form");
    for machine in machines {
        machine.stop().await;
    }
}

async fn machines_need_etcd_to_bootstrap_but_not_to_restart(mut world: World) {
    world.etcd.kill();
    let dir = tempfile::tempdir().unwrap();
    let start =
        |number| Machine::start(number, dir.path(), world.store(corediscover_bootstrap::CLAIM_TTL), true);
    let mut machines: Vec<Machine> = (1..=3).map(start).collect();
    assert!(
        machines.iter().all(|machine| machine.seen.borrow().plans.is_empty()),
        "no agent starts without etcd"
    );
    world.etcd.restart();
    let cluster = machines[0].plan().await.cluster_id;
    for machine in &mut machines {
        assert_eq!(machine.plan().await.cluster_id, cluster);
    }
    until(&world, "the certificate is marked as formed", is_formed).await;

    // Without etcd, machines can restart from their disks.
    world.etcd.kill();
    for machine in machines {
        machine.stop().await;
    }
    let start =
        |number| Machine::start(number, dir.path(), world.store(corediscover_bootstrap::CLAIM_TTL), true);
    let mut machines: Vec<Machine> = (1..=3).map(start).collect();
    for machine in &mut machines {
        let plan = machine.plan().await;
        assert_eq!(plan.cluster_id, cluster);
        assert_eq!(plan.role, Role::Server { initial: None }, "a formed cluster is not initialised again");
        assert_eq!(plan.join.len(), 2);
    }

    // When etcd is back with its data, the machines write their claims again.
    world.etcd.restart();
    until(&world, "etcd has three claims", |pairs| {
        pairs.iter().filter(|(key, _)| key.contains("/machines/")).count() == 3
    })
    .await;
    for machine in machines {
        machine.stop().await;
    }
}

/// The revision at which the claim of m1 was created.
fn created(world: &World) -> Option<i64> {
    let key = "/consul.io/bootstrap/machines/m1";
    match world.space {
        Space::V2 => world.etcd.get_v2(key)["node"]["createdIndex"].as_i64(),
        Space::V3 => {
            let printed = world.etcd.etcdctl(&["get", "--write-out=json", key]);
            let printed: serde_json::Value = serde_json::from_str(&printed).unwrap();
            printed["kvs"][0]["create_revision"].as_i64()
        }
    }
}

async fn claim_is_recreated_after_its_lease_expires(mut world: World) {
    let dir = tempfile::tempdir().unwrap();
    // The lease must not expire before the test revokes it, and a renewal must be due long before the deadline.
    let store = world.store(DEADLINE / 2);
    let machine = Machine::start(1, dir.path(), store, true);
    let claimed = |pairs: &[(String, String)]| pairs.iter().any(|(key, _)| key.ends_with("/machines/m1"));
    until(&world, "m1 has a claim", claimed).await;
    let before = created(&world).unwrap();
    // Simulate an early expiry of the lease.
    match world.space {
        Space::V2 => world.etcd.remove_v2("/consul.io/bootstrap/machines/m1"),
        Space::V3 => {
            for lease in world.etcd.etcdctl(&["lease", "list"]).lines().skip(1) {
                world.etcd.etcdctl(&["lease", "revoke", lease]);
            }
        }
    }
    let end = Instant::now() + DEADLINE;
    while created(&world).is_none_or(|now| now <= before) {
        assert!(Instant::now() < end, "m1 did not recreate its claim");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // After a restart of etcd the claim still exists or is written again.
    world.etcd.restart();
    until(&world, "m1 has a claim after the restart", claimed).await;
    machine.stop().await;
}

async fn wiped_etcd_keys_are_restored_and_a_new_machine_joins(world: World) {
    let dir = tempfile::tempdir().unwrap();
    let start =
        |number| Machine::start(number, dir.path(), world.store(corediscover_bootstrap::CLAIM_TTL), true);
    let mut machines: Vec<Machine> = (1..=3).map(start).collect();
    let cluster = machines[0].plan().await.cluster_id;
    until(&world, "the certificate is marked as formed", is_formed).await;
    world.wipe();
    until(&world, "the certificate is restored", is_formed).await;
    until(&world, "the claims are restored", |pairs| {
        pairs.iter().filter(|(key, _)| key.contains("/machines/")).count() == 3
    })
    .await;
    let mut fourth = start(4);
    let plan = fourth.plan().await;
    assert_eq!((plan.role, plan.cluster_id), (Role::Client, cluster));
    fourth.stop().await;
    for machine in machines {
        machine.stop().await;
    }
}

async fn cloned_machine_id_is_rejected_with_both_boot_ids(world: World) {
    let dir = tempfile::tempdir().unwrap();
    let other = world.store(Duration::from_mins(1));
    let mut foreign = details(7);
    "another-boot".clone_into(&mut foreign.boot_id);
    assert!(other.put_claim(&"m1".parse().unwrap(), "10.0.0.99", &foreign, None).await.unwrap());
    let machine = Machine::start(1, dir.path(), world.store(corediscover_bootstrap::CLAIM_TTL), true);
    let error = tokio::time::timeout(DEADLINE, machine.task).await.expect("m1 exits").unwrap().unwrap_err();
    let report = corediscover_host::hint::report(&error);
    let own_boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    assert!(report.contains("another-boot") && report.contains(own_boot.trim()), "{report}");
    assert!(report.contains("hint: "), "{report}");
}

async fn a_machine_that_lost_its_disk_joins_and_never_initialises(world: World) {
    let dir = tempfile::tempdir().unwrap();
    let start =
        |number| Machine::start(number, dir.path(), world.store(corediscover_bootstrap::CLAIM_TTL), true);
    let mut machines: Vec<Machine> = (1..=3).map(start).collect();
    let cluster = machines[0].plan().await.cluster_id;
    until(&world, "the certificate is marked as formed", is_formed).await;
    machines.pop().unwrap().stop().await;
    std::fs::remove_dir_all(dir.path().join("m3")).unwrap();
    let mut third = start(3);
    let plan = third.plan().await;
    assert_eq!((plan.role, plan.cluster_id), (Role::Client, cluster));
    third.stop().await;
    for machine in machines {
        machine.stop().await;
    }
}

// ---- the `bootstrap` command ----

#[track_caller]
fn refused(args: &[&str], code: i32, texts: &[&str]) {
    let output = crate::support::corediscover().arg("bootstrap").args(args).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{errors}");
    for text in texts {
        assert!(errors.contains(text), "`{text}` is not in: {errors}");
    }
}

#[test]
fn invalid_arguments_are_rejected_with_a_hint() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("data");
    let data_dir = data_dir.to_str().unwrap();
    let with = |etcd, id, advertise, expect| {
        [
            "--etcd",
            etcd,
            "--machine-id",
            id,
            "--advertise",
            advertise,
            "--expect",
            expect,
            "--data-dir",
            data_dir,
        ]
    };
    refused(&[], 2, &["--etcd", "--machine-id", "--advertise", "--expect", "--data-dir"]);
    refused(&with("10.0.0.1:2379", "m1", "10.0.0.1", "3"), 2, &["not a valid etcd URL", "hint: "]);
    refused(&with("https://10.0.0.1", "m1", "10.0.0.1", "3"), 2, &["--etcd-ca", "hint: "]);
    refused(&with("http://10.0.0.1", "a/b", "10.0.0.1", "3"), 2, &["not a valid machine-id"]);
    refused(&with("http://10.0.0.1", "m1", "0.0.0.0", "3"), 2, &["--advertise 0.0.0.0", "hint: "]);
    refused(&with("http://10.0.0.1", "m1", "10.0.0.1", "0"), 2, &["--expect 0", "hint: "]);
    refused(&with("http://10.0.0.1", "m1", "10.0.0.1", "x"), 2, &["--expect"]);
    let api = [&with("http://10.0.0.1", "m1", "10.0.0.1", "3")[..], &["--etcd-api", "v4"]].concat();
    refused(&api, 2, &["v4", "v2, v3, auto"]);
    let no_file = ["--etcd=http://10.0.0.1", "--machine-id-file=/no/such/file", "--advertise=10.0.0.1"];
    let rest = ["--expect=3", "--data-dir", data_dir];
    refused(&[&no_file[..], &rest[..]].concat(), 1, &["/no/such/file", "hint: "]);
    let unwritable = ["--data-dir=/proc/no"];
    let rest = ["--etcd=http://127.0.0.1:1", "--machine-id=m1", "--advertise=10.0.0.1", "--expect=3"];
    refused(&[&unwritable[..], &rest[..]].concat(), 1, &["/proc/no"]);
}

#[test]
fn a_waiting_machine_logs_the_reason_and_can_be_stopped() {
    use std::io::{BufRead as _, BufReader};
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("data");
    let file = dir.path().join("coordinator.json");
    let mut command = crate::support::corediscover();
    command
        .args(["bootstrap", "-machine-id=m1", "-advertise=10.0.0.1", "-expect=2"])
        .arg("--embedded")
        .arg(&file)
        .arg("--data-dir")
        .arg(&data_dir)
        .args(["--", "-node", "one"])
        .stderr(std::process::Stdio::piped());
    let mut child = command.spawn().unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let printed = lines.map(Result::unwrap).find(|line| line.contains("have 1 of 2 machines, waiting for 1"));
    nix::sys::signal::kill(
        nix::unistd::Pid::from_raw(i32::try_from(child.id()).unwrap()),
        nix::sys::signal::Signal::SIGTERM,
    )
    .unwrap();
    assert!(printed.is_some());
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert!(!std::fs::read_to_string(&file).unwrap().contains("10.0.0.1"), "the claim was released");
}
