//! The loss of all machines of a cluster that serves an application over HTTPS.

use std::os::unix::fs::symlink;

use super::documented::SERVER;
use super::{Workstation, assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::manual;
use crate::pebble::Pebble;
use crate::story::import_busybox;
use crate::wait::eventually;

const SHOP: &str = "shop.example.test";
/// This image is only on the workstation, so `deploy` pushes it.
const PUSHED: &str = "corediscover-test-disaster:1";
const COMPOSE: &str = "name: shop
services:
  web:
    image: web:1
    init: true
    command: [/busybox, sh, -c, 'echo $$GREETING >/index.html; exec /busybox httpd -f -h /']
    environment: {GREETING: welcome}
    x-routes: [shop.example.test, later.localhost]
    deploy: {replicas: 2}
  worker:
    image: corediscover-test-disaster:1
    init: true
    command: [/busybox, sleep, 1d]
    deploy: {replicas: 2}
  db:
    image: corediscover-test-disaster:1
    init: true
    command: [/busybox, sleep, 1d]
    volumes: ['data:/data']
volumes: {data: {}}
";

/// A workstation that knows nothing about an earlier cluster, and machines that have the image of `web`.
fn prepare(machines: &[Machine]) -> Workstation {
    let workstation = Workstation::new(machines);
    symlink(crate::compose::program(), workstation.home.path().join("docker-compose")).unwrap();
    workstation.run("tar -chf image.tar -C /bin busybox");
    for machine in machines {
        machine.image("web:1", &std::fs::read(workstation.home.path().join("image.tar")).unwrap(), &[]);
        machine.shell(&format!("echo {} {SHOP} >>/etc/hosts", machines[0].address));
    }
    workstation
}

fn assert_serves_https(workstation: &Workstation, machines: &[Machine], ca: &Pebble) {
    for Machine { name, address, .. } in machines {
        let request = format!(
            "curl -fsL -w '%{{url_effective}}' --cacert {} --connect-to ::{address}: http://{SHOP}/ || true",
            ca.file("root.pem")
        );
        eventually(TIMEOUT, &format!("{name} serves the shop over HTTPS"), || {
            (workstation.run(&request) == format!("welcome\nhttps://{SHOP}/")).then_some(())
        });
    }
}

/// Creates the cluster and the first version of the shop with the manual's commands.
fn deploy_as_documented(workstation: &Workstation, machines: &[Machine], ca: &Pebble) {
    let [up, deploy, list, request] = manual::lines("The first deployment");
    let [apply] = manual::lines("Turning on HTTPS");
    let adapt = |text: &str| text.replace("example.com", "example.test").replace(" host-2", "");
    for machine in machines {
        import_busybox(machine, "nginx:1.27", &["ENV VERSION=1.27", SERVER]);
    }
    for line in [up, apply] {
        workstation.run(&format!("{} --acme-email ops@example.test {}", adapt(&line), ca.flags().join(" ")));
    }
    machines[0].shell_until("corediscover acme status --json", &|report| report.contains("ops@example.test"));
    workstation.write("compose.yaml", &adapt(&manual::block("The first deployment", "yaml")));
    assert_has(&workstation.run(&deploy), &format!("web: https://{SHOP}/"));
    let replicas = workstation.run(&list);
    assert_eq!(replicas.matches(" healthy").count(), 2, "{replicas}");
    assert_has(&replicas, &format!("https://{SHOP}/"));
    assert_has(&workstation.run("unset COREDISCOVER_MACHINES; corediscover fleet status"), "shop-web");
    let request = format!(
        "{} --cacert {} --connect-to ::{}: || true",
        adapt(&request),
        ca.file("root.pem"),
        machines[0].address
    );
    eventually(TIMEOUT, "the first version is served over HTTPS", || {
        (workstation.run(&request) == "1.27\n").then_some(())
    });
}

#[test]
fn destroyed_cluster_returns_from_a_scheduled_snapshot() {
    let network = Network::new(62);
    let mut ca = Pebble::new(network.host().parse().unwrap(), 80, 90 * 86_400);
    ca.start(5);
    let lost = boot(&network, [1, 3]);
    ca.point(SHOP, &lost[1].address);
    let before = prepare(&lost);
    lost[0].shell(&format!("echo {} later.localhost >>/etc/hosts", network.host()));
    deploy_as_documented(&before, &lost, &ca);
    before.write("compose.yaml", COMPOSE);
    let output = before.run(&format!("docker import image.tar {PUSHED}; corediscover deploy 2>&1"));
    assert_has(&output, &format!("web: https://{SHOP}/"));
    assert_has(&output, "later.localhost does not point at the cluster yet");
    ca.point("later.localhost", &lost[1].address);
    lost[0].shell("hosts=$(grep -v later.localhost /etc/hosts) && echo \"$hosts\" >/etc/hosts");
    let output = before.run(&format!("corediscover deploy 2>&1; docker image rm {PUSHED}"));
    assert_eq!(ca.issued(), 2, "a repeated deployment does not wait for the backoff: {output}");
    assert_serves_https(&before, &lost, &ca);
    only_root_receives_the_keys(&lost[1]);

    let token = lost[0].shell("corediscover kv put counter 41 >/dev/null; corediscover ui-token 2>/dev/null");
    lost[0].shell("corediscover snapshot schedule");
    before.run(&format!(
        "fleetctl ssh {} \"sudo sh -c 'ls -t /var/lib/corediscover/snapshots/*.snap | head -n1 | xargs cat'\" >scheduled.snap",
        lost[0].name
    ));
    let restore = format!("fleetctl up --restore {}/scheduled.snap", before.home.path().display());
    assert_has(&before.expect(1, &restore), "--restore is for blank machines");
    drop(lost);
    // The certificate has to come from the snapshot.
    assert_eq!(ca.issued(), 2);
    ca.stop();

    // One machine has the name and address of a lost one.
    let blank = boot(&network, [3, 2]);
    let after = prepare(&blank);
    after.write("compose.yaml", COMPOSE);
    let output = after.run(&format!("{restore} 2>&1"));
    assert_serves_https(&after, &blank, &ca);
    assert_eq!(blank[1].shell(&format!("CONSUL_HTTP_TOKEN={token} corediscover kv get counter")), "41");
    assert_eq!(blank[1].shell("curl -s -o /dev/null -w '%{http_code}' 127.0.0.1:8500/v1/kv/counter"), "403");

    assert_has(&output, "`corediscover app --cluster default -p shop move --without-data db HOST`");
    assert_has(&output, "`corediscover deploy --cluster default -p shop`");
    assert!(
        blank.iter().all(|machine| machine.shell("docker volume ls -q").is_empty()),
        "the database must wait"
    );
    blank[0].shell(
        "echo 42 >$(docker volume inspect -f '{{.Mountpoint}}' $(docker volume create shop_data))/counter",
    );
    after.run(&format!("corediscover app -p shop move --without-data db {}", blank[0].name));
    after.run(&format!(
        "docker import image.tar {PUSHED}; corediscover deploy -p shop; docker image rm {PUSHED}"
    ));
    assert_eq!(after.run("corediscover app exec db /busybox cat /data/counter"), "42\n");
    for machine in &blank {
        let containers = machine.shell("docker ps --format '{{.Names}}'");
        assert!(
            containers.contains(".web.") && containers.contains(".worker."),
            "replicas are spread: {containers}"
        );
    }

    assert_has(&after.run(&format!("{restore} 2>&1")), "has already been restored");
    assert_has(
        &after.run("unset COREDISCOVER_MACHINES; fleetctl backup new.snap; stat -c %a new.snap"),
        "\n600\n",
    );
}

fn only_root_receives_the_keys(machine: &Machine) {
    let status = |user: &str, token: &str| {
        machine.shell(&format!(
            "sudo -u {user} curl -s -o /dev/null -w '%{{http_code}}' \"127.0.0.1:8500/v1/agent/acme?token=$(cat /run/corediscover-tokens/{token})\""
        ))
    };
    assert_eq!(
        [status("root", "proxy"), status("core", "proxy"), status("root", "registrator")],
        ["200", "403", "403"]
    );
}
