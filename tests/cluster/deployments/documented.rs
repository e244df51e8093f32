//! Runs the example at the beginning of docs/fleet.md, while requests go through a proxy, and then the
//! example in docs/secrets.md.

use super::project::workloads;
use super::{Workstation, assert_has, boot, holder, main_pid, others, signatures};
use crate::machines::{Machine, Network, TIMEOUT};
use crate::manual;
use crate::story::{RequestLoop, import_busybox};
use crate::wait::eventually;

const GET: [&str; 5] = ["curl", "-fsS", "-H", "Host: web", "http://127.0.0.1/"];
/// Serves `$VERSION`, and exits on SIGTERM as nginx does.
pub(super) const SERVER: &str =
    r#"CMD ["/bin/sh","-c","echo $VERSION >/index.html; trap exit TERM; /bin/httpd -f & wait"]"#;

/// The lines of each code block in a section.
pub(super) fn code_lines<const COUNT: usize>(heading: &str) -> [&'static str; COUNT] {
    let section =
        include_str!("../../../docs/fleet.md").split("\n## ").find(|text| text.starts_with(heading));
    let blocks = section.unwrap().split("```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').unwrap().1).collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn documented_web_service_survives_updates_a_drain_and_a_dead_machine() {
    let [unit, start, update, drain] = code_lines("A web service in three copies");
    let network = Network::new(17);
    let machines = boot(&network, [1, 2, 3, 4]);
    for machine in &machines {
        for version in ["1.27", "1.28"] {
            import_busybox(
                machine,
                &format!("nginx:{version}"),
                &[&format!("ENV VERSION={version}"), SERVER],
            );
        }
    }
    let operator = Workstation::new(&machines);
    operator.write("web@.service", unit);
    let output = operator.run(start);
    assert_has(&output, "Unit web@3.service launched on ");
    assert_eq!(output.matches("\nweb@").count(), 3, "{output}");
    let proxy = &machines[3];
    proxy.until(&["corediscover", "status"], |text| text.matches("  ready  ").count() == 3);
    proxy.until(&GET, |version| version == "1.27");

    let requests = RequestLoop::repeat(proxy, "/run/requests", &GET);
    operator.run(update);
    let last = holder(&machines, "web@3");
    let untouched = main_pid(last, "web@3");
    operator.write("web@.service", &unit.replace("ExecStop=", "ExecStartPre=/bin/test %i != 2\nExecStop="));
    let errors = operator.expect(1, "fleetctl start -replace web@{1..3}");
    assert_has(&errors, "[undo] web@1.service: ready");
    assert_has(&errors, "the previous version was restored");
    assert_eq!(main_pid(last, "web@3"), untouched);
    assert_eq!([(); 6].map(|()| proxy.run(&GET)), ["1.28"; 6]);
    // Placement depends on the random machine-ids, so host-1 may be the spare machine.
    assert_has(&operator.run(&drain.replace("host-1", &last.name)), "it is drained");
    assert_eq!(last.run(&["docker", "ps", "-q"]), "");
    requests.assert_no_failures();
    database_receives_and_rotates_its_password(&operator, &machines);

    let victim = holder(&machines, "web@1");
    victim.power_off();
    assert_eq!(holder(others(&machines, victim), "web@1").name, last.name);
    last.until(&["corediscover", "explain", "web@1"], |text| text.contains("it stopped responding"));
    victim.power_on();
    victim
        .until(&["corediscover", "fleet", "list-machines", "--no-legend"], |text| text.lines().count() == 4);
    eventually(TIMEOUT, "the containers stop", || workloads(victim).is_empty().then_some(()));
    assert_eq!(main_pid(victim, "web@1"), None);

    signatures::assert_forgeries_are_refused(&operator, victim);
}

fn database_receives_and_rotates_its_password(operator: &Workstation, machines: &[Machine]) {
    let [write_password, start] = manual::lines("Giving a database its password");
    let [rotate] = manual::lines("Rotating a secret");
    for machine in machines {
        import_busybox(machine, "redis:7", &[&SERVER.replace("CMD", "ENTRYPOINT")]);
    }
    operator.write("db.service", &manual::block("Giving a database its password", "ini"));
    for command in [start, rotate] {
        let expected = operator.run(&format!("{write_password}; cat redis.conf"));
        assert_has(&operator.run(&format!("{command} 2>&1")), "db.service attaches redis.conf");
        let read = ["docker", "exec", "db", "/bin/busybox", "cat", "/etc/redis.conf"];
        holder(machines, "db").until(&read, |content| content == expected.trim_end());
    }
    operator.run("fleetctl destroy db");
}
