//! Machines that have only systemd, sshd and sudo, and two operators who never log in to them.

mod person;
mod provider;

use serde_json::Value;

use self::person::Person;
use self::provider::{MIRROR, Provider};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::pebble::Pebble;
use crate::wait::{print_panics_at_once, until_ok};

const DOMAIN: &str = "counter.example.test";

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is missing in:\n{text}");
}

/// Waits until each machine serves the page over HTTPS.
#[track_caller]
fn assert_serve(person: &Person, machines: &[&Machine], ca: &Pebble, page: &str) {
    for Machine { address, .. } in machines {
        let root = ca.file("root.pem");
        let curl = format!(
            "curl -fsS -m 10 --cacert {root} --resolve {DOMAIN}:443:{address} https://{DOMAIN}/ || true"
        );
        until_ok(TIMEOUT, || {
            let received = person.run(&curl);
            if received == page { Ok(()) } else { Err(format!("{address}: {received}")) }
        });
    }
}

/// Gives a machine a firewall that admits only SSH, and an address that leads nowhere.
fn add_obstacles(machine: &Machine) {
    machine.shell(
        "export DEBIAN_FRONTEND=noninteractive; apt-get update -qq && apt-get install -qq ufw iproute2 &&
        sed -i 's/^IPV6=.*/IPV6=no/; s/^IPT_SYSCTL=/#&/' /etc/default/ufw && ufw logging off && ufw allow 22/tcp &&
        ufw --force enable && ip link add anchor type veth peer name void && ip address add 10.10.0.5/16 dev anchor &&
        ip link set anchor up && ip link set void up",
    );
}

#[test]
fn two_commands_serve_https_and_a_colleague_replaces_a_lost_machine() {
    print_panics_at_once();
    let provider = Provider::new(Network::new(95));
    let [founder, colleague] = [Person::new(), Person::new()];
    let keys = [&founder, &colleague].map(|person| person.run("cat .ssh/id_ed25519.pub")).concat();
    let [one, two, three] = [("bookworm", 1), ("trixie", 2), ("bookworm", 3)]
        .map(|(release, number)| provider.boot(release, number, &keys));
    add_obstacles(&three);
    let mut ca = Pebble::new(provider.network.host().parse().unwrap(), 80, 90 * 86_400);
    ca.start(0);
    ca.point(DOMAIN, &three.address);

    let up = format!(
        "corediscover fleet up --accept-new --ssh-user core --wait 4m --apps --acme-domain example.test {} {} {} {}",
        ca.flags().join(" "),
        one.address,
        two.address,
        three.address
    );
    assert_has(&founder.expect(1, &up), "--install-packages");
    let errors = founder.expect(1, &format!("{up} --install-packages"));
    assert_has(&errors, &format!("ufw allow proto tcp from {} to any port 8300,8301", one.address));

    // As after a first boot, another process has apt's lock. It ends once `fleet up` has reported that.
    one.start(&[
        "sh",
        "-c",
        "apt-get -o APT::Update::Pre-Invoke::='until [ -e /run/unlock ]; do sleep 1; done' update",
    ]);
    one.shell_until("grep -q POSIX /proc/locks && ! apt-get update", &|_| true);
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            founder.run("timeout 10m sh -c 'until grep -qs \"waiting for apt\" up.log; do sleep 1; done'");
            one.run(&["touch", "/run/unlock"]);
        });
        founder.run(&format!("set -o pipefail; {up} --install-packages --open-ports 2>&1 | tee up.log"))
    });
    assert_has(&output, "tested: names resolve on 3 of 3 machines, and the proxy serves on 3");
    assert_has(&founder.run("GREETING=hello corediscover deploy"), &format!("https://{DOMAIN}"));
    assert_serve(&founder, &[&one, &two, &three], &ca, "hello\n");
    for machine in [&one, &two, &three] {
        machine.run(&["getent", "hosts", MIRROR]);
    }
    assert!(!one.shell("iptables-save").contains("10.10.0.5"));
    assert_has(&founder.run("corediscover fleet up --acme-domain other.test"), "other.test");
    founder.run("corediscover app exec db sh -c 'echo 1 >/data/count'; corediscover fleet grace 10s");

    // The colleague knows only the machine that will be lost.
    let replicas: Vec<Value> = serde_json::from_str(&founder.run("corediscover app ps --json db")).unwrap();
    let (lost, kept) = if replicas[0]["machine"] == "host-1" { (&two, &one) } else { (&one, &two) };
    colleague.run(&format!("corediscover cluster add --accept-new core@{}", lost.address));
    let errors = colleague.expect(1, "GREETING=again corediscover deploy");
    assert_has(&errors, "corediscover fleet signers add");
    colleague.run("corediscover fleet signers add .ssh/id_ed25519.pub; GREETING=again corediscover deploy");
    assert_serve(&colleague, &[&three], &ca, "1\nagain\n");

    lost.power_off();
    let new = provider.boot("bookworm", 4, &keys);
    let hint = until_ok(TIMEOUT, || {
        let output = colleague.run("corediscover app ps || true");
        output.split('`').find(|part| part.contains("force-leave")).map(str::to_owned).ok_or(output.clone())
    });
    colleague.run(&hint);
    let add = format!(
        "corediscover fleet up --cluster default --accept-new --install-packages --open-ports --wait 4m core@{}",
        new.address
    );
    let kill_when = |condition: &str| {
        colleague.run(&format!("rm -f add.log; {add} >add.log 2>&1 & until {condition}; do kill -0 $!; sleep 0.05; done; kill -9 $!"))
    };
    // The first attempt is killed while apt runs, and the second before the member has joined the container network.
    kill_when(&format!(
        "corediscover fleet --machines core@{0} ssh {0} grep -q 'install docker.io' /var/log/dpkg.log",
        new.address
    ));
    new.shell_until("systemctl is-active systemd-resolved docker && dpkg --configure -a", &|_| true);
    kill_when("grep -qs 'installed the binary' add.log");
    new.shell_until("ls /var/lib/corediscover/node-name", &|_| true);
    assert_has(&colleague.run(&add), "set up the container network");
    assert_has(&new.shell("docker image ls"), "counter");
    colleague.run("GREETING=whole corediscover deploy");
    assert_serve(&colleague, &[kept, &three, &new], &ca, "1\nwhole\n");

    // The founder's workstation has heard of neither change.
    assert_has(&founder.run("corediscover app logs"), "has left the cluster");
    until_ok(TIMEOUT, || {
        let report = founder.run("corediscover fleet doctor && echo passed || true");
        if report.ends_with("passed\n") { Ok(()) } else { Err(report) }
    });
    assert_has(&founder.run("corediscover status"), &new.name);
}
