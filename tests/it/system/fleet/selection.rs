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
}
