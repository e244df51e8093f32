//! Tests how commands find a remembered cluster, and what they do about its lost machines.

use super::up::Site;
use crate::manual;
use crate::support::eventually;
use crate::support::machine::TIMEOUT;

#[track_caller]
fn expect(site: &Site, code: i32, line: &str) -> String {
    let (status, stdout, stderr) = site.run_shell(line);
    assert_eq!(status, code, "{line}\n{stdout}{stderr}");
    stdout + &stderr
}

#[test]
fn remembered_cluster_is_extended_and_its_lost_machine_is_forgotten() {
    let [add, list, status, forget] = manual::lines("Choosing the cluster");
    let mut site = Site::new(3);
    site.set_ssh_aliases(&["web-1", "db", "test-1"]);
    let run = |site: &Site, line: &str| expect(site, 0, line);
    run(&site, "corediscover fleet up --ssh-user root --cluster live web-1");
    run(&site, "corediscover fleet up --cluster live db");
    assert!(run(&site, "corediscover fleet list-machines --no-legend").contains("10.77.0.2"));

    // With a second cluster, the suggested commands have its name.
    let output = run(&site, "corediscover fleet up test-1");
    assert!(
        output.contains("a new cluster. To add them to a remembered one instead, pass --cluster live"),
        "{output}"
    );
    let hint = output.split('`').find(|part| part.starts_with("corediscover fleet status")).unwrap();
    assert!(run(&site, hint).contains("2-host"));
    assert!(
        expect(&site, 2, "corediscover fleet ssh db true")
            .contains("several clusters are remembered: default, live")
    );
    assert!(
        expect(&site, 2, "corediscover fleet up --cluster live test-1")
            .contains("test-1 belongs to `default`")
    );

    site.machines[1].power_off();
    let hint = eventually(TIMEOUT, "the cluster notices the loss", || {
        let errors = expect(&site, 1, "corediscover fleet list-machines --cluster live");
        errors.split('`').find(|part| part.contains("force-leave")).map(str::to_owned)
    });
    run(&site, &hint);
    let errors = run(&site, "corediscover fleet list-machines --cluster live");
    assert!(
        errors.contains("db has left the cluster, so this computer forgets it until it returns"),
        "{errors}"
    );
    assert_eq!(run(&site, &list), "NAME     MACHINES\ndefault  test-1\nlive     web-1\n");

    run(&site, &forget);
    assert!(expect(&site, 1, &status).contains("no cluster is remembered as `live`"));
    run(&site, &add);
    assert!(run(&site, &status).contains("0-host"));
    assert!(
        run(&site, "corediscover cluster add --cluster prod root@web-1").contains("cluster `live` to `prod`")
    );
    // The login is remembered too.
    run(&site, "USER=nobody corediscover members --machines web-1");
}

#[test]
fn colleague_follows_machines_that_are_hidden_removed_and_moved() {
    let site = Site::new(3);
    site.set_ssh_aliases(&["web-1", "db", "test-1"]);
    let run = |line: &str| expect(&site, 0, line);
    let colleague =
        |code, line: &str| expect(&site, code, &format!("export XDG_CONFIG_HOME=$HOME/colleague; {line}"));
    let list = || colleague(0, "corediscover cluster list");
    run("corediscover fleet up --cluster live web-1 db");

    // Only the other member can connect to db, so its address is of no use to the workstation.
    let rule = "INPUT -p tcp --syn --dport 22 ! -s 10.77.0.1 -j REJECT";
    run(&format!("corediscover fleet ssh db /usr/sbin/iptables -I {rule}"));
    colleague(0, "corediscover cluster add --cluster live web-1");
    assert_eq!(list(), "NAME  MACHINES\nlive  web-1\n");
    assert_eq!(colleague(0, "corediscover fleet list-machines --no-legend").lines().count(), 2);
    run(&format!("corediscover fleet --machines db --tunnel web-1 ssh db /usr/sbin/iptables -D {rule}"));

    // `fleet up` does not undo the colleague's removal, but finds the machine under its alias when it returns.
    colleague(0, "corediscover fleet down --purge db");
    assert!(run("corediscover fleet up").contains("db has left the cluster"));
    colleague(0, "corediscover fleet up --cluster live db");
    run("corediscover fleet list-machines");
    assert_eq!(run("corediscover cluster list"), "NAME  MACHINES\nlive  db, web-1\n");

    // db is tried first, but now belongs to another cluster.
    colleague(0, "corediscover fleet down --purge db && corediscover fleet up --cluster test db test-1");
    let output = run("corediscover kv put --cluster live owner live");
    assert!(output.contains("db now belongs to another cluster"), "{output}");
    assert_eq!(colleague(0, "corediscover kv get --cluster live owner"), "live\n");
    run("corediscover cluster add --cluster test db");
    assert!(run("corediscover cluster list").contains("live  web-1\n"));
}
