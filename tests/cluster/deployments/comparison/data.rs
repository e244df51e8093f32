//! The scenarios about volumes, and about the files of the project's directory.

use super::networks::HOST_NAME;
use super::platform::Operation;
use super::session::Place::{Inside, MachineOf};
use super::session::{Outcome, Session};

pub(super) fn volumes(session: &mut Session) -> Outcome {
    let [store, backup, debugger] = ["store", "backup", "debugger"].map(Inside);
    session.observe("default host name of a service with data", store, HOST_NAME);
    session.observe("new volume", store, "stat -c '%a %u:%g' /named; ls -A /named | wc -l");
    session.observe("volume filled from the image", store, "stat -c '%a %u:%g' /seeded; cat /seeded/*");
    session.observe("nocopy", store, "ls -A /unseeded | wc -l");

    let write = "for directory in /named /anonymous /declared /seeded /tmp /dev/shm; do
        echo written >$directory/file; done";
    let read = |directory: &str| format!("cat {directory}/file 2>/dev/null || echo missing");
    session.run(store, write)?;
    session.observe("volumes_from", backup, "cat /named/file /anonymous/file /declared/file");
    let processes = "ps -o args | grep -o '/bin/serve store$'";
    session.observe("pid of another service", debugger, processes);
    session.observe("ipc of another service", debugger, &read("/dev/shm"));

    session.edit("echo VERSION=2 >.env")?;
    session.apply(Operation::Up)?;
    session.observe("named volume after an update", store, &read("/named"));
    session.observe("anonymous volume after an update", store, &read("/anonymous"));
    session.observe("VOLUME of the image after an update", store, &read("/declared"));
    session.observe("filled volume after an update", store, &read("/seeded"));
    session.observe("other files after an update", store, &read("/tmp"));
    session.observe("volumes_from after an update", backup, &read("/anonymous"));
    session.observe("pid of another service after its update", debugger, processes);

    // The remaining steps need only one service, which makes them quicker.
    session.apply(Operation::Down)?;
    session.edit("sed -i '/^  backup:/,/^volumes:/c volumes:' compose.yaml")?;
    session.apply(Operation::Up)?;
    session.observe("named volume after a removal", store, &read("/named"));
    session.observe("anonymous volume after a removal", store, &read("/anonymous"));
    let exists = "docker volume ls --quiet | grep -x volumes_named || echo missing";
    session.observe("name of a volume in Docker", MachineOf("store"), exists);
    session.apply(Operation::DownWithVolumes)?;
    session.observe("named volume after a removal with volumes", MachineOf("store"), exists);
    Ok(())
}

pub(super) fn checkout(session: &mut Session) -> Outcome {
    let [web, named, numeric] = ["web", "named", "numeric"].map(Inside);
    session.observe("output of a job in a tracked directory", web, "cat /public/*");
    session.observe("large read-only directory", web, "wc -c </assets/v1/large; md5sum /assets/v1/large");
    let links =
        "readlink /assets/current; readlink /assets/latest; tail -qn 1 /assets/current/large /assets/latest";
    session.observe("symbolic links", web, links);
    session.observe("executable file", web, "/assets/script");
    session.observe("private file of the user", numeric, "stat -c %a /assets/key; cat /assets/key");
    session.observe("read-only mounts", web, "can touch /assets/file; can touch /public/file");
    session.observe("writable tracked directory", named, "grep -r . /config | sort");
    let owners = "stat -c '%n %a %u:%g' /config /config/app.conf /uploads /settings.json";
    session.observe("modes and owners of writable paths", named, owners);
    session.observe("named user changes a tracked file", named, "can sh -c ': >>/config/app.conf'");
    session.observe("volume that binds a directory", numeric, "cat /data/rows.txt");

    let create = |directory: &str| format!("id -u; can sh -c 'echo created >{directory}/created'");
    session.observe("named user writes to a tracked directory", named, &create("/config"));
    session.observe("named user writes to an empty directory", named, &create("/uploads"));
    session.observe("numeric user writes to an empty directory", numeric, &create("/uploads"));
    session.observe("numeric user writes to a bound volume", numeric, &create("/data"));

    session.edit(
        "echo 'second page' >public/index.html; echo 'level = 2' >config/app.conf
        echo added >config/new.conf; rm config/old.conf; sed -i 's/serve, numeric/serve, updated/' compose.yaml",
    )?;
    session.apply(Operation::Up)?;
    session.observe("output of a job after an update", web, "cat /public/*");
    session.observe(
        "changed and added files after an update",
        named,
        "cat /config/app.conf /config/new.conf",
    );
    session.observe("deleted file after an update", named, "can ls /config/old.conf");
    session.observe("created files after an update", named, "cat /config/created /uploads/created");
    session.observe("bound volume after an update", numeric, "grep -r . /data | sort");

    let change = "cat /settings.json; can sh -c 'echo changed >/settings.json'; cat /settings.json";
    session.observe("named user writes to a file", named, change);
    session.observe("numeric user writes to a file", numeric, change);
    Ok(())
}
