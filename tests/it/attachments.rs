//! Tests the routes for attachments on a server and a client with ACLs. The test sends the executor's heartbeat.

use corediscover_catalog::schedule::attachments::{AttachedFile, Attachments, BYTES_MAX, Content};
use corediscover_catalog::schedule::{
    ATTACHMENTS_PATH, CHANGES_PATH, IMAGES_PATH, MACHINE_PATH, PREVIOUS_PATH, SALTS_PATH, STATE_PATH,
    UNITS_PATH,
};
use serde_json::{Value, json};

use crate::acl::{MANAGEMENT, ask, manage};
use crate::acl_revocation::cluster;
use crate::support::machine::Machine;

const SECRET: &str = "db-password!";
const SECRET_BASE64: &str = "ZGItcGFzc3dvcmQh";

fn read(machine: &Machine, path: &str) -> Value {
    serde_json::from_str(&manage(machine, "GET", &format!("{path}?name=db.service"), &Value::Null)).unwrap()
}

fn status(machine: &Machine, token: &str, path: &str) -> u16 {
    ask(machine, token, "GET", &format!("{path}?name=db.service"), &Value::Null).unwrap().0
}

/// Assigns a plain unit to the client, and replaces it by one with attachments of nearly the maximum size.
fn submit(client: &Machine) -> Attachments {
    let report = json!({"MachineID": "1", "Inventory": {"Abilities": ["attachments", "images"]}});
    manage(client, "PUT", MACHINE_PATH, &json!({"Report": report}));
    let content = Content(SECRET.repeat((BYTES_MAX - 100) / SECRET.len()).into());
    let files = [("env".into(), AttachedFile { content, ..AttachedFile::default() })].into();
    let attachments = Attachments { salt: "s".repeat(32).into(), files, ..Attachments::default() };
    let unit = |version: u64, rules: &str| {
        let text = format!("[Service]\nExecStart=/usr/bin/docker run db\n{rules}");
        json!({"Name": "db.service", "Version": version, "Text": text})
    };
    let rules = format!("[X-Fleet]\nAttachFile=env\nAttachmentDigest={}", attachments.digest());
    let changes = json!([
        {"Put": {"Unit": unit(1, ""), "Desired": "launched", "Adopt": [client.name]}},
        {"Attach": attachments},
        {"Put": {"Unit": unit(2, &rules), "Desired": "launched", "Replaces": 1}},
    ]);
    manage(client, "PUT", CHANGES_PATH, &changes);
    attachments
}

#[test]
fn only_root_on_the_assigned_machine_receives_attachments() {
    let mut machines = cluster(1);
    let [server, client] = &mut machines[..] else { panic!("expected two machines") };
    // This level includes openraft's messages about each log entry.
    server.kill();
    server.append_flags(&["-log-level", "trace"]);
    server.start();
    let attachments = submit(client);
    assert_eq!(read(client, PREVIOUS_PATH)[0]["Version"], 1);
    assert_eq!(read(client, SALTS_PATH), json!({"db.service": attachments.salt}));
    assert_eq!(read(client, IMAGES_PATH), json!({"db:latest": null}));
    for path in [PREVIOUS_PATH, SALTS_PATH, IMAGES_PATH, ATTACHMENTS_PATH] {
        assert_eq!(status(client, "", path), 403, "{path}");
    }
    if rustix::process::geteuid().is_root() {
        assert_eq!(
            serde_json::from_value::<Attachments>(read(client, ATTACHMENTS_PATH)).unwrap(),
            attachments
        );
        assert_eq!(read(server, ATTACHMENTS_PATH), Value::Null);
    } else {
        assert_eq!(status(client, MANAGEMENT, ATTACHMENTS_PATH), 403);
    }

    let malformed = json!([{"Attach": {"Files": {"env": SECRET}}}]);
    let (code, refusal) = ask(client, MANAGEMENT, "PUT", CHANGES_PATH, &malformed).unwrap();
    assert_eq!(code, 400);
    let (code, output, errors) = server.types(&format!(
        "export CONSUL_HTTP_TOKEN={MANAGEMENT}; corediscover snapshot save saved && \
         corediscover snapshot inspect saved && corediscover operator export exported && cat exported"
    ));
    assert_eq!(code, 0, "{errors}");
    for (place, text) in [
        ("the refusal", refusal),
        ("the commands' output", output),
        ("the state", read(client, STATE_PATH).to_string()),
        ("the unit", read(client, UNITS_PATH).to_string()),
        ("a log", server.log() + &client.log()),
    ] {
        assert!(!text.contains(SECRET) && !text.contains(SECRET_BASE64), "{place} contains the secret");
    }
    client.stop();
    let grep =
        |machine: &Machine| machine.types(&format!("grep -rqF '{SECRET}' '{}'", machine.data().display())).0;
    assert_eq!([grep(server), grep(client)], [0, 1], "only the server stores the secret");
}
