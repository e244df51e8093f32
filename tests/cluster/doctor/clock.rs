//! Clock skew and unsynchronised clocks. A container cannot change its host's clock, so these tests fake the
//! time and the synchronisation status that programs and systemd see.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{INSTALLED, expect_finding, lay, run_doctor, sh, until_healthy};
use crate::machines::Machine;

/// The library from Debian's faketime package, which the image tests also use.
const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1";
/// C source that overrides `adjtimex`, which systemd calls to check clock synchronisation. The clock counts
/// as synchronised if `/run/clock-is-kept` exists.
const KERNEL: &str = r#"
#include <sys/timex.h>
#include <unistd.h>
int adjtimex(struct timex *state) {
  state->maxerror = access("/run/clock-is-kept", F_OK) == 0 ? 1000 : 16000000;
  state->status = 0;
  return TIME_OK;
}
int ntp_adjtime(struct timex *state) { return adjtimex(state); }
"#;

/// Runs `doctor` with a clock that is 90 seconds ahead or behind. This uses the dynamic binary, because
/// `LD_PRELOAD` has no effect on the static one.
pub(super) fn skewed(machine: &Machine) {
    let root = tempfile::tempdir().unwrap();
    let program = fs::read(env!("CARGO_BIN_EXE_corediscover")).unwrap();
    lay(root.path(), "root/corediscover", &program, 0o755);
    let library = fs::read(FAKETIME).expect("Debian's package faketime is installed");
    lay(root.path(), "root/faketime.so", &library, 0o644);
    machine.copy_in(root.path());
    let at = |offset: &str| {
        let offset = format!("FAKETIME={offset}");
        let line =
            ["env", "LD_PRELOAD=/root/faketime.so", &offset, "DONT_FAKE_MONOTONIC=1", "/root/corediscover"];
        let (code, found) = run_doctor(machine, &[&line[..], &["doctor", "--json"]].concat());
        (code, found.into_iter().filter(|(check, _)| check == "clock").collect::<Vec<_>>())
    };
    for (offset, way) in [("+90s", "ahead of"), ("-90s", "behind")] {
        let (code, found) = at(offset);
        // The clocks of the two other machines are correct.
        assert!(code == 1 && found.len() == 2, "{offset}: {code}: {found:#?}");
        for (_, finding) in found {
            let symptom = finding["symptom"].as_str().unwrap();
            assert!(symptom.starts_with("the clock is ") && symptom.contains(way), "{symptom}");
            assert!(
                symptom.contains(" 90 s ") || symptom.contains(" 89 s ") || symptom.contains(" 91 s "),
                "{symptom}"
            );
            assert_eq!(finding["fix"], "timedatectl set-ntp true");
        }
    }
    assert_eq!(at("+0s").1, [], "a correct clock must produce no findings");
    sh(machine, "rm /root/corediscover /root/faketime.so");
}

/// Makes the machine look like a physical one whose clock is first unsynchronised and then synchronised.
pub(super) fn unsynchronised(machine: &Machine) {
    let root = tempfile::tempdir().unwrap();
    let source = root.path().join("kernel.c");
    corediscover_host::files::write_atomic(&source, KERNEL.as_bytes(), 0o644).unwrap();
    let library = root.path().join("kernel.so");
    let made =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status().unwrap();
    assert!(made.success());
    let tree = tempfile::tempdir().unwrap();
    lay(tree.path(), "usr/local/lib/kernel.so", &fs::read(&library).unwrap(), 0o755);
    let drop_in = "[Service]\nEnvironment=LD_PRELOAD=/usr/local/lib/kernel.so\n";
    let path = "etc/systemd/system/systemd-timedated.service.d/kernel.conf";
    lay(tree.path(), path, drop_in.as_bytes(), 0o644);
    machine.copy_in(tree.path());
    let marks = ["/run/systemd/container", "/.dockerenv"];
    for mark in marks {
        let kept = format!("/root/{}", Path::new(mark).file_name().unwrap().to_str().unwrap());
        sh(machine, &format!("test ! -e {mark} || mv {mark} {kept}"));
    }
    sh(machine, "systemctl daemon-reload; systemctl stop systemd-timedated.service");
    let fix = expect_finding(machine, "clock", "warning", "the clock is not synchronised");
    assert_eq!(fix, "timedatectl set-ntp true");
    // Nothing inside a container can fix this. It is only a warning, so `doctor` still exits with status 0.
    assert!(machine.try_run(&[INSTALLED, "doctor"]).status.success());
    sh(machine, ": >/run/clock-is-kept");
    until_healthy(machine);
    for mark in marks {
        let kept = format!("/root/{}", Path::new(mark).file_name().unwrap().to_str().unwrap());
        sh(machine, &format!("test ! -e {kept} || mv {kept} {mark}"));
    }
    sh(
        machine,
        &format!(
            "rm /{path} /run/clock-is-kept; systemctl daemon-reload; systemctl stop systemd-timedated.service"
        ),
    );
}
