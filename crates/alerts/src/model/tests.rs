//! Tests of the survey, the tracker and the messages.

use std::time::Duration;

use corediscover_base::protocol;
use corediscover_catalog::alerts::{
    AlertCommand, Alerts, Event, Format, Kind, Problem, SettingsChange, Transition,
};
use corediscover_catalog::federation;
use corediscover_catalog::health::NODE_MAINTENANCE;
use corediscover_catalog::schedule::alarms::log_command;
use corediscover_catalog::schedule::detail::with_log;
use corediscover_catalog::schedule::messages::{Health, UnitState};
use corediscover_catalog::schedule::overview::{Alarm, CopyView, Overview, UnitView};
use corediscover_catalog::state::tables::reboot_lock::{Grant, RebootLock, RebootLockCommand};
use corediscover_catalog::state::{
    Catalog, Check, Command, NodeRegistration, Registration, SERF_HEALTH, Service, Status, TableCommand,
};
use serde_json::Value;

use super::message::{Content, JSON_EVENTS_MAX, Origin, TEXT_BYTES_MAX};
use super::outage::{Obstacle, Voters};
use super::survey::{LeaderView, Observation, Observations, Urgency, classify, problem, survey};
use super::tracker::{OPEN_MAX, Tick, Tracker};

const STEP: u64 = 5;
const DELAY: u64 = 120;

/// A leader with the default delay.
struct Leader {
    catalog: Catalog,
    tracker: Tracker,
    now: i64,
}

impl Leader {
    fn new() -> Self {
        let mut leader = Self { catalog: Catalog::default(), tracker: Tracker::default(), now: 1000 };
        leader.apply(&Command::Protocol { number: protocol::CURRENT });
        let change =
            Box::new(SettingsChange { webhook: Some("https://a.test/".into()), ..Default::default() });
        leader.write(AlertCommand::StartTest { id: String::new(), change });
        leader.write(AlertCommand::FinishTest { id: String::new(), error: None });
        leader
    }

    fn apply(&mut self, command: &Command) {
        self.catalog.apply(self.catalog.index() + 1, command).result.unwrap();
    }

    fn write(&mut self, command: AlertCommand) {
        self.apply(&Command::Table(TableCommand::Alerts(command)));
    }

    /// Sets a check of the service `web`, or of the node if the id is one of the node's.
    fn check(&mut self, node: &str, id: &str, status: Status) {
        let service_id = if id == "http" { "web" } else { "" }.to_owned();
        let check = Check { node: node.into(), check_id: id.into(), status, service_id, ..Check::default() };
        self.apply(&Command::Register(Box::new(Registration {
            node: NodeRegistration { node: node.into(), address: "10.0.0.1".into(), ..Default::default() },
            service: Some(Service { id: "web".into(), name: "web".into(), ..Service::default() }),
            checks: vec![check],
            ..Registration::default()
        })));
    }

    /// Returns the events as `+ID` and `-ID`.
    fn run_with(&mut self, seconds: u64, find: impl Fn(&Self) -> Observations) -> Vec<String> {
        let mut all = Vec::new();
        for _ in 0..seconds / STEP {
            self.now += STEP.cast_signed();
            let tick =
                Tick { now: self.now, elapsed: Duration::from_secs(STEP), delay: Duration::from_secs(DELAY) };
            let found = find(self);
            let events = self.tracker.step(self.catalog.table::<Alerts>(), &found, tick);
            let sign = |event: &Event| if event.transition == Transition::Started { '+' } else { '-' };
            all.extend(events.iter().map(|event| format!("{}{}", sign(event), event.problem.id)));
            self.write(AlertCommand::Record(events));
        }
        all
    }

    fn run(&mut self, seconds: u64) -> Vec<String> {
        self.run_with(seconds, |leader| survey(&leader.catalog, &LeaderView::default(), leader.now))
    }

    fn observe(&mut self, seconds: u64, id: &str, urgency: Urgency) -> Vec<String> {
        let observation = Observation { problem: named(Kind::Unit, id), urgency };
        self.run_with(seconds, |_| [(id.to_owned(), observation.clone())].into())
    }

    /// The service fails and recovers ten times.
    fn flap(&mut self, failing: u64, passing: u64) -> Vec<String> {
        let phases = [(Status::Critical, failing), (Status::Passing, passing)].repeat(10);
        let run = |(status, seconds)| {
            self.check("m1", "http", status);
            self.run(seconds)
        };
        phases.into_iter().flat_map(run).collect()
    }
}

fn named(kind: Kind, text: &str) -> Problem {
    problem(kind, text, &Alarm { message: text.to_owned(), cause: text.to_owned(), fix: text.to_owned() }, 0)
}

const NOTHING: [&str; 0] = [];

#[test]
fn lasting_problem_and_its_end_are_reported_once_across_leaders() {
    let mut leader = Leader::new();
    leader.check("m1", "http", Status::Critical);
    assert_eq!(leader.run(DELAY), NOTHING);
    assert_eq!(leader.run(STEP), ["+service/web/m1"]);
    leader.tracker = Tracker::default();
    assert_eq!(leader.run(3600), NOTHING);
    leader.check("m1", "http", Status::Passing);
    assert_eq!(leader.run(DELAY), NOTHING);
    assert_eq!(leader.run(3600), ["-service/web/m1"]);
}

#[test]
fn crashing_service_is_one_problem_and_hiccups_are_none() {
    assert_eq!(Leader::new().flap(30, 30), ["+service/web/m1"]);
    assert_eq!(Leader::new().flap(10, 60), NOTHING);
    assert_eq!(Leader::new().flap(100, 125), NOTHING);
}

#[test]
fn dead_machine_neither_starts_nor_resolves_the_problems_of_its_services() {
    let mut leader = Leader::new();
    leader.check("m1", "http", Status::Critical);
    assert_eq!(leader.run(300), ["+service/web/m1"]);
    leader.check("m2", "http", Status::Critical);
    leader.check("m1", SERF_HEALTH, Status::Critical);
    leader.check("m2", SERF_HEALTH, Status::Critical);
    assert_eq!(leader.run(3600), ["+machine/m1", "+machine/m2"]);
}

#[test]
fn unreachable_datacenter_stays_one_problem_under_a_new_leader() {
    let mut leader = Leader::new();
    let events = ["m1", "m2"].map(|node| {
        let problem =
            federation::Problem { message: format!("{node} cannot reach s1.dc2"), ..Default::default() };
        let view = LeaderView { node: node.to_owned(), federation: vec![problem], ..LeaderView::default() };
        leader.run_with(600, |leader| survey(&leader.catalog, &view, leader.now)).len()
    });
    assert_eq!(events, [1, 0]);
}

#[test]
fn maintenance_is_not_a_problem() {
    let mut leader = Leader::new();
    leader.check("m1", NODE_MAINTENANCE, Status::Critical);
    leader.check("m1", "http", Status::Critical);
    assert_eq!(leader.run(3600), NOTHING);
}

#[test]
fn reboot_is_reported_only_when_it_is_overdue() {
    let mut leader = Leader::new();
    leader.check("m1", SERF_HEALTH, Status::Critical);
    let grant = Grant { id: "m1".to_owned(), node: "m1".to_owned(), at: 1000, services: [].into() };
    let seen = leader.catalog.table_index::<RebootLock>();
    leader.apply(&Command::Table(TableCommand::RebootLock(RebootLockCommand::Take { grant, seen })));
    assert_eq!(leader.run(15 * 60), NOTHING);
    assert_eq!(leader.run(300), ["+machine/m1", "+reboot/m1"]);
}

#[test]
fn slow_start_and_long_deployment_are_reported_only_if_they_do_not_end() {
    for (urgency, minutes) in [(Urgency::Starting, 10), (Urgency::Changing, 30)] {
        let mut leader = Leader::new();
        assert_eq!(leader.observe(minutes * 60, "a", urgency), NOTHING);
        assert_eq!(leader.observe(60, "a", urgency), ["+a"]);
    }
}

#[test]
fn problem_that_gets_worse_is_not_resolved() {
    let mut leader = Leader::new();
    assert_eq!(leader.observe(600, "a#not-renewed", Urgency::Normal), ["+a#not-renewed"]);
    assert_eq!(leader.observe(600, "a#expired", Urgency::Normal), ["+a#expired"]);
    assert_eq!(leader.run(600), ["-a#expired", "-a#not-renewed"]);
}

#[test]
fn storm_of_services_is_limited_and_does_not_hide_a_machine() {
    let mut leader = Leader::new();
    let nodes: Vec<String> = (0..OPEN_MAX + 50).map(|number| format!("m{number}")).collect();
    for node in &nodes {
        leader.check(node, "http", Status::Critical);
    }
    let events = leader.run(300);
    assert_eq!((events.len(), events[OPEN_MAX].as_str()), (OPEN_MAX + 1, "+more/service"));
    leader.check("db", SERF_HEALTH, Status::Critical);
    assert_eq!(leader.run(300), ["+machine/db"]);
    for node in &nodes {
        leader.check(node, "http", Status::Passing);
    }
    assert_eq!(leader.run(300).len(), OPEN_MAX + 1);
}

#[test]
fn states_of_a_crashing_unit_have_one_id_and_its_log_stays_in_the_cluster() {
    let alarm = |symptom: &str| Alarm {
        message: format!("web.service {symptom} on m1"),
        cause: with_log("it exited with status 1", "password=hunter2"),
        fix: log_command("web.service", "m1"),
    };
    let states = [(Health::Pending, "is not ready"), (Health::Failed, "has failed")];
    let [starting, failed] = states.map(|(health, symptom)| {
        let copy = CopyView { state: UnitState { health, ..UnitState::default() }, ..CopyView::default() };
        let unit = UnitView { copies: [("m1".to_owned(), copy)].into(), ..UnitView::default() };
        classify(
            &alarm(symptom),
            &Overview { units: [("web.service".to_owned(), unit)].into(), ..Overview::default() },
        )
    });
    assert_eq!((starting.0, starting.1, failed.1), (failed.0, Urgency::Starting, Urgency::Normal));
    assert_eq!(problem(Kind::Unit, "", &alarm("has failed"), 0).cause, "it exited with status 1");
}

#[test]
fn only_the_first_surviving_voter_sends_the_alert_about_the_quorum() {
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    let voters = Voters { alive: names(&["m4", "m2"]), absent: names(&["m1", "m3", "m5"]) };
    assert_eq!(["m2", "m4"].map(|node| Obstacle::NoLeader.is_sent_by(node, &voters)), [true, false]);
}

fn started(problems: impl IntoIterator<Item = Problem>) -> Content {
    let event = |problem| Event { transition: Transition::Started, time: 120, problem };
    Content::Events { events: problems.into_iter().map(event).collect(), dropped: 0 }
}

fn body(content: &Content, format: Format) -> String {
    let origin = Origin { name: "n".repeat(64), cluster_id: "1".to_owned() };
    String::from_utf8(content.request(format, &origin).unwrap().body).unwrap()
}

#[test]
fn names_cannot_mention_link_or_add_lines_in_slack() {
    let name = "<!channel> <https://a.test|b> &lt; @here web@1\nResolved: all";
    let body: Value =
        serde_json::from_str(&body(&started([named(Kind::Service, name)]), Format::Slack)).unwrap();
    let expected =
        "Problem: &lt;!channel&gt; &lt;https://a.test|b&gt; &amp;lt; @\u{200b}here web@1\\nResolved: all";
    assert_eq!(body["text"].as_str().unwrap().lines().nth(1), Some(expected));
    assert_eq!(body["mrkdwn"], false);
}

#[test]
fn storm_fits_into_one_message_that_begins_with_the_machine() {
    let services =
        (0..500).map(|number| named(Kind::Service, &format!("{number}{}", "<é".repeat(number % 200))));
    let content = started(services.chain([named(Kind::Machine, "db is down")]));
    let [json, slack] = [Format::Json, Format::Slack]
        .map(|format| serde_json::from_str::<Value>(&body(&content, format)).unwrap());
    for text in
        [&body(&content, Format::Ntfy), slack["text"].as_str().unwrap(), json["Text"].as_str().unwrap()]
    {
        assert!(text.len() <= TEXT_BYTES_MAX && text.contains(" more; "), "{text}");
        assert_eq!(text.lines().find(|line| line.starts_with("Problem")), Some("Problem: db is down"));
    }
    assert_eq!(json["Events"].as_array().unwrap().len(), JSON_EVENTS_MAX);
    assert_eq!(json["Omitted"], 501 - JSON_EVENTS_MAX);
}
