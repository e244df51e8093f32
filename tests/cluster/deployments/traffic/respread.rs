//! Replicas return to a machine that was dead, while clients send requests.

use corediscover_scheduler::model::respread::DELAY;

use super::orders::{Orders, curl};
use super::{DATABASE, compose, import_image};
use crate::deployments::project::Project;
use crate::deployments::{assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Network, TIMEOUT};
use crate::wait::until_ok;

#[test]
fn replicas_spread_again_without_a_failed_request() {
    let network = Network::new(124);
    let machines = boot(&network, [1, 2, 3]);
    let [_, home, victim] = &machines;
    import_image(&machines);
    let project = Project::new(&machines);
    project.form_cluster();
    // Both the replicas behind the proxy and those behind stable addresses have to move.
    let three_of_each = compose(1)
        .replace("deploy: {replicas: 2}", "deploy: {replicas: 3}")
        .replace("[api]\n    deploy: *home", "[api]\n    deploy: {replicas: 3}");
    project.deploy(&three_of_each);
    let machines_of = |service: &str| {
        let rows = project.until_state(service, "healthy");
        let mut names: Vec<&str> = rows.iter().map(|row| row["machine"].as_str().unwrap()).collect();
        names.sort_unstable();
        names.join(" ")
    };
    let until_spread = |service: &str| {
        until_ok(DELAY + TIMEOUT, || {
            let found = machines_of(service);
            if found == "host-1 host-2 host-3" { Ok(()) } else { Err(format!("{service} is on {found}")) }
        });
    };
    ["api", "front"].into_iter().for_each(until_spread);

    victim.power_off();
    for service in ["api", "front"] {
        project.until(service, |row| row["state"] == "healthy" && row["machine"] != victim.name);
    }
    victim.power_on();
    victim.shell_until("corediscover network status --wait 1m", &|_| true);
    for machine in &machines {
        until_ok(TIMEOUT, || {
            curl(&["--max-time", "3", &format!("http://{}/cgi-bin/headers", machine.address)])
        });
    }
    let orders = Orders::start(&machines);
    ["api", "front"].into_iter().for_each(until_spread);
    // The old copies have stopped once each machine has one container of each service.
    for machine in &machines {
        machine.shell_until("docker ps --format '{{.Names}}' | grep -cE 'shop.(api|front)'", &|count| {
            count == "2"
        });
    }
    orders.assert_none_failed("the replicas have spread");
    let sent = orders.finish();
    let stored = home.run(&["docker", "exec", DATABASE, "redis-cli", "lrange", "orders", "0", "-1"]);
    let mut stored: Vec<usize> = stored.lines().map(|number| number.parse().unwrap()).collect();
    stored.sort_unstable();
    assert_eq!(stored, (0..sent).collect::<Vec<_>>(), "each request has run exactly once");
    let status = home.run(&["corediscover", "status"]);
    assert_has(&status, "it has more replicas of the service than another machine");
    assert!(!status.contains("The scheduler reports"), "{status}");

    // The web interface gets the restarts of a replica from this detail.
    victim.shell("docker kill $(docker ps -q --filter name=app.shop.front)");
    victim.shell_until("corediscover explain shop-front", &|text| text.contains("it has restarted 1 time"));
}
