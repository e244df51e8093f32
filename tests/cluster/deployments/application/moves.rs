//! `fleet move`, with faults in the middle of the copy.

use super::redis::Counter;
use super::{Workstation, assert_has, main_pid};
use crate::host::Host as _;
use crate::machines::Machine;

const CREATE_UPLOADS: &str = "cd /srv/db/uploads && head -c 2M /dev/urandom >'a photo' && ln 'a photo' hard && \
    ln -s /missing soft && truncate -s 1G sparse && echo end >>sparse && chown -h 1234:5678 . hard soft && \
    chmod 2750 . hard";
const LIST_UPLOADS: &str = r"cd /srv/db/uploads && find . -printf '%p %y %U:%G %m %T@ %l\n' | sort && stat -c '%h %s' * && cksum hard";

/// Makes the machine run `script` before it next extracts an archive.
fn before_extraction(machine: &Machine, script: &str) {
    let wrapper = format!(
        "#!/bin/sh\ncase \"$*\" in *--extract*) rm \"$0\"; {script};; esac\nexec /usr/bin/tar \"$@\"\n"
    );
    machine.run(&["sh", "-ec", r#"echo "$1" >"$0"; chmod +x "$0""#, "/usr/local/bin/tar", &wrapper]);
}

pub(super) fn survive_a_full_disk_and_a_killed_command(
    operator: &Workstation,
    counter: &Counter,
    source: &Machine,
    target: &Machine,
) {
    counter.until_written_on(source);
    source.shell(CREATE_UPLOADS);
    let (uploads, arguments) = (source.shell(LIST_UPLOADS), format!("move db {}", target.name));
    // The sparse file fits on this disk only if its hole survives.
    target.shell("mkdir -p /srv/db && mount -t tmpfs -o size=128M,mode=755 disk /srv/db");

    before_extraction(target, "cat /dev/zero >/srv/db/filler 2>/dev/null");
    assert_has(&operator.expect(1, &format!("fleetctl {arguments}")), "space");
    counter.until_written_on(source);
    assert_eq!(target.shell("rm /srv/db/filler && find /srv/db -type f -size +0"), "");

    before_extraction(target, "touch /run/copying; while [ -e /run/copying ]; do sleep 1; done");
    let pid = operator.run(&format!("./fleetctl -timeout 1m {arguments} >/dev/null 2>&1 & echo $!"));
    target.until(&["test", "-e", "/run/copying"], |_| true);
    operator.run(&format!("kill -KILL {pid}"));
    target.run(&["rm", "/run/copying"]);
    assert_has(&operator.expect(1, "fleetctl start db"), "fleet move");
    assert_has(&operator.run("fleetctl journal -n 100 db"), "Ready to accept connections");
    assert_has(&source.shell("corediscover status 2>&1 || true"), "fleet move");
    assert_eq!([source, target].map(|machine| main_pid(machine, "db")), [None, None]);

    operator.run(&format!("fleetctl {arguments}"));
    counter.until_written_on(target);
    assert_has(&operator.run("fleetctl journal db --since 2h"), &format!("{} db: ", source.name));
    assert_eq!(target.shell(LIST_UPLOADS), uploads);
    assert_eq!((source.shell(LIST_UPLOADS), main_pid(source, "db")), (uploads, None));
}
