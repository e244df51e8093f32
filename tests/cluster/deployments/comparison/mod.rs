//! The comparison with real Compose.
//!
//! Each scenario operates a project in `projects/`, and records what its programs and their clients observe. The
//! scenarios run with Compose on one machine, and then with `deploy` on a cluster. The observations must be equal,
//! except for [`DIFFERENCES`].

mod data;
mod networks;
mod platform;
mod processes;
mod session;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

use self::platform::{Cluster, Compose, Platform};
use self::session::{Observations, Scenario};
use super::boot;
use super::project::Project;
use crate::machines::{Machine, Network};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/deployments/comparison");

const SCENARIOS: [Scenario; 7] = [
    Scenario { project: "names", steps: networks::names },
    Scenario { project: "internal", steps: networks::internal },
    Scenario { project: "machine", steps: networks::one_machine },
    Scenario { project: "process", steps: processes::settings },
    Scenario { project: "exits", steps: processes::exits },
    Scenario { project: "volumes", steps: data::volumes },
    Scenario { project: "checkout", steps: data::checkout },
];

/// A behaviour in which `deploy` differs from Compose on purpose.
struct Difference {
    behaviour: &'static str,
    compose: &'static str,
    deploy: &'static str,
}

const DIFFERENCES: &[Difference] = &[
    // The proxy accepts the connection, and this machine's HAProxy cannot keep the client's address.
    Difference {
        behaviour: "names: source address of a published port",
        compose: "the client",
        deploy: "192.0.0.8",
    },
    // Compose mounts the workstation's file, whereas `deploy` applies the default of the specification.
    Difference {
        behaviour: "process: mode and owner of a secret from a file",
        compose: "644 1000:1000",
        deploy: "444 0:0",
    },
    // A cluster keeps its services running unless the file has `restart: "no"`.
    Difference {
        behaviour: "exits: no restart policy, status 3",
        compose: "stays stopped",
        deploy: "starts again",
    },
    // A replica that has finished runs again only after an update, a restart or a move.
    Difference {
        behaviour: "exits: unchanged update of a finished service",
        compose: "runs",
        deploy: "stays stopped",
    },
    // `app rm` keeps all data for the next deployment, whereas Compose abandons anonymous volumes.
    Difference {
        behaviour: "volumes: anonymous volume after a removal",
        compose: "missing",
        deploy: "written",
    },
    // A pinned replica keeps its host name through updates and moves.
    Difference {
        behaviour: "volumes: default host name of a service with data",
        compose: "the container's id",
        deploy: "volumes-store-1",
    },
];

#[test]
fn programs_observe_the_same_as_with_compose() {
    let network = Network::new(65);
    let machines = boot(&network, [1, 2, 3]);
    import_images(&machines);
    // The kernel completes the connections to this server outside the machines, so nothing has to accept them.
    let outside = TcpListener::bind((network.host().parse::<Ipv4Addr>().unwrap(), 0)).unwrap();
    let observe = |platform: &dyn Platform| session::run(&SCENARIOS, platform, outside.local_addr().unwrap());
    let project = Project::new(&machines);
    let checkouts = create_checkouts(&project);

    let compose = Compose::install(&machines[0], &checkouts);
    let with_compose = observe(&compose);
    compose.uninstall();
    let with_deploy = observe(&Cluster::form(&project, &machines));

    let problems = compare(&with_compose, &with_deploy);
    assert!(problems.is_empty(), "{} behaviours are wrong:\n{}", problems.len(), problems.join("\n"));
}

fn import_images(machines: &[Machine]) {
    let tar = stdout_of(&mut Command::new(format!("{DIRECTORY}/image/build")));
    // With this registry in their names, an unintended pull does not leave the machine.
    for machine in machines {
        machine.image("localhost/comparison:1", &tar, &[]);
        machine.image("localhost/comparison-user:1", &tar, &["USER app"]);
        machine.image("localhost/comparison-volume:1", &tar, &["VOLUME /declared"]);
    }
}

/// Copies the projects to the workstation, where they belong to UID 1000. Returns a tar archive of the copy.
fn create_checkouts(project: &Project) -> Vec<u8> {
    let home = project.run(&format!(
        "cp -r '{DIRECTORY}/projects' .
        (cd projects/checkout/assets; mkdir v1; seq 3000000 >v1/large; ln -s v1 current; ln -s v1/large latest)
        chmod -R u=rwX,go=rX projects; chmod 600 projects/checkout/assets/key
        chown -R 1000:1000 projects; pwd"
    ));
    stdout_of(Command::new("tar").args(["--numeric-owner", "-c", "-C", home.trim_end(), "projects"]))
}

fn stdout_of(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Describes each behaviour that was not observed on both platforms, or whose values are not as expected.
fn compare(compose: &Observations, deploy: &Observations) -> Vec<String> {
    let listed = DIFFERENCES.iter().map(|difference| difference.behaviour);
    let behaviours: BTreeSet<&str> =
        compose.keys().chain(deploy.keys()).map(String::as_str).chain(listed).collect();
    let describe = |behaviour: &str| {
        let difference = DIFFERENCES.iter().find(|difference| difference.behaviour == behaviour);
        let [compose, deploy] = [compose, deploy].map(|observations| observations.get(behaviour));
        let is_expected = match (compose, deploy) {
            (Some(Ok(compose)), Some(Ok(deploy))) => difference
                .map_or(compose == deploy, |listed| listed.compose == compose && listed.deploy == deploy),
            _ => false,
        };
        let [compose, deploy] = [compose, deploy].map(|observation| match observation {
            Some(Ok(value)) => format!("{value:?}"),
            Some(Err(error)) => format!("error: {error}"),
            None => "not observed".to_owned(),
        });
        let note =
            difference.map(|listed| format!(" (expected {:?} and {:?})", listed.compose, listed.deploy));
        (!is_expected).then(|| {
            format!("{behaviour}{}\n  Compose: {compose}\n  deploy:  {deploy}", note.unwrap_or_default())
        })
    };
    behaviours.into_iter().filter_map(describe).collect()
}
