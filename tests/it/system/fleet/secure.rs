//! Tests `fleet up --secure`, `fleet secure`, and the other `fleet` commands on clusters with ACLs.

use super::up::Site;
use crate::manual::lines;
use crate::support::eventually;
use crate::support::machine::TIMEOUT;

const SETTINGS: &str = "etc/corediscover/corediscover.yaml";
const WRITE: &str = "curl -sS -o /dev/null -w '%{http_code}' -X PUT http://127.0.0.1:8500/v1/kv/app/state";

fn site(count: usize) -> Site {
    let site = Site::new(count);
    site.set_ssh_aliases(&["web-1", "web-2", "db"]);
    site
}

/// Runs a command line on the workstation, and asserts its exit code and a part of its output. Returns all output.
#[track_caller]
fn expect(site: &Site, line: &str, code: i32, part: &str) -> String {
    let (found, stdout, stderr) = site.run_shell(line);
    let output = stdout + &stderr;
    assert!(
        found == code && output.contains(part),
        "{line}: {found}: {output}{}",
        site.machines[0].read("lib/agent.log")
    );
    output
}

#[track_caller]
fn fleet(site: &Site, words: &str, code: i32, part: &str) -> String {
    expect(site, &format!("corediscover fleet {words}"), code, part)
}

#[test]
fn every_fleet_command_works_on_a_secured_cluster_without_a_token() {
    let site = site(3);
    fleet(&site, "up --secure --no-encrypt web-1", 2, "cannot be used with");
    fleet(&site, "up --secure web-1", 0, "secure mode is on");
    fleet(&site, "up --no-encrypt web-1 web-2", 1, "omit --no-encrypt");
    fleet(&site, "up web-1 web-2", 0, "secure mode is on");
    assert_eq!(site.run_shell_on(1, WRITE).1, "403");
    let [up, token] = lines("Securing a new cluster");
    expect(&site, &up, 0, "web-2: nothing to change");
    let token = expect(&site, &token, 0, "for 1h");
    let header = format!("-H 'X-Consul-Token: {}'", token.lines().next().unwrap());
    assert_eq!(site.run_shell_on(1, &format!("{WRITE} {header}")).1, "200");

    site.ssh(1, &["corediscover", "services", "register", "-name", "shop"]);
    fleet(&site, "--machines web-2 status", 0, "\nshop ");
    fleet(&site, "--machines web-2 status", 0, "\nSecurity mode: on\n");
    let (_, report, errors) = site.run_shell("corediscover fleet doctor --full web-2");
    assert!(report.contains("ACLs that deny by default"), "{report}{errors}");
    fleet(&site, "--machines web-2 list-units", 0, "corediscover-tokens.service");
    fleet(&site, "apply --set secure=false web-2", 2, "--undo");
    site.put("open.yaml", "secure: false\ndns_port: 8601\n");
    fleet(&site, "apply -f open.yaml web-2", 1, "it has `secure: true`");
    fleet(&site, "apply --set dns-port=8601 web-2", 0, "rejoined");
    assert!(site.machines[1].read(SETTINGS).contains("secure: true\n"));

    let remove = "systemctl disable --now corediscover-tokens.service; \
                  rm -r /etc/systemd/system/corediscover-tokens.service /run/corediscover-tokens";
    site.ssh(1, &[remove]);
    fleet(&site, "secure web-1 web-2 db", 0, "corediscover-tokens.service on web-2\n");
    fleet(&site, "down --purge web-1 web-2 db", 0, "saved and verified a snapshot");
}

#[test]
fn backup_rebuilds_a_secured_cluster_and_is_not_replaced_by_its_successor() {
    let site = site(2);
    let [backup, restore] = lines("Rebuilding a lost cluster");
    fleet(&site, "up --secure --datacenter west web-1", 0, "secure mode is on");
    site.ssh(0, &["corediscover", "kv", "put", "counter", "41"]);
    expect(&site, &format!("{backup} --machines web-1"), 0, "Saved and verified cluster.snap");
    let cut = "head -c 200 cluster.snap >cut.snap; corediscover fleet up --restore cut.snap web-2";
    expect(&site, cut, 1, "nothing was changed: cannot restore cut.snap");
    expect(&site, &restore.replace("new-1 new-2 new-3", "web-2"), 0, "restored 1 key in the KV store");
    assert_eq!(site.run_shell_on(1, "corediscover kv get -datacenter west counter").1, "41\n");
    assert_eq!(site.run_shell_on(1, WRITE).1, "403");
    expect(&site, &format!("{backup} --machines web-2"), 1, "it is the backup of another cluster");

    let upgrade =
        "cp \"$(command -v corediscover)\" next; echo >>next; corediscover fleet up --binary next web-1";
    expect(&site, upgrade, 0, "saved a snapshot before the upgrade");
    expect(&site, "corediscover snapshot inspect ~/.local/state/corediscover/snapshots/*/*.snap", 0, "KV");
}

#[test]
fn cluster_that_was_secured_from_the_start_stays_open_after_undo() {
    let site = site(1);
    fleet(&site, "up --secure web-1", 0, "secure mode is on");
    fleet(&site, "secure --undo web-1", 0, "restart the agent of web-1");
    fleet(&site, "apply --set dns-port=8601 web-1", 0, "rejoined");
    // An agent that was killed before it saved the lower mode stays closed until the leader has confirmed that mode.
    eventually(TIMEOUT, "the restarted agent is open", || {
        (site.run_shell_on(0, WRITE).1 == "200").then_some(())
    });
    fleet(&site, "secure --undo web-1", 0, "nothing to change");
}

#[test]
fn documented_steps_secure_a_running_cluster_and_open_it_again() {
    let site = site(3);
    fleet(&site, "up --no-encrypt web-1 web-2 db", 0, "\nopen: anyone who can reach these machines");
    fleet(&site, "up --secure web-1 web-2 db", 1, "web-1,web-2,db secure`");
    fleet(&site, "secure web-1 web-2", 1, "not in the list of machines: 2-host");
    let [dry_run, secure] = lines("Securing a running cluster");
    let [start, report, policy, token] = lines("Finding the programs that need tokens");
    let [undo] = lines("Turning secure mode off");
    let steps = expect(&site, &dry_run, 0, "step 1 of 10: generate a cluster key");
    assert!(expect(&site, &dry_run, 0, "").starts_with(steps.split("step 10").next().unwrap()));
    expect(&site, &report, 1, "no audit is running");

    // An earlier run was interrupted after it had given one machine the key.
    site.ssh(1, &["corediscover keygen | corediscover keyring --begin -"]);
    expect(&site, &start, 0, "copy the cluster key from web-2 to web-1, db");
    expect(&site, &report, 0, "recorded no request");
    assert_eq!(site.run_shell_on(2, WRITE).1, "200");
    expect(&site, &report, 1, r#"key:write on "app/state""#);
    site.ssh(2, &[&policy]);
    let token = site.ssh(2, &[&token]);
    let token = token.lines().find_map(|line| line.strip_prefix("SecretID:")).unwrap().trim();

    expect(&site, &format!("{secure} --audit 1s"), 1, "secure --clear`");
    expect(&site, &report, 1, r#"key:write on "app/state""#);
    let output = expect(&site, &format!("{secure} --clear --audit 1s"), 0, "The cluster is secured.");
    assert!(output.contains("these earlier requests") && !output.contains("without a token"), "{output}");
    assert_eq!(site.run_shell_on(2, WRITE).1, "403");
    assert_eq!(site.run_shell_on(2, &format!("{WRITE} -H 'X-Consul-Token: {token}'")).1, "200");
    let old_key = site.ssh(0, &["corediscover keyring --print"]);
    site.ssh(0, &[output.lines().find(|line| line.contains("keygen")).unwrap()]);
    assert!(!site.ssh(0, &["corediscover keyring --list"]).contains(old_key.trim()));

    assert!(!expect(&site, &undo, 0, "Secure mode is off.").contains("restart"));
    assert_eq!(site.run_shell_on(2, WRITE).1, "200");
}

#[test]
fn audit_stops_at_a_program_without_a_token_unless_forced() {
    let site = site(1);
    fleet(&site, "up web-1", 0, "\nopen: every user of these machines");
    let (machine, path) = (&site.machines[0], "system/corediscover-agent.service");
    machine.put(
        path,
        &machine.read(path).replace(" -data-dir ", " -config-file=/var/lib/acl.hcl -data-dir "),
        0o644,
    );
    machine.put("lib/acl.hcl", "acl { enabled = false }", 0o600);
    fleet(&site, "secure web-1", 1, "its configuration has `acl.enabled = false`. Remove");
    machine.put("lib/acl.hcl", "", 0o600);
    site.ssh(0, &["corediscover kv put app/state 1"]);
    site.ssh(
        0,
        &["while :; do curl -s http://127.0.0.1:8500/v1/kv/app/state; sleep 0.05; done >/dev/null 2>&1 &"],
    );
    let output = fleet(&site, "secure --audit 5s web-1", 1, r#"key:read on "app/state""#);
    assert!(
        output.contains("add --force") && !site.machines[0].read(SETTINGS).contains("secure"),
        "{output}"
    );
    assert_eq!(site.run_shell_on(0, WRITE).1, "200");
    fleet(&site, "secure --audit 1s --force web-1", 0, "The cluster is secured.");
    assert_eq!(site.run_shell_on(0, WRITE).1, "403");
}

#[test]
fn manually_configured_acls_need_a_token_until_the_cluster_is_secured() {
    let site = site(1);
    fleet(&site, "up web-1", 0, "alive");
    let machine = &site.machines[0];
    let acl =
        r#"{"acl": {"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "secret"}}}"#;
    machine.put("lib/acl.json", acl, 0o600);
    let path = "system/corediscover-agent.service";
    let unit = machine.read(path);
    machine.put(path, &unit.replace(" -data-dir ", " -config-file /var/lib/acl.json -data-dir "), 0o644);
    site.ssh(0, &["systemctl restart corediscover-agent.service"]);
    eventually(TIMEOUT, "the management token works", || {
        (site.run_shell_on(0, "CONSUL_HTTP_TOKEN=secret corediscover kv put a b").0 == 0).then_some(())
    });
    // `apply` rejects units that name configuration files.
    machine.put(path, &unit, 0o644);
    site.put("wrong", "wrong\n");
    for command in ["status", "up", "apply --set dns-port=8601", "secure"] {
        let output = fleet(&site, &format!("--machines web-1 {command}"), 1, "an ACL token is needed");
        assert!(
            !output.contains("Leader") && (command == "status" || output.contains("nothing was changed")),
            "{output}"
        );
        fleet(&site, &format!("--machines web-1 --token-file wrong {command}"), 1, "rejected the ACL token");
    }
    site.put("token", "secret\n");
    fleet(&site, "--token-file token secure --audit 1s web-1", 0, "The cluster is secured.");
    fleet(&site, "--machines web-1 status", 0, "1 voter");
}
