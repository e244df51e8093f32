//! Tests what a machine inherits when `fleet up` adds it, and the notes about the proxy.

use super::machine::TIMEOUT;
use super::up::Site;
use crate::support::eventually;

const PROXY: &str = "system/corediscover-proxy.service";

#[test]
fn a_new_machine_gets_the_proxy_and_settings_of_an_edited_member_and_commands_say_what_is_public() {
    let site = Site::new(2);
    let run = |words: &[&str], numbers: &[usize]| {
        let (code, stdout, stderr) = site.fleet(&[&["--accept-new"], words].concat(), numbers);
        assert_eq!(code, 0, "{stdout}{stderr}");
        stderr
    };
    let notes = run(&["up", "--secure", "--proxy", "--domain", "shop"], &[0]);
    assert!(notes.contains("can reach every service") && notes.contains("no-proxy"), "{notes}");

    let path = "system/corediscover-agent.service";
    let edited = format!("# === was: -datacenter old ===\n{}", site.machines[0].read(path).trim_end());
    site.machines[0].put(path, &format!("{edited}\n"), 0o644);
    run(&["apply", "--set", "client=0.0.0.0"], &[0]);
    site.machines[0].put(path, &edited, 0o644);
    site.machines[0].put(&format!("{path}.d/own.conf"), "[Service]\nNice=1\n", 0o644);
    let notes = run(&["up"], &[0, 1]);
    assert!(notes.contains(&format!("all members have /etc/systemd/{path}.d/own.conf, which")), "{notes}");
    for file in [PROXY, "etc/corediscover/corediscover.yaml"] {
        assert_eq!(site.machines[1].read(file), site.machines[0].read(file), "{notes}");
    }

    site.put("db@.service", "[Service]\nExecStart=/usr/bin/docker run -p 5432 postgres\n");
    site.put("own.service", "[Service]\nExecStart=/usr/bin/docker run -P -e SERVICE_TAGS=no-proxy redis\n");
    let fleet = "corediscover fleet --machines 10.77.0.1";
    let (code, _, notes) =
        site.run_shell(&format!("{fleet} submit db@.service && rm db@.service && {fleet} start db@1 own"));
    assert!(code == 0 && notes.contains("can reach the services of db@1.service, without"), "{notes}");

    // The registrator would register the service.
    site.ssh(0, &["/opt/bin/corediscover services register -name db -port 5432"]);
    eventually(TIMEOUT, "doctor names the public service", || {
        site.fleet(&["doctor"], &[0]).2.contains("port 80 can reach `db`, without").then_some(())
    });
}
