//! An agent that starts in the data directory of a Consul client.

use super::{MANAGEMENT, SNAPSHOT, read, run, server, write};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");

#[test]
fn agent_takes_over_the_id_registrations_and_token_of_a_consul_client_and_leaves_its_files() {
    let new = server("new", &[]);
    run(&new, &format!("corediscover snapshot restore {FIXTURES}/{SNAPSHOT}"), 0);
    let flags = [
        "-retry-join",
        &new.address.to_string(),
        "-hcl",
        "acl { enabled = true, enable_token_persistence = true }",
    ];
    let mut client = Machine::agent("client-1", &flags);
    let original = format!("{FIXTURES}/consul-1.7.3/client");
    run(&client, &format!("cp -r {original} data"), 0);
    client.start();
    let checks = eventually(TIMEOUT, "all checks are in the catalog", || {
        read(&new, "health/node/client-1")?.as_array().filter(|checks| checks.len() == 5).cloned()
    });
    let field =
        |id: &str, name: &str| checks.iter().find(|check| check["CheckID"] == id).unwrap()[name].clone();
    assert_eq!(
        [field("web-ttl", "Status"), field("web-ttl", "Output"), field("web-http", "Type")],
        ["passing", "alive", "http"]
    );
    assert_eq!(field("_service_maintenance:cache", "Notes"), "upgrade");
    let id = std::fs::read_to_string(format!("{original}/node-id")).unwrap();
    assert_eq!(read(&new, "catalog/service/web").unwrap()[0]["ID"], id);
    assert!(std::fs::read_to_string(client.data().join("acl.json")).unwrap().contains(MANAGEMENT));

    let has_web_after_restart = |client: &mut Machine| {
        client.stop();
        client.start();
        let own = eventually(TIMEOUT, "the agent responds", || read(client, "agent/self"));
        assert_eq!(own["Config"]["NodeID"], id);
        read(client, "agent/services").unwrap().get("web-1").is_some()
    };
    run(&client, "corediscover services deregister -id web-1", 0);
    // This is the record of the import in format 1.
    run(&client, &format!("cp {FIXTURES}/protocol-7/import.json data/corediscover"), 0);
    assert!(!has_web_after_restart(&mut client));
    run(&client, &format!("for name in $(ls {original}); do diff -r {original}/$name data/$name; done"), 0);
    run(&client, "corediscover maint -enable", 0);
    write(&client.data().join("serf/local.snapshot"), "Consul has run again");
    assert!(has_web_after_restart(&mut client));
    assert_eq!(read(&client, "agent/checks").unwrap().get("_node_maintenance"), None);

    run(&client, "rm data/acl-tokens.json", 0);
    write(&client.data().join("serf/local.snapshot"), "Consul has run without its token");
    assert!(has_web_after_restart(&mut client));
    assert!(!std::fs::read_to_string(client.data().join("acl.json")).unwrap().contains(MANAGEMENT));
}
