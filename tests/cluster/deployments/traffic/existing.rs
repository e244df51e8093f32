//! Clusters that already serve requests keep serving them when they gain applications or stable addresses.

use std::thread::{scope, sleep};

use super::orders::{PAUSE, curl};
use super::{IMAGE, PROXY, import_image};
use crate::deployments::project::Project;
use crate::deployments::{assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::released::{binary, old_binary, older_binary};
use crate::wait::until_ok;

#[test]
fn plain_proxy_keeps_its_routes_by_name_when_applications_are_turned_on() {
    let network = Network::new(54);
    let machines = boot(&network, [1]);
    let ([machine], project) = (&machines, Project::new(&machines));
    project.run("fleetctl up --secure --proxy --wait 4m");
    machine.shell(
        "echo hello >/opt/index.html; systemd-run python3 -m http.server --directory /opt 8000
        corediscover services register -name web -port 8000",
    );
    project.form_cluster();
    // A change of its unit would take effect only now.
    machine.shell(&format!("systemctl stop {PROXY} && systemctl start {PROXY}"));
    let url = format!("http://{}/", machine.address);
    assert_eq!(until_ok(TIMEOUT, || curl(&["-HHost: web.test", &url])), "hello\n");

    // The cluster accepts the settings without `--proxy`, and only then finds that no CA listens there.
    let acme = "fleetctl up --acme-domain web.test --acme-directory https://127.0.0.1:1/";
    assert_has(&project.refusal(acme), "the cluster keeps trying");
}

#[test]
fn first_deployment_after_release_0_4_fails_no_short_request() {
    let network = Network::new(55);
    let machines = boot(&network, [1, 2]);
    import_image(&machines);
    let project = Project::new(&machines);
    project.use_binary(&older_binary());
    project.form_cluster();
    project.deploy(&format!(
        "name: shop
x-base: &base {{image: {IMAGE}, init: true}}
services:
  front:
    <<: *base
    command: [nginx, -c, /etc/nginx.conf]
    healthcheck: {{test: [CMD, wget, -qO-, 'http://127.0.0.1:81/'], interval: 2s, timeout: 1m, start_period: 4m}}
    ports: ['80:80']
    depends_on: [api]
  api:
    <<: *base
    command: [httpd, -f, -p, '8000', -h, /www]
    healthcheck: {{test: [CMD, wget, -qO-, 'http://127.0.0.1:8000/cgi-bin/headers'], interval: 2s, timeout: 1m, start_period: 4m}}
"
    ));
    project.upgrade(&old_binary(), &machines);
    project.upgrade(&binary(), &machines);
    for machine in &machines {
        until_ok(TIMEOUT, || request(machine));
    }

    let failures = scope(|threads| {
        let deployment = threads.spawn(|| project.run("corediscover deploy"));
        let mut failures = Vec::new();
        for machine in machines.iter().cycle().take_while(|_| !deployment.is_finished()) {
            failures.extend(request(machine).err());
            sleep(PAUSE);
        }
        failures
    });
    assert_eq!(failures, [""; 0]);
    for machine in &machines {
        request(machine).unwrap();
        assert_has(&machine.shell("corediscover explain api.shop_default"), "leads to app.shop.api");
    }
}

fn request(machine: &Machine) -> Result<String, String> {
    let url = format!("http://{}/cgi-bin/headers", machine.address);
    curl(&[&url]).map_err(|error| format!("{} {url}: {error}", jiff::Timestamp::now()))
}
