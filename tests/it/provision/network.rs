//! Tests the container network's settings in the commands that generate user-data and units.

use super::succeeded;
use crate::support::shell;

pub(super) const SPEC: &str = "network: true\nnetwork_port: 9000\n";

#[test]
fn network_flags_reach_the_spec_file_and_every_format_with_units() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| succeeded(shell(dir.path(), &format!("corediscover {line}")).output().unwrap());
    run("cloud-init --print-spec > old");
    assert!(run("cloud-init --network --network-port 9000 --print-spec | tee new").contains(SPEC));
    assert!(run("diff old new").contains("+network: true"));
    assert!(run("cloud-init --spec-file new").contains("COREDISCOVER_NETWORK_PORT=9000"));
    for format in ["cloud-config", "cloud-init", "ignition", "butane", "units", "sysext", "vagrant"] {
        let text = run(&format!("diff --format {format} old new"));
        assert!(text.contains("COREDISCOVER_NETWORK_PORT=9000"), "{format}: {text}");
    }
}
