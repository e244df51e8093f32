//! Starts and kills hundreds of containers at random, while the Docker engine, the agent and the registrator
//! are also killed.

use std::collections::BTreeMap;
use std::process::Stdio;

use super::engine::{Engine, HOSTNAME};
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::beside;
use crate::support::random::{Rng, fresh_seed};
use crate::support::{Running, corediscover, eventually};

const CONTAINERS: usize = 500;
/// The number of container changes before and after each process is killed.
const CHANGES: usize = 40;

fn registrator(engine: &Engine, machine: &Machine) -> Running {
    let mut command = corediscover();
    command.args(["registrator", "-ip", "10.0.0.1"]).arg(format!("consul://{}", machine.socket(8500)));
    command.env("DOCKER_HOST", engine.host()).stdout(Stdio::null()).stderr(Stdio::null());
    Running::start("registrator", &mut command)
}

/// Starts, kills and restarts containers at random. Returns the ID of a running container.
fn change(engine: &Engine, rng: &mut Rng) -> String {
    for _ in 0..CHANGES {
        let running = engine.running();
        let any = &running[rng.below(running.len())];
        match rng.below(4) {
            0 => engine.restart(any),
            1 if running.len() > CONTAINERS / 2 => engine.kill(any),
            _ if running.len() > CONTAINERS => engine.kill(any),
            _ => drop(engine.run()),
        }
    }
    engine.run()
}

/// The containers' services in the catalog, with their ports.
fn registered(machine: &Machine) -> Option<BTreeMap<String, u16>> {
    let rows = machine.get("/v1/catalog/service/web")?;
    let service = |row: &serde_json::Value| {
        let port = u16::try_from(row["ServicePort"].as_u64()?).ok()?;
        Some((row["ServiceID"].as_str()?.to_owned(), port))
    };
    rows.as_array()?.iter().map(service).collect()
}

#[test]
fn registrations_match_running_containers_after_random_crashes() {
    let _turn = beside();
    let mut rng = Rng::new(fresh_seed());
    let engine = Engine::start();
    let mut machine = Machine::agent("m0", &["-server", "-bootstrap"]).started();
    formed(&[&machine], 1);
    let mut registrator_process = registrator(&engine, &machine);
    for _ in 0..CONTAINERS {
        engine.run();
    }
    for victim in ["registrator", "engine", "agent", "all"] {
        change(&engine, &mut rng);
        if matches!(victim, "registrator" | "all") {
            registrator_process.kill();
        }
        if matches!(victim, "engine" | "all") {
            engine.die();
        }
        if matches!(victim, "agent" | "all") {
            machine.kill();
        }
        let newest = change(&engine, &mut rng);
        if matches!(victim, "agent" | "all") {
            machine.start();
        }
        if matches!(victim, "engine" | "all") {
            engine.come_back();
        }
        if matches!(victim, "registrator" | "all") {
            registrator_process = registrator(&engine, &machine);
        }
        let id = engine.service_of(&newest);
        eventually(TIMEOUT, &format!("new containers are registered after killing: {victim}"), || {
            registered(&machine)?.contains_key(&id).then_some(())
        });
    }
    let running = engine.services();
    assert!(running.len() > CONTAINERS / 2 && running.keys().all(|id| id.starts_with(HOSTNAME)));
    eventually(TIMEOUT, "exactly the running containers are registered", || {
        (registered(&machine)? == running).then_some(())
    });
    assert!(registrator_process.is_alive());
}
