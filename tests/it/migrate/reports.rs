//! Restores, imports and migrations report what they skip, revive or expose.

use corediscover_snapshot::snapshot_file::{self, Meta};
use serde_json::json;

use super::{MANAGEMENT, WEB, assert_contains, follow_log, read, run, server, start_following, write};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

const ID: &str = "aaaaaaaa-0000-4000-8000-000000000001";

fn create_token(machine: &Machine, policy: &str) {
    run(machine, &format!("corediscover acl token create -accessor {ID} -secret {WEB} {policy}"), 0);
}

fn migrate_from(old: &Machine) -> String {
    format!("corediscover migrate --from {} --from-token-file consul.token", old.address)
}

#[test]
fn restore_names_the_units_that_it_skips_and_restores_them_on_request() {
    let machine = server("m1", &[]);
    let change = |change| {
        assert!(
            machine.put(&format!("/v1/scheduler/changes?token={MANAGEMENT}"), &json!([change]).to_string())
        );
    };
    let submit = |name, program| {
        change(
            json!({ "Put": { "Unit": { "Name": name, "Text": format!("[Service]\nExecStart=/bin/{program}\n") } } }),
        );
    };
    let destroy = || change(json!({ "Destroy": { "Name": "api@1.service" } }));
    submit("api@1.service", "true");
    submit("web.service", "true");
    let listed = run(&machine, "corediscover snapshot save s && corediscover snapshot inspect s", 0);
    assert_contains(&listed, &["Units:\n  api@1.service\n  web.service\n"]);
    for (flag, keeps_key) in [("-only-units", true), ("-units", false)] {
        destroy();
        assert_contains(
            &run(&machine, "corediscover snapshot restore s", 0),
            &["skipped the unit api@1.service", "-only-units"],
        );
        run(&machine, &format!("corediscover kv put later 1 && corediscover snapshot restore {flag} s"), 0);
        assert!(read(&machine, "scheduler/state").unwrap()["Units"]["api@1.service"].is_object());
        assert_eq!(read(&machine, "kv/later").is_some(), keeps_key);
    }
    destroy();
    submit("api@1.service", "false");
    assert_contains(&run(&machine, "corediscover snapshot restore -units s", 1), &["has another version"]);
}

#[test]
fn restore_warns_about_revoked_tokens_missing_acls_and_another_datacenter() {
    let open = Machine::agent("open", &["-server", "-bootstrap", "-datacenter", "dc2"]).started();
    let machine = server("m1", &[]);
    create_token(&machine, "-templated-policy builtin/nomad-client");
    assert_eq!(machine.read(&format!("/v1/agent/self?token={WEB}")).0, 200);
    run(&machine, "corediscover snapshot save s", 0);
    let restore = format!("corediscover snapshot restore {}/s", machine.home().display());
    assert_eq!(run(&machine, &restore, 0), "Restored snapshot\n");
    run(&machine, &format!("corediscover acl token delete -id {ID}"), 0);
    let report = run(&machine, &restore, 0);
    assert!(report.contains(&format!("had revoked:\n    {ID}")) && !report.contains(WEB), "{report}");
    formed(&[&open], 1);
    run(&open, "corediscover kv put own 1", 0);
    let declined = run(&open, &format!("echo n | script -qec '{restore}' /dev/null"), 1);
    assert_contains(&declined, &[r#"from the datacenter "dc1""#, "Continue?", "nothing was changed"]);
    run(&open, "corediscover kv get own", 0);
    let report = run(&open, &format!("{restore} 2>&1"), 0);
    let (before, after) = report.split_once("Restored snapshot").unwrap();
    assert_contains(before, &[r#"from the datacenter "dc1""#]);
    assert_contains(after, &["does not deny requests"]);
}

#[test]
fn wrong_kind_of_backup_is_refused_with_the_right_command() {
    let machine = server("m1", &[]);
    run(
        &machine,
        "corediscover kv put a 1 && corediscover snapshot save s && corediscover operator export e",
        0,
    );
    run(&machine, r#"corediscover kv export >k && head -c 200 s >cut && sed 's/"MQ=="/1/' e >edited"#, 0);
    for (line, wanted) in [
        ("snapshot restore e", "operator import FILE"),
        ("snapshot restore k", "kv import @FILE"),
        ("snapshot restore cut", "nothing was changed"),
        ("operator import s", "snapshot restore FILE"),
        ("kv import @s", "snapshot restore FILE"),
        ("operator import edited", "the value of a is not base64"),
    ] {
        assert_contains(&run(&machine, &format!("corediscover {line}"), 1), &[wanted]);
    }
}

#[test]
fn export_warns_if_the_token_is_denied_a_single_prefix() {
    let machine = server("m1", &[]);
    run(&machine, "corediscover kv put a 1 && corediscover kv put vault/a 1", 0);
    run(
        &machine,
        r#"corediscover acl policy create -name hide -rules 'key_prefix "vault/" { policy = "deny" }'"#,
        0,
    );
    create_token(&machine, "-policy-name hide -policy-name global-management");
    assert_contains(
        &run(&machine, &format!("corediscover operator export -token {WEB} e"), 0),
        &["may be incomplete"],
    );
}

#[test]
fn small_imports_that_would_exhaust_memory_are_refused_with_their_limit() {
    let cap = ["prlimit", "--data=314572800"].map(str::to_owned);
    let machine = Machine::agent("m1", &["-server", "-bootstrap"]).launched_by(cap.to_vec()).started();
    formed(&[&machine], 1);
    let list = [&b"\xdd\x00\x40\x00\x00"[..], &vec![0x80; 4 << 20]].concat();
    let session = [&b"\x03\x81\xa6Checks"[..], &list].concat();
    for (records, limit) in
        [(b"\x40\xc0".repeat(1_000_000), "limit of 256 MiB"), (session, "limit of 262144 values")]
    {
        let state = [&b"\x81\xa9LastIndex\x01"[..], &records].concat();
        write(&machine.home().join("s"), snapshot_file::write(&Meta::new(&state, 1, 1, 1), &state).unwrap());
        for verb in ["inspect", "restore"] {
            assert_contains(
                &run(&machine, &format!("{} corediscover snapshot {verb} s", cap.join(" ")), 1),
                &[limit],
            );
        }
    }
    assert_eq!(machine.request("PUT", "/v1/operator/import", &list).unwrap().0, 413);
}

#[test]
fn copy_fails_while_a_secret_that_consul_revoked_is_configured_in_the_new_cluster() {
    let acl = r#"acl { enabled = true, default_policy = "deny" }"#;
    let (old, new) =
        (Machine::agent("old", &["-server", "-bootstrap", "-hcl", acl]).started(), server("new", &[]));
    assert!(old.put("/v1/acl/bootstrap", &json!({ "BootstrapSecret": MANAGEMENT }).to_string()));
    let first = eventually(TIMEOUT, "the first token works", || read(&old, "acl/token/self"));
    create_token(&old, "-policy-name global-management");
    write(&new.home().join("consul.token"), WEB);
    run(&new, &migrate_from(&old), 0);
    run(&old, &format!("corediscover acl token delete -token {WEB} -id {}", first["AccessorID"]), 0);
    for _ in 0..2 {
        assert_contains(
            &run(&new, &format!("{} -token {WEB}", migrate_from(&old)), 1),
            &["acl.tokens.initial_management"],
        );
        eventually(TIMEOUT, "the secret returns", || read(&new, "acl/token/self"));
    }
}

#[test]
fn follower_reports_dns_without_a_token_and_a_write_just_before_consul_stops() {
    let (mut old, new) = (server("old", &[]), server("new", &[]));
    let mut following = start_following(&new, &format!("{} --follow", migrate_from(&old)));
    assert_contains(&follow_log(&new), &["resolves no service", "acl.tokens.dns"]);
    run(&old, "corediscover acl token update -id anonymous -templated-policy builtin/dns", 0);
    eventually(TIMEOUT, "DNS works", || new.dig(&["consul.service.consul"]).pop());
    assert_contains(
        &run(&new, &format!("{} --hold old", migrate_from(&old)), 0),
        &["to the new cluster now."],
    );

    run(&old, "corediscover kv put last 1", 0);
    old.stop();
    let _moved = Machine::agent("old", &["-retry-join", &new.address.to_string()]).started();
    let status = following.exit_code(TIMEOUT);
    let is_reported = status == Some(1) && follow_log(&new).contains("Consul's latest changes");
    assert!(is_reported || read(&new, "kv/last").is_some(), "{}", follow_log(&new));
}
