//! On one machine: a command exits with status 0 only if it has had its effect, and a failure shows its cause.

use super::{Workstation, assert_has, boot, holder, main_pid};
use crate::machines::{Machine, Network};
use crate::story::import_busybox;

/// Nothing listens on this port of the machine, so the pull fails without any network.
const MISSING_IMAGE: &str = "127.0.0.1:1/web:typo";

fn container(options: &str) -> String {
    format!(
        "[Service]\nExecStartPre=-docker rm -f %p\nExecStart=docker run --name %p {options}\nExecStop=docker kill %p\n"
    )
}

#[test]
fn commands_report_what_systemd_and_docker_have_done() {
    let network = Network::new(41);
    let machines = boot(&network, [1]);
    let ([machine], operator) = (&machines, Workstation::new(&machines));
    import_busybox(machine, "local", &[r#"CMD ["/bin/sleep","9999"]"#]);
    operator.run("fleetctl up --secure --scheduler");
    failures_show_their_cause(&operator, machine);
    units_start_other_units(&operator, machine);
    updates_keep_the_old_container_until_the_image_exists(&operator, machine);
}

fn failures_show_their_cause(operator: &Workstation, machine: &Machine) {
    let restart = "Restart=always\nRestartSec=5\n";
    operator
        .write("env.service", &format!("[Service]\nEnvironmentFile=/missing\nExecStart=sleep 99\n{restart}"));
    operator.write("detached.service", &(container("-d local") + restart));
    operator.write("tag.service", &(container(MISSING_IMAGE) + restart));
    operator.write("talker.service", "[Service]\nType=oneshot\nExecStart=sh -c 'echo hunter2; exit 3'");
    let errors = operator.expect(1, "fleetctl start env detached tag talker >&2");
    for part in [
        "Failed to load environment files",
        "remove -d",
        &format!("pull {MISSING_IMAGE}` failed"),
        "\n  | hunter2",
    ] {
        assert_has(&errors, part);
    }
    assert!(!errors.contains(" launched on "), "{errors}");
    assert_has(&machine.run(&["sh", "-c", "! corediscover status"]), "\n      | hunter2");

    let script = r#"corediscover acl policy create -name viewer -rules 'operator = "read"' >/dev/null
        token=$(corediscover acl token create -policy-name viewer | sed -n 's/^SecretID: *//p')
        curl -fsS -H "X-Consul-Token: $token" http://127.0.0.1:8500/v1/scheduler/state"#;
    let state = machine.run(&["sh", "-ec", script]);
    assert_has(&state, "it exited with the result");
    assert!(!state.contains("hunter2"), "{state}");

    // The lines of an earlier version could quote files that were attached to that version.
    operator.write("talker.service", "[Service]\nType=oneshot\nExecStart=sh -c 'echo second; exit 3'");
    let errors = operator.expect(1, "fleetctl stop talker; fleetctl start --replace talker");
    assert!(errors.contains("\n  | second") && !errors.contains("hunter2"), "{errors}");

    operator.write("short.service", "[Service]\nExecStart=true");
    operator.write("once.service", "[Service]\nType=oneshot\nExecStart=true");
    operator.write_unit("skipped", "[Unit]\nConditionPathExists=/missing");
    operator.run("fleetctl start short once skipped; fleetctl destroy env detached tag talker");
    let status = machine.run(&["corediscover", "status"]);
    assert!(status.contains(" finished") && !status.contains("The scheduler reports"), "{status}");
    operator.run("fleetctl destroy short once skipped");
}

fn units_start_other_units(operator: &Workstation, machine: &Machine) {
    operator.write_unit("a", "[Unit]\nWants=b.service");
    operator.write_unit("b", "");
    operator.write_unit("backup", "");
    operator.write("backup.timer", "[Timer]\nOnActiveSec=1d");
    operator.write(
        "echo.socket",
        "[Socket]\nListenStream=127.0.0.1:7000\nAccept=yes\n[X-Fleet]\nMachineOf=echo@.service",
    );
    operator.write("echo@.service", "[Service]\nExecStart=echo hello\nStandardOutput=socket");
    let errors = operator.expect(1, "fleetctl start backup.timer echo.socket");
    assert_has(&errors, "fleet load backup.service`");
    assert_has(&errors, "fleet load echo.socket echo@.service`");
    operator.run("fleetctl load a b backup.service echo.socket echo@.service; fleetctl start a backup.timer echo.socket");
    machine.run(&["systemctl", "is-active", "backup.timer"]);
    assert_eq!(machine.run(&["bash", "-c", "head -n1 </dev/tcp/127.0.0.1/7000"]), "hello");

    operator.run("fleetctl stop a");
    holder([machine], "b");
    operator.run("fleetctl stop b");
    assert_eq!(main_pid(machine, "b"), None);
    operator.run("fleetctl destroy a b backup backup.timer echo.socket echo@.service");
}

fn updates_keep_the_old_container_until_the_image_exists(operator: &Workstation, machine: &Machine) {
    operator.write("web.service", &container("local"));
    operator.run("fleetctl start web");
    let pid = main_pid(machine, "web");
    operator.write("web.service", &container(MISSING_IMAGE));
    assert_has(&operator.run("fleetctl start web"), "Unit web.service unchanged");
    assert_has(&operator.expect(1, "fleetctl start --replace web"), &format!("pull {MISSING_IMAGE}` failed"));
    assert_eq!(main_pid(machine, "web"), pid);

    // This version cannot become ready before the file exists.
    let gate = "ExecStartPost=sh -c 'until test -e /run/go; do sleep 1; done'\nTimeoutStartSec=1h";
    operator.write("web.service", &(container("local") + gate));
    let errors = operator.expect(
        130,
        "touch log; ./fleetctl -timeout 1m start --replace web 2>log &
        until grep -q ': waiting' log; do kill -0 $!; sleep 0.2; done
        trap 'cat log >&2' EXIT; kill -INT $!; wait $!",
    );
    assert_has(&errors, "web.service: is changing to the new version");
    assert_has(&errors, "to go back");
    machine.run(&["touch", "/run/go"]);
    operator.run("fleetctl start --replace web");
    assert_ne!(main_pid(machine, "web"), pid);
}

#[test]
fn idle_units_are_still_watched() {
    let network = Network::new(42);
    let machines = boot(&network, [1]);
    let ([machine], operator) = (&machines, Workstation::new(&machines));
    operator.run("fleetctl up --secure --scheduler");
    operator.write_unit("idle@", "");
    operator.run("fleetctl start --wait 10m idle@{1..105}");
    // The fields are the CPU times of a process and its finished children, in hundredths of a second.
    let script =
        "ticks() { awk '{ sum += $14 + $15 + $16 + $17 } END { print sum }' /proc/1/stat /proc/$0/stat; }
        before=$(ticks); sleep 10; echo $(($(ticks) - before))";
    let executor = main_pid(machine, "corediscover-scheduler").unwrap();
    let ticks: f64 = machine.run(&["sh", "-ec", script, &executor]).parse().unwrap();
    print_cost(ticks / 10.0);
    machine.run(&["kill", "-KILL", &main_pid(machine, "idle@7").unwrap()]);
    machine.until(&["sh", "-c", r#"echo '"State"' | corediscover scheduler request"#], |text| {
        text.contains("status=9/KILL")
    });
}

#[allow(clippy::print_stderr, reason = "the figure depends on the host, so it is not asserted")]
fn print_cost(percent: f64) {
    eprintln!("with 105 idle units, the executor and systemd use {percent:.1} % of a core");
}
