//! A single copy of a web server, whose image needs a login and whose pages are attached.

use super::registry::Registry;
use super::{FILES, Workstation, assert_has, holder, main_pid};
use crate::deployments::documented::code_lines;
use crate::machines::Machine;
use crate::story::RequestLoop;

pub(super) const UNIT: &str = "web@1";
pub(super) const GET: [&str; 3] = ["curl", "-fsS", "http://web.service.consul:8080/"];

pub(super) fn start_with_a_login(operator: &Workstation, registry: &Registry) {
    let unit = format!(
        "[Service]\nExecStartPre=-docker rm -f web\nExecStartPre=test -s {FILES}/%n/site/index.html\n\
         ExecStart=docker run --rm --name web -p 8080:80 -v {FILES}/%n/site:/site:ro -e SERVICE_NAME=web \
         -e SERVICE_CHECK_HTTP=/ -e SERVICE_CHECK_INTERVAL=2s {}\nExecStop=docker stop web\n\
         [X-Fleet]\nStartFirst=true\nAttachFile=site\n",
        registry.image()
    );
    operator.write("web@.service", &unit);
    operator.run("mkdir -p site .docker; echo first >site/index.html");
    operator.write(".docker/config.json", &registry.login());
    // The operator's login stays on the workstation until the unit asks for it.
    assert_has(&operator.expect(1, "fleetctl start web@1"), "no basic auth credentials");
    operator.write("web@.service", &format!("{unit}AttachLogin={}\n", registry.address));
    operator.run("fleetctl start --replace web@1");
}

pub(super) fn update_and_roll_back_without_an_outage(operator: &Workstation, machines: &[Machine]) {
    let client = &machines[0];
    client.until(&GET, |page| page == "first");
    let requests = RequestLoop::repeat(client, "/run/requests", &GET);
    operator.run("echo second >site/index.html; fleetctl start --replace web@1");
    let home = holder(machines, UNIT);
    assert_eq!(client.run(&GET), "second");

    let pid = main_pid(home, UNIT);
    let errors = operator.expect(1, ": >site/index.html; fleetctl start --replace web@1");
    assert_has(&errors, "the previous version was restored");
    assert_eq!(main_pid(home, UNIT), pid);

    // The failed update does not count as a version.
    operator.run("fleetctl rollback web@1");
    holder(machines, UNIT);
    assert_eq!(client.run(&GET), "first");
    requests.assert_no_failures();
}

pub(super) fn logs_are_merged(operator: &Workstation) {
    let [examples, _] = code_lines("Reading logs");
    let [follow, since, single] = examples.lines().collect::<Vec<_>>().try_into().unwrap();
    let log = operator.run(since);
    let pages: Vec<&str> = log.lines().filter_map(|line| Some(line.split_once(": serving ")?.1)).collect();
    assert_eq!(pages, ["first", "second", "first"], "{log}");
    assert_has(&log, "Ready to accept connections");
    operator.run(&format!(
        "touch log; ./{follow} --timeout 1m >log & trap 'kill $!' EXIT
        until_logged() {{ timeout 4m sh -c \"until grep -q '$1' log; do sleep 0.2; done\"; }}
        until_logged web@1
        fleetctl exec web@ sh -c 'echo new line | busybox tr a-z A-Z >/proc/1/fd/1'
        until_logged 'NEW LINE'"
    ));
    assert_has(&operator.run(single), "NEW LINE");
}
