//! Tests the WAN settings and the shared key of `fleet up`.

use super::up::Site;
use crate::manual::lines;
use crate::support::eventually;
use crate::support::machine::TIMEOUT;

const FILE: &str = "etc/corediscover/wan.yaml";
const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==\n";

#[track_caller]
fn expect(site: &Site, line: &str, expected: i32) -> String {
    let (code, stdout, stderr) = site.run_shell(line);
    assert_eq!(code, expected, "{line}: {stdout}{stderr}{}", site.machines[0].read("lib/agent.log"));
    stderr
}

#[test]
fn documented_commands_federate_a_running_cluster_with_a_new_one() {
    let site = Site::new(2);
    site.set_ssh_aliases(&["east-1", "west-1"]);
    expect(&site, "corediscover fleet up east-1", 0);
    // The machines of the test have no sudo, and their user is root.
    let [save_key, west, east] = lines("Federating two clusters");
    for line in [save_key.replace("sudo ", ""), west, east] {
        expect(&site, &line.replace("10.1.0.1", "10.77.0.1").replace("10.2.0.1", "10.77.0.2"), 0);
    }
    for number in 0..2 {
        eventually(TIMEOUT, "both datacenters are listed", || {
            let list = site.ssh(number, &["/opt/bin/corediscover", "catalog", "datacenters"]);
            (list.lines().count() == 2).then_some(())
        });
    }
}

#[test]
fn wan_settings_are_checked_kept_inherited_and_uninstalled() {
    let site = Site::new(2);
    site.set_ssh_aliases(&["a", "b"]);
    site.put("key", KEY);
    site.put("other", &KEY.replace("AAEC", "BBEC"));
    let up = |flags: &str, code| expect(&site, &format!("corediscover fleet up {flags}"), code);
    assert!(up("a --no-encrypt --retry-join-wan 127.0.0.2", 1).contains("omit --no-encrypt"));
    up("a --key-file key", 0);
    assert_eq!(site.ssh(0, &["/opt/bin/corediscover", "keyring", "-print"]), KEY);
    assert!(up("a --key-file other", 1).contains("keyring --use @FILE"));
    assert!(up("a --advertise-wan interface:missing", 1).contains("not in effect on a"));
    assert_eq!(site.machines[0].read(FILE), "");
    assert!(up("a --translate-wan-addrs", 0).contains("a: restarted with the new WAN settings"));
    assert!(!up("a b", 0).contains("restarted"));
    assert!(site.machines[1].read(FILE).ends_with("\ntranslate_wan_addrs: true\n"));
    site.ssh(1, &["/opt/bin/corediscover", "uninstall", "--force"]);
    assert_eq!(site.machines[1].read(FILE), "");
}
