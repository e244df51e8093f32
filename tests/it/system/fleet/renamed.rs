//! `fleet` on a member whose host name has changed.

use super::up::Site;

#[test]
fn commands_work_after_the_host_name_has_changed() {
    let site = Site::new(1);
    let (code, _, stderr) = site.up(1, &[]);
    assert_eq!(code, 0, "{stderr}");
    let rename = "until [ -e /var/lib/corediscover/node-name ]; do sleep 0.1; done; \
                  hostname other && systemctl restart corediscover-agent.service";
    site.ssh(0, &["timeout", "120", "sh", "-c", rename]);
    let (code, stdout, stderr) = site.up(1, &[]);
    assert!(code == 0 && stdout.contains("0-host") && !stdout.contains("other "), "{stdout}{stderr}");
    let (code, _, stderr) = site.fleet(&["apply", "--set", "domain=lab"], &[0]);
    assert_eq!(code, 0, "{stderr}");
    let (code, stdout, stderr) = site.fleet(&["status", "--machines"], &[0]);
    assert!(code == 0 && !stderr.contains("not queried"), "{stdout}{stderr}");
}
