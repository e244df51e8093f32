//! A small application on secured machines: Redis with a password, a pushed image and data that moves, and a web
//! server from a private registry.

mod moves;
mod redis;
pub(super) mod registry;
mod secrecy;
mod web;

use std::sync::{Mutex, PoisonError};

use self::redis::{Counter, IMAGE, PASSWORD};
use self::registry::Registry;
use super::documented::code_lines;
use super::{Workstation, assert_has, boot, holder, main_pid, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::manual;
use crate::wait::eventually;

const FILES: &str = "/run/corediscover-files";

#[test]
fn redis_keeps_its_password_secret_and_its_writes_through_moves_and_a_dead_machine() {
    let network = Network::new(30);
    let machines = boot(&network, [1, 2, 3, 4]);
    let [one, two, three, added] = &machines;
    let registry = Registry::start(&network, &machines);
    let mut operator = Workstation::new(&machines);
    "host-1,host-2,host-3".clone_into(&mut operator.machines);
    operator.run("fleetctl up --secure --scheduler; fleetctl grace 10s");

    start_database(&operator, one);
    let counter = Counter::start(&machines);
    moves::survive_a_full_disk_and_a_killed_command(&operator, &counter, one, two);
    web::start_with_a_login(&operator, &registry);
    reservations_limit_placement(&operator, two);
    commands_run_in_the_container(&operator);
    web::update_and_roll_back_without_an_outage(&operator, &machines);
    web::logs_are_merged(&operator);

    // The new machine gets the image from the others, and the files and the login from the cluster.
    operator.machines.push_str(",host-4");
    operator.run("fleetctl up");
    added.run(&["docker", "image", "inspect", IMAGE]);
    // This machine still has the outdated copy from the beginning.
    let [move_db] = manual::lines("Moving a database");
    operator.run(&move_db.replace("host-2", "host-1"));
    counter.until_written_on(one);
    assert_has(&operator.expect(1, "fleetctl drain host-1"), "fleet move");
    let [drain] = manual::lines("Moving all data off a machine");
    operator.run(&drain.replace("host-1", "host-1 host-2 host-3"));
    operator.run("fleetctl undrain host-3");
    counter.until_written_on(added);
    added.until(&web::GET, |page| page == "first");

    // An update takes the web server to the only other machine that is not drained.
    operator.run("echo last >site/index.html; fleetctl start --replace web@1");
    assert_eq!(holder(&machines, web::UNIT).name, three.name);
    secrecy::assert_absent_from_replica(added);
    three.power_off();
    added.until(&web::GET, |page| page == "last");
    let survivors = others(&machines, three);
    operator.machines.clone_from(&added.name);
    secrecy::assert_hidden(&operator, &survivors, added);

    restarts_without_a_quorum(&counter, &survivors, added);
    let acknowledged = counter.finish();
    let stored: u64 = operator.run("fleetctl exec db redis-cli get counter").trim().parse().unwrap();
    assert!(stored >= acknowledged, "Redis has {stored}, but it acknowledged {acknowledged}");
    operator.run("fleetctl destroy db web@1");
    for machine in survivors {
        machine.shell_until(&format!("[ ! -e {FILES} ] || find {FILES} -type f"), &str::is_empty);
    }
}

fn start_database(operator: &Workstation, home: &Machine) {
    // The image on the host has the same name in both tests.
    static HOST_IMAGE: Mutex<()> = Mutex::new(());
    let _image = HOST_IMAGE.lock().unwrap_or_else(PoisonError::into_inner);
    redis::build_image(operator);
    operator.write("db.service", &redis::unit());
    operator.write("db.env", &format!("REDISCLI_AUTH={PASSWORD}\n"));
    assert_has(&operator.expect(1, "fleetctl start db"), "redis.conf");
    operator.write("redis.conf", &format!("requirepass {PASSWORD}\ndir /data\nappendonly yes\n"));

    // The unit has no rule that selects a machine, so only the image does.
    operator.run(&format!("fleetctl --machines {} push {IMAGE}", home.name));
    // `push` waits only 20 seconds for this report.
    eventually(TIMEOUT, "the machine reports the image", || {
        inventory(home)["Images"].as_array()?.contains(&IMAGE.into()).then_some(())
    });
    operator.run("fleetctl start db");
    let pid = main_pid(home, "db");
    assert!(pid.is_some());
    assert_has(&operator.expect(1, "fleetctl move db host-2"), "fleet push");
    let [push] = manual::lines("Pushing an image");
    operator.run(&push.replace("shop:42", IMAGE));
    operator.run(&format!("docker rmi {IMAGE}; fleetctl start --replace db"));
    assert_eq!(main_pid(home, "db"), pid);
}

fn commands_run_in_the_container(operator: &Workstation) {
    let [examples] = code_lines("Running a command in a container");
    // redis-cli appends a newline.
    operator.run(&format!(
        "head -c 300000 /dev/urandom >logo.png\n{examples}head -c -1 copy.png | cmp - logo.png"
    ));
    assert_eq!(operator.run("fleetctl --user core exec db echo -i --user 'a  $b'"), "-i --user a  $b\n");
    operator.expect(7, "fleetctl exec db sh -c 'exit 7'");
    assert_has(&operator.run("script -qec 'fleetctl -timeout 1m exec db tty' /dev/null"), "/dev/pts/");
}

fn inventory(machine: &Machine) -> serde_json::Value {
    let state = machine.shell(r#"echo '"State"' | corediscover scheduler request"#);
    serde_json::from_str::<serde_json::Value>(&state).unwrap()["Inventories"][&machine.name].clone()
}

fn reservations_limit_placement(operator: &Workstation, machine: &Machine) {
    let share = inventory(machine)["Memory"].as_u64().unwrap() / 5 * 3;
    operator.write_unit("big@", &format!("ReserveMemory={share}"));
    operator.run("fleetctl load big@{1..3}");
    assert_has(&operator.expect(1, "fleetctl load big@4"), "ReserveMemory");
    operator.run("fleetctl destroy big@1; fleetctl load big@4; fleetctl destroy big@{2..4}");
}

fn restarts_without_a_quorum(counter: &Counter, machines: &[&Machine], home: &Machine) {
    // A stopped agent would leave the cluster, so the agents are suspended instead.
    let signal = |name: &str| {
        for machine in machines {
            machine.run(&["systemctl", "kill", "--signal", name, "corediscover-agent"]);
        }
    };
    signal("STOP");
    home.shell("systemctl restart corediscover-scheduler && systemctl restart db");
    counter.until_written_on(home);
    signal("CONT");
    home.until(&["corediscover", "kv", "put", "quorum", "restored"], |_| true);
}
