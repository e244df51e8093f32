//! Runs the fixes that `doctor` prints in a shell, with and without sudo. Each program must receive the
//! intended arguments, even if paths and names contain special characters. The programs are stubs that print
//! their arguments.

mod firewalls;
mod settings;

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use corediscover_base::host_facts::{Entry, Holder, Listener, Protocol, Purpose, Socket};
use corediscover_base::names::ClusterId;
use corediscover_catalog::sync::Blocked;
use corediscover_doctor::model::cluster::{self, AgentUnavailable, AgentView, Disagreement};
use corediscover_doctor::model::gossip_port::{CutOff, LocalMachine};
use corediscover_doctor::model::resolver::{self, Answer, ContainerLookup};
use corediscover_doctor::model::{
    Check, Finding, Report, clock, docker, etcd, files, identity, keys, ports, units,
};
use corediscover_election::{Certificate, View};
use corediscover_gossip::OtherCluster;
use corediscover_gossip::other_cluster::Place;
use corediscover_resolver::model::firewall::Firewall;

/// A name with characters that a shell would split, execute or treat as a comment.
const NAME: &str = "a b;$(reboot) # it's";
const ID: &str = "0123456789abcdef0123456789abcdef";
const AGENT: &str = "corediscover-agent.service";
const PROGRAMS: [&str; 16] = [
    "apt-get",
    "chgrp",
    "chmod",
    "corediscover",
    "curl",
    "docker",
    "etcdctl",
    "groupadd",
    "ip6tables",
    "iptables",
    "nft",
    "reboot",
    "systemctl",
    "systemd-analyze",
    "timedatectl",
    "ufw",
];
const STUBS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/stand-ins");

/// Runs a command line with only the stubs on its `PATH`, and returns their output.
fn run(dir: &Path, line: &str) -> String {
    let output = Command::new("/bin/sh").args(["-c", line]).env_clear().env("PATH", dir).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Creates a directory with the stubs.
fn stubs() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for program in PROGRAMS {
        symlink(format!("{STUBS}/print-arguments"), dir.path().join(program)).unwrap();
    }
    symlink(format!("{STUBS}/sudo"), dir.path().join("sudo")).unwrap();
    symlink("/bin/sh", dir.path().join("sh")).unwrap();
    dir
}

/// Returns the fix for the check's only finding, as printed for root and for another user.
#[track_caller]
fn printed(check: Check) -> [String; 2] {
    let report = Report { settings: Vec::new(), checks: vec![check], notes: Vec::new() };
    [report.clone(), report.with_sudo()].map(|report| {
        let [Finding { fix, .. }] = &report.checks[0].findings[..] else { panic!("{report:?}") };
        fix.clone()
    })
}

/// Runs the fix for each check's only finding, both with and without sudo, and asserts the arguments that the
/// programs receive.
#[track_caller]
fn assert_fixes_run<const COUNT: usize>(rows: [(Check, String); COUNT]) {
    let dir = stubs();
    for (check, want) in rows {
        for fix in printed(check) {
            assert_eq!(run(dir.path(), &fix), want, "{fix}");
        }
    }
}

fn systemctl(words: &str) -> String {
    format!("systemctl {words} <{AGENT}>\n")
}

fn docker_facts() -> docker::Facts {
    docker::Facts {
        host: format!("unix:///{NAME}"),
        socket: None,
        engine: docker::Engine::Answers { version: "27.0".to_owned(), api: "1.47".to_owned() },
        installed: true,
        needed: true,
        has_group: true,
    }
}

fn socket(mode: u32) -> Socket {
    Socket { path: format!("/{NAME}"), mode, group: "docker".to_owned(), podman: false }
}

/// Facts for a machine on which all names resolve, but which lacks the resolver unit.
fn names() -> resolver::Facts {
    let server = "169.254.53.1".parse().unwrap();
    let inside = ContainerLookup { container: "web".to_owned(), server, answer: Answer::Found, behind: None };
    resolver::Facts {
        name: "consul.service.consul".to_owned(),
        runs: true,
        applied: true,
        agent: Answer::Found,
        resolver: Answer::Found,
        library: Ok(Answer::Found),
        for_containers: Some(Answer::Found),
        podman: false,
        inside: Ok(inside),
        installed: true,
        docker: true,
        wanted: true,
        told: true,
        said: None,
        firewall: Firewall::Ufw,
        unit: false,
        apply: "corediscover resolved apply".to_owned(),
        explain: "corediscover explain consul".to_owned(),
    }
}

#[test]
fn fixes_pass_special_characters_to_programs_unchanged() {
    let file = Entry { path: format!("/{NAME}"), purpose: Purpose::State, mode: 0o602, folder: false };
    let address = [127, 0, 0, 1].into();
    let unit = Some(r"dev-disk\x2dby.service".to_owned());
    let holder = Holder { pid: 1, name: "other".to_owned(), program: None, unit };
    let protocol = Protocol::Tcp;
    let needed = ports::RequiredPort { what: "HTTP", protocol, address, port: 8500 };
    let listener = Listener { protocol, address, port: 8500, holder: Some(holder) };
    let stranger = keys::Facts {
        view: Ok(View { strangers: vec![ID.parse().unwrap()], ..View::default() }),
        members: Ok(Vec::new()),
        cluster: None,
        prefix: format!("/{NAME}"),
        remove: "ETCDCTL_API=3 etcdctl del".to_owned(),
    };
    let copy = |name: &str| identity::Member {
        name: name.to_owned(),
        address: "10.0.0.1".to_owned(),
        alive: true,
        disk: Some("same".to_owned()),
        cluster: None,
    };
    let copies = identity::Facts {
        path: "/etc/machine-id".to_owned(),
        file: identity::File::Text(ID.to_owned()),
        program: "corediscover".to_owned(),
        data_dir: format!("/{NAME}"),
        own_disk: None,
        own_addresses: Vec::new(),
        claims: Ok(Vec::new()),
        members: Ok(vec![copy("m1"), copy("m2")]),
    };
    let closed = identity::Facts {
        path: format!("/{NAME}"),
        file: identity::File::Unreadable("no permission".to_owned()),
        members: Ok(Vec::new()),
        ..copies.clone()
    };
    let broken = format!("Id={AGENT}\nLoadState=bad-setting\nFragmentPath=/u\n");
    let broken = units::Facts { units: units::read(&broken), ..units::Facts::default() };
    let no_docker = docker::Facts { host: "unix:///none".to_owned(), installed: false, ..docker_facts() };
    assert_fixes_run([
        (files::judge(&[file], &[]), format!("chmod <o-w> </{NAME}>\n")),
        (
            ports::judge(&[needed], &[listener], false),
            "systemctl <disable> <--now> <dev-disk\\x2dby.service>\n".to_owned(),
        ),
        (keys::judge(&stranger), format!("etcdctl <del> </{NAME}/machines/{ID}>\n")),
        (
            identity::judge(&copies),
            [
                systemctl("<stop>"),
                format!("corediscover <operator> <reset> <--data-dir> </{NAME}>\n"),
                systemctl("<start>"),
            ]
            .concat(),
        ),
        (units::judge(&broken), "systemd-analyze <verify> </u>\n".to_owned()),
        (docker::judge(&no_docker), "apt-get <install> <-y> <docker.io>\n".to_owned()),
        (
            docker::judge(&docker::Facts { socket: Some(socket(0o666)), ..docker_facts() }),
            format!("chmod <0660> </{NAME}>\n"),
        ),
        (
            docker::judge(&docker::Facts { socket: Some(socket(0o660)), has_group: false, ..docker_facts() }),
            format!("groupadd <--system> <docker>\nchgrp <docker> </{NAME}>\nchmod <0660> </{NAME}>\n"),
        ),
        (
            docker::judge(&docker::Facts {
                engine: docker::Engine::Answers { version: "1.0".to_owned(), api: "1.20".to_owned() },
                ..docker_facts()
            }),
            "apt-get <install> <-y> <--only-upgrade> <docker.io>\n".to_owned(),
        ),
        (
            docker::judge(&docker::Facts {
                engine: docker::Engine::Silent("it hangs".to_owned()),
                ..docker_facts()
            }),
            "systemctl <restart> <docker.service>\n".to_owned(),
        ),
        (identity::judge(&closed), format!("chmod <0444> </{NAME}>\n")),
        (
            clock::judge(&clock::Facts { synchronised: Ok(false), container: false, others: Vec::new() }),
            "timedatectl <set-ntp> <true>\n".to_owned(),
        ),
    ]);
}

/// Builds an agent's report of a cluster with these problems.
fn view_with(disagreements: Vec<Disagreement>) -> AgentView {
    let peers = Vec::new();
    AgentView { disagreements, voters: 1, cluster: None, peers, heard_millis_ago: Some(0) }
}

/// Facts for the machine `m1`, given its agent's report. `others` is the network of the other machines.
fn on_m1(view: Result<AgentView, AgentUnavailable>, firewall: Firewall, others: &str) -> cluster::Facts {
    cluster::Facts {
        agent: "http://127.0.0.1:8500".to_owned(),
        told: view,
        should_answer: true,
        place: Place { program: "corediscover".to_owned(), ..Place::default() },
        here: LocalMachine { node: "m1".to_owned(), port: 8301, firewall, others: vec![others.to_owned()] },
    }
}

/// Runs the cluster check for the machine `m1`, given its agent's report.
fn judged(view: Result<AgentView, AgentUnavailable>, firewall: Firewall) -> Check {
    cluster::judge(&on_m1(view, firewall, "10.0.0.0/24"))
}

/// Runs the cluster check for a cluster with this problem.
fn with(problem: Disagreement, firewall: Firewall) -> Check {
    judged(Ok(view_with(vec![problem])), firewall)
}

#[test]
fn cluster_fixes_run_despite_their_trailing_comments() {
    let plain = |problem| with(problem, Firewall::Iptables);
    let voter = Disagreement::Voter { address: "10.0.0.2:8300".to_owned(), name: Some("m2".to_owned()) };
    // The agent has no unit here, so no command can move the machine.
    let larger = OtherCluster {
        address: "10.0.0.3:8301".parse().unwrap(),
        cluster: "b".to_owned(),
        members: 3,
        servers: Vec::new(),
        own: "a".to_owned(),
        own_members: 1,
        encrypt: None,
    };
    let late = AgentView { heard_millis_ago: Some(3_600_000), ..view_with(Vec::new()) };
    assert_fixes_run([
        (plain(voter), systemctl("<start>")),
        (plain(Disagreement::NoLeader), systemctl("<restart>")),
        (plain(Disagreement::Clusters(2)), systemctl("<restart>")),
        (
            plain(Disagreement::Outdated(corediscover_base::protocol::Outdated { name: "m2".to_owned() })),
            systemctl("<restart>"),
        ),
        (plain(Disagreement::Open("acl".to_owned())), systemctl("<cat>")),
        (plain(Disagreement::NoReport("gone".to_owned())), "corediscover <status>\n".to_owned()),
        (plain(Disagreement::Reboot("late".to_owned())), "corediscover <reboot> <release>\n".to_owned()),
        (
            plain(Disagreement::FewServers { machines: 3, voters: 1 }),
            "corediscover <operator> <servers> <set> <3>\n".to_owned(),
        ),
        (plain(Disagreement::WaitsForAcls), "corediscover <acl> <bootstrap>\n".to_owned()),
        (plain(Disagreement::OtherCluster(larger)), systemctl("<cat>")),
        (
            judged(Err(AgentUnavailable::Silent("it hangs".to_owned())), Firewall::Iptables),
            systemctl("<restart>"),
        ),
        (judged(Ok(late), Firewall::Iptables), systemctl("<restart>")),
    ]);
}

#[test]
fn fixes_open_the_gossip_port_in_each_firewall() {
    let cut_off = |node: &str| {
        let (node, text) = (node.to_owned(), format!("{node} is cut off"));
        Disagreement::CutOff(CutOff { node, blocked: Blocked::Incoming, text })
    };
    let chain = r#"{"nftables": [{"chain": {"family": "inet", "table": "own", "name": "in", "hook": "input",
        "policy": "drop"}}]}"#;
    let rule = |protocol: &str| {
        format!("iptables <-I> <INPUT> <-s> <10.0.0.0/24> <-p> <{protocol}> <--dport> <8301> <-j> <ACCEPT>\n")
    };
    assert_fixes_run([
        (with(cut_off("m2"), Firewall::Iptables), "corediscover <doctor>\n".to_owned()),
        (
            with(cut_off("m1"), Firewall::Ufw),
            "ufw <prepend> <allow> <from> <10.0.0.0/24> <to> <any> <port> <8301>\n".to_owned(),
        ),
        (with(cut_off("m1"), Firewall::Iptables), rule("udp") + &rule("tcp")),
        (
            with(cut_off("m1"), Firewall::of_chains(chain)),
            "nft <insert rule inet own in ip saddr 10.0.0.0/24 meta l4proto { tcp, udp } th dport 8301 accept>\n"
                .to_owned(),
        ),
    ]);
}

#[test]
fn etcd_fixes_name_the_unit_and_each_endpoint() {
    let endpoint = |address: &str, version: Result<&str, &str>| etcd::Endpoint {
        url: format!("http://{address}:2379"),
        version: version.map(str::to_owned).map_err(str::to_owned),
        here: address == "10.0.0.1",
    };
    let facts = |endpoints, unit: Option<&str>| etcd::Facts {
        endpoints,
        spaces: Err("not read".to_owned()),
        unit: unit.map(str::to_owned),
    };
    let down = |address: &str| vec![endpoint(address, Err("refused"))];
    let two = vec![endpoint("10.0.0.1", Ok("3.4.0")), endpoint("10.0.0.2", Ok("3.5.0"))];
    let certificate = Certificate {
        cluster_id: ClusterId::from_random(1),
        epoch: 1,
        expect: 3,
        initial: Vec::new(),
        bound: BTreeSet::new(),
        formed: true,
        closed: Vec::new(),
        key_ring: None,
    };
    let of_others = keys::Facts {
        view: Ok(View { certificate: Some((certificate, 1)), ..View::default() }),
        members: Ok(Vec::new()),
        cluster: Some(ClusterId::from_random(2)),
        prefix: "/p".to_owned(),
        remove: "etcdctl del".to_owned(),
    };
    assert_fixes_run([
        (
            etcd::judge(&facts(down("10.0.0.1"), Some("etcd2.service"))),
            "systemctl <restart> <etcd2.service>\n".to_owned(),
        ),
        (etcd::judge(&facts(down("10.0.0.2"), None)), "systemctl <restart> <etcd.service>\n".to_owned()),
        (
            etcd::judge(&facts(down("10.0.0.1"), None)),
            "apt-get <install> <-y> <etcd-server>\nsystemctl <enable> <--now> <etcd.service>\n".to_owned(),
        ),
        (
            etcd::judge(&facts(two, None)),
            "curl <-sS> <http://10.0.0.1:2379/version>\ncurl <-sS> <http://10.0.0.2:2379/version>\n"
                .to_owned(),
        ),
        (keys::judge(&of_others), systemctl("<cat>")),
    ]);
}
