//! Tests how `fleet` treats machines and binaries of other releases. Stand-ins report their versions.

use std::fs;
use std::process::Command;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use super::up::Site;

const BINARY: &str = "opt/bin/corediscover";
const UPGRADE_DROP_IN: &str = "system/corediscover-proxy.service.d/corediscover-upgrade.conf";

/// Makes the machine's binary report this version. All other commands run the real binary.
fn report_version(site: &Site, number: usize, version: &str) -> String {
    let machine = &site.machines[number];
    if !machine.path("opt/bin/real").exists() {
        fs::rename(machine.path(BINARY), machine.path("opt/bin/real")).unwrap();
    }
    let script = format!(
        "#!/bin/sh\n[ \"$*\" = version ] || exec /opt/bin/real \"$@\"\n\
         echo 'corediscover {version} (compatible with clients of Consul 1.21.4)'\n"
    );
    machine.put(BINARY, &script, 0o755);
    script
}

#[test]
fn machine_older_than_0_5_is_refused_before_any_change() {
    let site = Site::new(2);
    let (code, _, stderr) = site.up(1, &[]);
    assert_eq!(code, 0, "{stderr}");
    let script = report_version(&site, 0, "0.4.0");
    let process = || site.machines[0].read("lib/state/corediscover-agent.service.pid");
    let before = process();
    for (words, numbers) in [
        (&["up"][..], &[0][..]),
        (&["up"], &[0, 1]),
        (&["apply", "--set", "dns-port=8601"], &[0]),
        (&["down"], &[0]),
    ] {
        let (code, _, stderr) = site.fleet(&[&["--accept-new"], words].concat(), numbers);
        let refusals = stderr.matches("corediscover on 10.77.0.1 is older than release 0.5").count();
        assert_eq!((code, refusals), (1, 1), "{words:?}: {stderr}");
        assert!(stderr.contains("upgrade it with release 0.5 first"), "{words:?}: {stderr}");
        assert_eq!((site.machines[0].read(BINARY), process()), (script.clone(), before.clone()), "{words:?}");
        assert!(!site.machines[1].path("opt/bin").exists(), "{words:?}");
    }
}

#[test]
fn drop_in_for_units_of_0_4_stays_until_the_machine_is_removed() {
    let site = Site::new(2);
    let (code, _, stderr) = site.up(1, &[]);
    assert_eq!(code, 0, "{stderr}");
    report_version(&site, 0, "0.5.0");
    let settings = "[Service]\nKillMode=process\n";
    site.machines[0].put(UPGRADE_DROP_IN, settings, 0o644);
    let (code, _, stderr) = site.up(1, &[]);
    assert!(code == 0 && stderr.contains("10.77.0.1: installed the binary\n"), "{stderr}");
    // The drop-in is not the operator's, so there is no warning that the new machine lacks it.
    let (code, _, stderr) = site.up(2, &[]);
    assert!(code == 0 && !stderr.contains("corediscover-upgrade.conf"), "{stderr}");
    assert_eq!(site.machines[0].read(UPGRADE_DROP_IN), settings);
    let (code, _, stderr) = site.fleet(&["--accept-new", "down"], &[0, 1]);
    assert_eq!(code, 0, "{stderr}");
    assert!(!site.machines[0].path(UPGRADE_DROP_IN).exists());
}

#[test]
fn binary_older_than_0_5_is_not_installed() {
    let site = Site::new(1);
    let directory = tempfile::tempdir().unwrap();
    // `--binary` accepts only ELF files, so a script cannot stand in.
    let (source, binary) = (directory.path().join("old.c"), directory.path().join("old"));
    let program = "int puts(const char *);\nint main(void) { return puts(\"corediscover 0.4.0\") < 0; }\n";
    write_atomic(&source, program.as_bytes(), MODE_PRIVATE).unwrap();
    assert!(Command::new("cc").arg(&source).arg("-o").arg(&binary).status().unwrap().success());
    let (code, _, stderr) = site.up(1, &["--binary", binary.to_str().unwrap()]);
    let refusal = "old is corediscover 0.4.0, which is older than release 0.5";
    assert!(code == 1 && stderr.contains(refusal), "{stderr}");
    for name in ["opt/bin", "system"] {
        assert_eq!(fs::read_dir(site.machines[0].path(name)).unwrap().count(), 0, "{name}");
    }
}
