//! The scenarios about the settings of a process, and about its exits.

use super::platform::Operation;
use super::session::Place::{Inside, MachineOf};
use super::session::{Outcome, Session};

/// Prints the events of `serve` in one line, as soon as the last one is a start.
const EVENTS: &str = "tail -n 1 /tmp/events | grep -q start; xargs </tmp/events";

pub(super) fn settings(session: &mut Session) -> Outcome {
    let [app, db] = ["app", "db"].map(Inside);
    session.observe("depends_on waits for health and completion", app, "grep . /tmp/at-start");
    session.observe("entrypoint and command", app, "grep . /tmp/arguments");
    session.observe("working_dir", app, "readlink /proc/1/cwd");
    session.observe("user and group_add", db, "grep -E '^(Uid|Gid|Groups)' /proc/1/status");
    session.observe("init", app, "cat /proc/1/comm");
    session.observe("no init by default", db, "cat /tmp/name /proc/1/comm");
    session.observe("interpolation", app, "echo $VERSION $DEFAULTED");
    session.observe("env_file and its precedence", app, r#"printf '[%s]' "$PLAIN" "$QUOTED" "$OVERRIDDEN""#);
    session.observe("special characters in variables", app, r#"printf '[%s]' "$SPECIAL" "$LINES""#);
    session.observe("empty and unset variables", app, r#"printf '[%s]' "${EMPTY-unset}" "${UNSET-unset}""#);
    session.observe(
        "names of all variables",
        db,
        r"tr '\0' '\n' </proc/1/environ | cut -d = -f 1 | sort | xargs",
    );

    let mode = |path: &str| format!("stat -c '%a %u:%g' {path}");
    session.observe("secret from a file", app, "cat /run/secrets/password");
    session.observe("mode and owner of a secret from a file", app, &mode("/run/secrets/password"));
    session.observe("secret from a variable", app, "cat /run/secrets/api-token");
    session.observe("uid, gid and mode of a secret", app, &mode("/run/secrets/api-token"));
    session.observe("secrets of another service", db, "can ls /run/secrets/password");
    session.observe("config from a file", app, "cat /etc/app/settings.conf");
    session.observe("config with content", app, &format!("{}; cat /inline", mode("/inline")));

    session.observe("read_only", db, r#"awk '$2 == "/" { print substr($4, 1, 2) }' /proc/mounts"#);
    let tmpfs = |path: &str| format!("stat -f -c '%T %b %S' {path}; stat -c %a {path}");
    session.observe("tmpfs", db, &tmpfs("/tmp"));
    session.observe("volume of the type tmpfs", db, &tmpfs("/scratch"));
    session.observe("shm_size", db, &tmpfs("/dev/shm"));
    session.observe("capabilities and security_opt", db, "grep -E '^(CapBnd|NoNewPrivs)' /proc/1/status");
    session.observe("sysctls", db, "cat /proc/sys/net/core/somaxconn");
    session.observe("ulimits", db, "grep 'open files' /proc/1/limits | xargs");
    updates(session)
}

fn updates(session: &mut Session) -> Outcome {
    let [app, db] = ["app", "db"].map(Inside);
    let version = r#"echo "version $VERSION, same container: $(can ls /tmp/mark)""#;
    session.run(app, "touch /tmp/mark")?;
    session.run(db, "touch /tmp/mark")?;
    session.edit("sed -i s/VERSION=1/VERSION=2/ .env")?;
    session.apply(Operation::UpOnly("db"))?;
    session.observe("update of one service changes it", db, version);
    session.observe("update of one service spares the others", app, version);

    session.run(db, "touch /tmp/mark")?;
    session.edit("echo 'colour = blue' >settings.conf; echo other-password >password.txt")?;
    session.apply(Operation::Up)?;
    session.observe("update of a variable", app, version);
    session.observe(
        "update of a config and a secret",
        app,
        "cat /etc/app/settings.conf /run/secrets/password",
    );
    session.observe("update spares an unchanged service", db, version);
    session.observe("job runs again in an update", app, "grep . /tmp/at-start");
    Ok(())
}

pub(super) fn exits(session: &mut Session) -> Outcome {
    let [always, on_failure] = ["always", "on-failure"].map(Inside);
    let same_machine = "for service in on-failure never default; do fetch $service machine-id; done >/tmp/ids
        sort -u /tmp/ids /machine-id | wc -l";
    session.observe("number of machines with x-together", always, same_machine);

    // This takes longer than the default grace period of 10 seconds.
    session.run(always, "grep -q start /tmp/events; echo 'sleep 11' >/tmp/cleanup; echo kept >/file")?;
    session.apply(Operation::Restart("always"))?;
    session.observe("stop_signal and a long stop_grace_period", always, EVENTS);
    session.observe("files after a restart", always, "cat /file");
    session.run(on_failure, "grep -q start /tmp/events; echo 'sleep 1d' >/tmp/cleanup; echo kept >/file")?;
    session.apply(Operation::Restart("on-failure"))?;
    session.observe("kill after stop_grace_period", on_failure, EVENTS);

    session.observe_exit("restart always, status 0", "always", 0)?;
    session.observe_exit("restart on-failure, status 3", "on-failure", 3)?;
    session.observe("files after a crash", on_failure, "cat /file");
    session.observe_exit("restart on-failure, status 0", "on-failure", 0)?;
    session.observe_exit("restart no, status 3", "never", 3)?;
    let status = "docker inspect --format '{{.State.ExitCode}}' $CONTAINER";
    session.observe("exit status in Docker", MachineOf("never"), status);
    session.observe_exit("no restart policy, status 0", "default", 0)?;
    session.apply(Operation::Restart("default"))?;
    session.observe("restart of a finished service", Inside("default"), EVENTS);
    session.observe_exit("no restart policy, status 3", "default", 3)?;

    session.apply(Operation::Up)?;
    let state = "docker inspect --format '{{if .State.Running}}runs{{else}}stays stopped{{end}}' $CONTAINER";
    session.observe("unchanged update of a failed service", MachineOf("never"), state);
    session.observe("unchanged update of a finished service", MachineOf("on-failure"), state);
    Ok(())
}
