//! Times `deploy` beside `docker compose up --wait`, which runs on the workstation and so has no link to cross.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::json;

use super::link::Link;
use super::{DEPLOY, idle_services, write_project};
use crate::machine::Machine;
use crate::table::{Better, Figure, Row};

/// The number is odd, so that the median is a measured value.
const ROUNDS: usize = 3;
/// The goal of a deployment, as a multiple of Compose's time.
const GOAL: f64 = 1.5;
const COMPOSE_UP: &str = "docker-compose -p peer up --wait";
const COMPOSE_DOWN: &str = "docker-compose -p peer down";
const REMOVE: &str = "corediscover app rm";
const DISTANT: Duration = Duration::from_millis(50);
/// The title of the rows about a built image.
pub(super) const BUILT: &str = "one line changed in a built image";

pub(super) const CASES: [Case; 5] = [
    Case { services: 5, round_trip: Duration::ZERO },
    Case { services: 10, round_trip: Duration::ZERO },
    Case { services: 50, round_trip: Duration::ZERO },
    Case { services: 5, round_trip: DISTANT },
    Case { services: 50, round_trip: DISTANT },
];

pub(super) struct Case {
    services: usize,
    round_trip: Duration,
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} services, {} ms away", self.services, self.round_trip.as_millis())
    }
}

/// The seconds that each round has taken.
#[derive(Default)]
struct Times {
    first: Vec<f64>,
    unchanged: Vec<f64>,
    one_line: Vec<f64>,
}

impl Times {
    async fn add_round(&mut self, workstation: &Machine, up: &str, down: &str) -> Result<()> {
        self.first.push(seconds(workstation, up).await?);
        self.unchanged.push(seconds(workstation, up).await?);
        self.one_line.push(seconds(workstation, &format!("RELEASE=2 {up}")).await?);
        workstation.run(down).await.map(drop)
    }
}

async fn seconds(machine: &Machine, script: &str) -> Result<f64> {
    let begin = Instant::now();
    machine.run(script).await?;
    Ok(begin.elapsed().as_secs_f64())
}

fn time_row(title: &str, ours: &mut [f64], peer: &mut [f64]) -> Row {
    let peer = Figure::median("Compose", peer);
    Row {
        what: format!("{title}: median"),
        unit: "s",
        better: Better::Less,
        ours: Figure::median("", ours),
        goal: Some(peer.value * GOAL),
        peers: vec![peer],
    }
}

pub(super) async fn compare(workstation: &Machine, machines: &[Machine], case: &Case) -> Result<Vec<Row>> {
    let _link = Link::install(workstation, machines, case.round_trip).await?;
    let mut services = idle_services(case.services);
    services["s0"]["environment"] = json!({"RELEASE": "${RELEASE:-1}"});
    write_project(workstation, services).await?;
    let (mut ours, mut peer) = (Times::default(), Times::default());
    for _ in 0..ROUNDS {
        peer.add_round(workstation, COMPOSE_UP, COMPOSE_DOWN).await?;
        ours.add_round(workstation, DEPLOY, REMOVE).await?;
    }
    Ok(vec![
        time_row(&format!("first deployment, {case}"), &mut ours.first, &mut peer.first),
        time_row(&format!("unchanged deployment, {case}"), &mut ours.unchanged, &mut peer.unchanged),
        time_row(&format!("one variable changed, {case}"), &mut ours.one_line, &mut peer.one_line),
    ])
}

/// Changes a file in the last layer of an image. The peer of the bytes is the first deployment, which sends all layers.
pub(super) async fn rebuild(workstation: &Machine, machines: &[Machine]) -> Result<Vec<Row>> {
    const BUILD_AND_DEPLOY: &str = "DOCKER_BUILDKIT=0 corediscover deploy";
    let compose_up = format!("DOCKER_BUILDKIT=0 {COMPOSE_UP} --build");
    let link = Link::install(workstation, machines, DISTANT).await?;
    let kibibytes = || f64::from(u32::try_from(link.take_sent() >> 10).unwrap_or(u32::MAX));
    let mut services = idle_services(1);
    services["s0"]["image"] = json!("built");
    services["s0"]["build"] = json!("source");
    write_project(workstation, services).await?;
    // The machines have none of these layers, although they have an image with the same files.
    let source = r"mkdir source; cp -r /tools source; echo 0 >source/line
        printf 'FROM scratch\nCOPY tools /tools\nCOPY line /\nLABEL built=yes\n' >source/Dockerfile";
    workstation.run(&format!("{source}; {compose_up}; {BUILD_AND_DEPLOY}")).await?;
    let whole = kibibytes();
    let (mut ours, mut peer, mut sent) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        peer.push(seconds(workstation, &format!("echo peer >>source/line; {compose_up}")).await?);
        ours.push(seconds(workstation, &format!("echo ours >>source/line; {BUILD_AND_DEPLOY}")).await?);
        sent.push(kibibytes());
    }
    workstation.run(&format!("{COMPOSE_DOWN}; {REMOVE}")).await?;
    let bytes = Row {
        what: format!("{BUILT}: bytes sent to {} machines", machines.len()),
        unit: "KiB",
        better: Better::Less,
        ours: Figure::median("", &mut sent),
        peers: vec![Figure::new("the first deployment", whole)],
        goal: None,
    };
    Ok(vec![time_row(&format!("{BUILT}, {} ms away", DISTANT.as_millis()), &mut ours, &mut peer), bytes])
}
