//! Tests `fleet down`, which removes machines from a cluster.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::machine::TIMEOUT;
use super::up::Site;
use crate::support::{corediscover, decode_output, eventually};

/// Paths that corediscover creates on a machine and `fleet down` must remove.
const TRACES: [&str; 5] = [
    "opt/bin/corediscover",
    "system/corediscover-agent.service",
    "system/corediscover-agent.service.d",
    "etc/corediscover",
    "lib/private/corediscover/incarnation",
];

#[test]
fn removed_machines_keep_no_files_and_can_rejoin() {
    let site = Site::new(3);
    let (code, stdout, stderr) = site.up(3, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    let (code, stdout, stderr) = site.fleet(&["--accept-new", "down"], &[2]);
    assert_eq!((code, stdout.as_str()), (0, "Removed 10.77.0.3\n"), "{stderr}");
    assert!(stderr.contains("10.77.0.3: left the cluster\n"), "{stderr}");
    let left = |number: usize| TRACES.iter().filter(|path| site.machines[number].path(path).exists()).count();
    assert_eq!((left(0), left(2)), (5, 0));
    eventually(TIMEOUT, "two voters remain", || {
        (site.status(0)["voters"].as_array()?.len() == 2).then_some(())
    });
    // The machine rejoins as a new member.
    let (code, stdout, stderr) = site.up(3, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}{}", site.machines[2].read("lib/agent.log"));
    let (code, stdout, stderr) = site.fleet(&["--accept-new", "down"], &[0, 1, 2]);
    assert_eq!((code, stdout.lines().count()), (0, 3), "{stdout}{stderr}");
    assert_eq!([0, 1, 2].map(left), [0; 3]);
    // Repeating the command changes nothing.
    let (code, _, stderr) = site.fleet(&["--accept-new", "down"], &[0]);
    assert_eq!(code, 0, "{stderr}");
}

#[test]
fn last_server_is_removed_only_with_force_while_a_client_remains() {
    let site = Site::new(2);
    let (code, stdout, stderr) = site.up(2, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    let server = usize::from(site.status(0)["leader"] != "10.77.0.1:8300");
    // Autopilot does not promote a machine that has a critical node check.
    let register =
        r#"curl -fsS -X PUT -d '{"Name": "disk", "TTL": "1h"}' 127.0.0.1:8500/v1/agent/check/register"#;
    assert_eq!(site.run_shell_on(1 - server, register).0, 0);
    eventually(TIMEOUT, "the check is in the catalog", || {
        let critical = "curl -fsS 127.0.0.1:8500/v1/health/state/critical | grep -q disk";
        (site.run_shell_on(server, critical).0 == 0).then_some(())
    });
    // The test acts as the server's executor, so that the command drains the machine first.
    site.ssh(server, &["mkdir", "/var/lib/corediscover-scheduler"]);
    let report =
        serde_json::json!({"Report": {"MachineID": site.machines[server].read("machine-id").trim()}});
    let is_undrained = || {
        let state = site.run_shell_on(server, "curl -fsS 127.0.0.1:8500/v1/scheduler/state").1;
        state.contains(r#""Drain":"off""#)
    };
    eventually(TIMEOUT, "the leader accepts a heartbeat", || {
        site.run_shell_on(server, &format!("curl -X PUT -d '{report}' 127.0.0.1:8500/v1/agent/scheduler"));
        is_undrained().then_some(())
    });
    let (code, _, stderr) = site.fleet(&["--accept-new", "down"], &[server]);
    assert!(stderr.contains("drain was cancelled") && is_undrained(), "{stderr}");
    site.ssh(server, &["rm", "-r", "/var/lib/corediscover-scheduler"]);
    assert!(
        code == 1 && stderr.contains("nothing was uninstalled") && stderr.contains("disk is critical"),
        "{stderr}"
    );
    assert!(TRACES.iter().all(|path| site.machines[server].path(path).exists()));
    site.ssh(1 - server, &["/opt/bin/corediscover", "kv", "put", "still", "works"]);

    let (code, _, stderr) = site.fleet(&["--accept-new", "down", "--force"], &[server]);
    assert!(code == 0 && stderr.contains("no other machine replaced this server"), "{stderr}");
}

/// Runs `fleet down --purge` with further flags; returns the exit code and stderr.
fn purge(site: &Site, directory: &Path, flags: &[&str], numbers: &[usize]) -> (i32, String) {
    let words = ["--accept-new", "down", "--purge", "--snapshot-dir", directory.to_str().unwrap()];
    let (code, _, stderr) = site.fleet(&[&words[..], flags].concat(), numbers);
    (code, stderr)
}

fn has_data(site: &Site, number: usize) -> bool {
    site.machines[number].path("lib/private/corediscover").exists()
}

#[test]
fn purging_all_machines_saves_a_snapshot_first() {
    let site = Site::new(2);
    let (code, stdout, stderr) = site.up(2, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    site.ssh(0, &["/opt/bin/corediscover", "kv", "put", "precious", "value"]);
    let directory = tempfile::tempdir().unwrap();
    let (code, stderr) = purge(&site, &directory.path().join("missing"), &["--force"], &[0, 1]);
    assert!(code == 1 && stderr.contains("with --snapshot-dir; to delete"), "{stderr}");
    assert!(has_data(&site, 0) && has_data(&site, 1));

    let (code, stderr) = purge(&site, directory.path(), &[], &[0, 1]);
    assert!(code == 0 && !has_data(&site, 0) && !has_data(&site, 1), "{stderr}");
    // The second time there is nothing to save.
    let (code, again) = purge(&site, directory.path(), &[], &[0, 1]);
    assert_eq!(code, 0, "{again}");
    let files: Vec<_> = directory.path().read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    let [file] = &files[..] else { panic!("{files:?}") };
    assert!(stderr.contains(&format!("a snapshot of its cluster in {}. ", file.display())), "{stderr}");
    assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    let inspected = corediscover().args(["snapshot", "inspect", "-kvdetails"]).arg(file).output().unwrap();
    assert!(decode_output(&inspected).1.contains("precious"), "{inspected:?}");
}

#[test]
fn purge_snapshots_a_server_with_a_custom_node_name() {
    let site = Site::new(1);
    let (code, stdout, stderr) = site.up(1, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    site.ssh(0, &["systemctl", "stop", "corediscover-agent.service"]);
    site.ssh(0, &["rm", "-r", "/var/lib/private/corediscover"]);
    site.machines[0].put("lib/name.json", r#"{"node_name": "one"}"#, 0o644);
    let unit = "[Service]\nExecStart=/opt/bin/corediscover agent -server -bootstrap -bind 10.77.0.1 \
                -config-file /var/lib/name.json -data-dir /var/lib/corediscover\n";
    site.machines[0].put("system/corediscover-agent.service", unit, 0o644);
    site.ssh(0, &["systemctl", "start", "corediscover-agent.service"]);
    eventually(TIMEOUT, "the agent accepts writes", || {
        (site.run_shell_on(0, "/opt/bin/corediscover kv put precious value").0 == 0).then_some(())
    });
    assert_eq!(site.status(0)["node"], "one");
    let directory = tempfile::tempdir().unwrap();
    let (code, stderr) = purge(&site, directory.path(), &[], &[0]);
    assert_eq!((code, directory.path().read_dir().unwrap().count()), (0, 1), "{stderr}");
}

#[test]
fn purging_the_last_copy_needs_a_snapshot_or_an_explicit_flag() {
    let site = Site::new(1);
    let (code, stdout, stderr) = site.up(1, &[]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    let directory = tempfile::tempdir().unwrap();
    let is_refused = |fix: &str| {
        let (code, stderr) = purge(&site, directory.path(), &["--force"], &[0]);
        assert!(code == 1 && stderr.contains("nothing was changed") && has_data(&site, 0), "{stderr}");
        assert!(stderr.contains(fix) && stderr.contains("add --no-snapshot"), "{stderr}");
    };
    let acl =
        r#"{"acl": {"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "secret"}}}"#;
    site.machines[0].put("lib/acl.json", acl, 0o600);
    let unit = "system/corediscover-agent.service";
    let with_acl =
        site.machines[0].read(unit).replace(" -data-dir ", " -config-file /var/lib/acl.json -data-dir ");
    site.machines[0].put(unit, &with_acl, 0o644);
    site.ssh(0, &["systemctl", "restart", "corediscover-agent.service"]);
    eventually(TIMEOUT, "the management token works", || {
        let save = "CONSUL_HTTP_TOKEN=secret /opt/bin/corediscover snapshot save /var/lib/test.snap";
        (site.run_shell_on(0, save).0 == 0).then_some(())
    });
    is_refused("--token-file");
    // With the token the snapshot is fetched, and only the directory is wrong.
    site.machines[0].put("token", "secret\n", 0o600);
    let token = site.machines[0].path("token").display().to_string();
    let (code, stderr) = purge(&site, &directory.path().join("missing"), &["--token-file", &token], &[0]);
    assert!(code == 1 && stderr.contains("cannot save a snapshot in"), "{stderr}");
    site.ssh(0, &["systemctl", "stop", "corediscover-agent.service"]);
    is_refused("systemctl start corediscover-agent");
    // Without --purge the data is set aside, and is still the last copy.
    assert_eq!(site.fleet(&["--accept-new", "down"], &[0]).0, 0);
    is_refused("may have the last copy");
    let (code, stderr) = purge(&site, directory.path(), &["--no-snapshot"], &[0]);
    assert!(code == 0 && !has_data(&site, 0), "{stderr}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}
