//! Searches the machines and the output of commands for the attached secrets.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{FILES, Workstation, assert_has, redis, registry};
use crate::host::Host as _;
use crate::machines::Machine;

const AS_NOBODY: &str = "setpriv --reuid nobody --regid nogroup --clear-groups";
/// Everything that is written at run time. `/usr` comes from the machine's image.
const PLACES: &str =
    "/dev/shm /etc /home /root /run /srv /tmp /var /proc/[0-9]*/cmdline /proc/[0-9]*/environ";
const ROUTE: &str = "http://127.0.0.1:8500/v1/agent/scheduler/attachments?name=db.service";

fn secrets() -> [String; 4] {
    let in_json = STANDARD.encode(format!("REDISCLI_AUTH={}\n", redis::PASSWORD));
    [redis::PASSWORD.to_owned(), in_json, registry::PASSWORD.to_owned(), registry::encoded_login()]
}

/// Lists the files with a secret. The brackets keep the search from finding its own command line.
fn search(machine: &Machine, prefix: &str, places: &str) -> String {
    let patterns = secrets().map(|secret| format!("-e '[{}]{}'", &secret[..1], &secret[1..])).join(" ");
    machine.shell(&format!("{prefix} grep -rlsa --devices=skip {patterns} {places}; [ $? -le 2 ]"))
}

#[track_caller]
fn assert_clean(text: &str) {
    let leak = text.lines().find(|line| secrets().iter().any(|secret| line.contains(secret)));
    assert_eq!(leak, None);
}

pub(super) fn assert_absent_from_replica(client: &Machine) {
    client.shell("test -d /var/lib/corediscover/");
    assert_eq!(search(client, "", "/var/lib/corediscover/ /var/lib/corediscover-scheduler"), "");
}

/// `home` runs all units, and the other machines have run the database before.
pub(super) fn assert_hidden(operator: &Workstation, machines: &[&Machine], home: &Machine) {
    // These show that the search works, both for root and for an ordinary user.
    assert_has(&search(home, "", FILES), "db.service/redis.conf");
    home.shell(&format!("install -m 644 {FILES}/db.service/db.env /run/decoy"));
    for machine in machines {
        let is_home = machine.name == home.name;
        assert_eq!(search(machine, AS_NOBODY, PLACES), if is_home { "/run/decoy" } else { "" });
        assert_eq!(search(machine, "", FILES).is_empty(), !is_home);
        assert_clean(&machine.shell("journalctl --all --output=export; systemctl show db web@1"));
    }
    assert_eq!(home.shell(&format!("{AS_NOBODY} curl -s -o /dev/null -w '%{{http_code}}' '{ROUTE}'")), "403");
    assert_clean(&operator.run("fleetctl cat db web@1; fleetctl list-units --json; fleetctl status db"));
    assert_clean(&machines[0].shell(
        r#"set -e; cd /root; echo '"State"' | corediscover scheduler request; corediscover operator export all; cat all
        corediscover debug -duration 10s -interval 5s -output bundle; tar -xzOf bundle.tar.gz"#,
    ));
}
