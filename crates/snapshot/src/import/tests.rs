//! Tests with a snapshot of Consul 1.7.3, and with records that only later releases write.

use corediscover_base::secret::Secret;
use corediscover_catalog::state::tables::acl::{AclAuthMethods, AclTokens};
use corediscover_catalog::state::tables::config_entries::ConfigEntries;
use corediscover_catalog::state::{Catalog, Command};
use serde_json::{Value, json};

use super::{NodeRows, Report, VALUES_MAX, agent_files, check, convert};
use crate::snapshot_file::{self, CONSUL};

const ID: &str = "aaaaaaaa-0000-4000-8000-000000000001";

fn state(records: &[(u8, Value)]) -> Vec<u8> {
    let mut bytes = rmp_serde::to_vec(&json!({ "LastIndex": 1 })).unwrap();
    for (number, record) in records {
        bytes.push(*number);
        bytes.extend(rmp_serde::to_vec(record).unwrap());
    }
    bytes
}

fn left_out(report: &Report) -> Vec<String> {
    report.left_out.iter().map(|item| format!("{} {}", item.kind, item.name).trim().to_owned()).collect()
}

#[test]
fn tokens_keep_their_expiration_time_and_prevent_a_new_bootstrap() {
    let catalog = snapshot_file::read(CONSUL).unwrap().catalog;
    let tokens = catalog.table::<AclTokens>();
    let token = tokens.with_secret(&Secret::from("33333333-3333-4333-8333-333333333333").hash()).unwrap();
    assert!(token.created_at / 1_000_000_000 > 1_700_000_000);
    assert_eq!(token.expires_at, Some(token.created_at + 60_000_000_000));
    assert_ne!(tokens.bootstrapped(), 0);
}

#[test]
fn config_entries_have_the_form_of_the_api() {
    let catalog = snapshot_file::read(CONSUL).unwrap().catalog;
    let entry = |kind, name| -> Value {
        serde_json::from_str(&catalog.table::<ConfigEntries>().get(kind, name).unwrap().content).unwrap()
    };
    assert_eq!(
        entry("service-resolver", "db"),
        json!({ "Kind": "service-resolver", "Name": "db", "ConnectTimeout": "15s" })
    );
    assert_eq!(
        entry("proxy-defaults", "global")["Config"],
        json!({ "protocol": "http", "limits": { "connections": 5 } })
    );
}

#[test]
fn jwt_auth_methods_are_imported_with_their_rules_and_other_types_are_named() {
    let rule = |id: &str, method| json!({ "ID": id, "AuthMethod": method, "BindType": "role", "BindName": "ci", "BindVars": null });
    let config = json!({ "JWKSURL": "http://127.0.0.1:4646/keys", "ClockSkewLeeway": 0.0 });
    let (catalog, report) = convert(&*state(&[
        (25, rule(ID, "nomad")),
        (25, rule(&ID.replace('1', "2"), "k8s")),
        (27, json!({ "Name": "nomad", "Type": "jwt", "MaxTokenTTL": 300_000_000_000_u64, "Config": config })),
        (27, json!({ "Name": "k8s", "Type": "kubernetes", "Config": {} })),
    ]))
    .unwrap();
    assert_eq!(left_out(&report), ["ACLAuthMethod k8s", "ACLBindingRule k8s/ci"]);
    assert_eq!(catalog.table::<AclAuthMethods>().rule(ID).unwrap().auth_method, "nomad");
}

#[test]
fn token_is_left_out_together_with_a_policy_that_may_restrict_it() {
    let (catalog, report) = convert(&*state(&[
        (17, json!({ "AccessorID": ID, "SecretID": "s3cret", "Policies": [{ "ID": ID }] })),
        (19, json!({ "ID": ID, "Name": "new", "Rules": "key \"a\" { policy = \"forbid\" }" })),
        (4, json!({ "ID": "s3cret", "Name": "old" })),
    ]))
    .unwrap();
    assert_eq!(left_out(&report), ["ACL old", "ACLPolicy new", &format!("ACLToken {ID}")]);
    assert_eq!(report.left_out_ids, [ID.to_owned()].into());
    assert_eq!(catalog.table::<AclTokens>().all().count(), 0);
    assert!(!format!("{report:?}").contains("s3cret"));
}

#[test]
fn namespaces_peers_proxies_and_unknown_types_are_skipped_and_named() {
    let proxy = json!({ "Kind": "connect-proxy", "ID": "sidecar", "Service": "sidecar" });
    let (catalog, report) = convert(&*state(&[
        (0, json!({ "Node": "far", "Address": "10.0.0.1", "PeerName": "east" })),
        (0, json!({ "Node": "near", "Address": "10.0.0.2", "Service": proxy })),
        (64, json!({ "Name": "team" })),
        (2, json!({ "Key": "a", "Namespace": "team" })),
        (2, json!({ "Key": "b", "Namespace": "default" })),
    ]))
    .unwrap();
    assert_eq!(left_out(&report), ["KVS a", "Register far", "Register near/sidecar", "Unknown(64) team"]);
    assert_eq!((catalog.kv_count(), catalog.node_count(), catalog.service_count()), (1, 1, 0));
}

#[test]
fn truncated_oversized_and_deeply_nested_records_are_errors() {
    let whole = state(&[(2, json!({ "Key": "a", "Value": "b" }))]);
    for end in state(&[]).len() + 1..whole.len() {
        assert!(
            convert(&whole[..end]).unwrap_err().to_string().contains("at byte 12 of state.bin is damaged")
        );
    }
    let large = state(&[(2, json!({ "Key": "a", "Value": "b".repeat(9 << 20) }))]);
    assert!(convert(&*large).unwrap_err().to_string().contains("limit of 8 MiB"));
    assert!(convert(&*[state(&[]), vec![0x91; 100_000]].concat()).is_err());
}

#[test]
fn commands_that_control_the_cluster_cannot_be_imported() {
    for command in
        [Command::Protocol { number: 99 }, Command::Batch(Vec::new()), Command::KvReap { before: 1 }]
    {
        assert!(check(&Catalog::default(), &command).is_err(), "{command}");
    }
}

#[test]
fn key_that_ends_with_its_session_does_not_become_permanent() {
    let session = (3, json!({ "ID": ID, "Behavior": "delete" }));
    let (catalog, report) =
        convert(&*state(&[session, (2, json!({ "Key": "leader", "Session": ID }))])).unwrap();
    assert_eq!(left_out(&report), ["KVS leader", "Session"]);
    assert_eq!((catalog.kv_count(), report.locks.len()), (0, 1));
}

#[test]
fn policy_name_may_have_one_slash() {
    for (name, is_valid) in [("team/web", true), ("a/b/c", false), ("/a", false), ("builtin/a", false)] {
        let (_, report) = convert(&*state(&[(19, json!({ "ID": ID, "Name": name }))])).unwrap();
        assert_eq!(report.left_out.is_empty(), is_valid, "{name}");
    }
}

#[test]
fn default_port_is_used_and_named_ports_are_kept_from_every_source() {
    let ports = json!([{ "Name": "admin", "Port": 81 }, { "Name": "http", "Port": 80, "Default": true }]);
    let row = json!({ "ID": "web", "Service": "web", "Port": 0, "Ports": ports });
    let record = json!({ "Node": "ext", "Address": "10.0.0.1", "Service": row });
    let (catalog, report) = convert(&*state(&[(0, record.clone())])).unwrap();
    let listed = NodeRows::from_listing(&json!({ "Node": "ext", "Services": [row] })).unwrap();
    for service in [
        &*catalog.node("ext").unwrap().services["web"],
        listed.services["web"].service.as_ref().unwrap(),
        &agent_files::service(&record).unwrap().service,
    ] {
        assert_eq!((service.port, service.tagged_addresses["port_admin"].port), (80, 81));
    }
    assert_eq!(left_out(&report), ["Field ext/web"]);
    assert_eq!(agent_files::warnings(&record), [report.left_out[0].reason.clone()]);
}

#[test]
fn unknown_fields_with_a_value_and_newer_releases_are_reported() {
    let server = |node, version| {
        let service = json!({ "ID": "consul", "Service": "consul", "Meta": { "version": version } });
        (0, json!({ "Node": node, "Address": "10.0.0.1", "Service": service }))
    };
    let (catalog, report) = convert(&*state(&[
        server("old", "1.9.17"),
        server("new", "2.0.1"),
        (0, json!({ "Node": "old", "Service": { "ID": "web", "Service": "web", "Zone": "s3cret" } })),
        (2, json!({ "Key": "a", "Lease": 5 })),
        (2, json!({ "Key": "b", "Lease": 0, "Owner": { "Name": "" } })),
        (19, json!({ "ID": ID, "Name": "app", "Networks": ["s3cret"] })),
    ]))
    .unwrap();
    assert_eq!(left_out(&report), ["Field app", "Field a", "Field old/web", "Version new"]);
    assert_eq!(catalog.kv_count(), 2);
    assert!(!format!("{report:?}").contains("s3cret"));
    let recorded = snapshot_file::read(CONSUL).unwrap().consul.unwrap();
    assert_eq!(recorded.left_out.iter().find(|item| ["Field", "Version"].contains(&&*item.kind)), None);
}

#[test]
fn long_lists_and_names_that_many_locks_repeat_exceed_a_limit() {
    let list = state(&[(3, json!({ "Checks": vec![0; VALUES_MAX] }))]);
    assert!(convert(&*list).unwrap_err().to_string().contains("limit of 262144 values"));
    let mut records = vec![(3, json!({ "ID": ID, "Name": "a".repeat(1 << 20) }))];
    records.resize(100, (2, json!({ "Key": "a", "Session": ID })));
    assert!(convert(&*state(&records)).unwrap_err().to_string().contains("limit of 256 MiB"));
}
