//! Tests clusters of one or two machines: growing them, and recovering from the loss of the only server.

use crate::manual::lines;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

/// Starts one server and `clients` clients that join it.
fn one_server(clients: usize) -> Vec<Machine> {
    let mut machines = vec![Machine::agent("m1", &["-server", "-bootstrap-expect", "1"]).started()];
    let join = machines[0].address.to_string();
    for number in 2..=clients + 1 {
        machines.push(Machine::agent(&format!("m{number}"), &["-join", &join]).started());
    }
    formed(&machines.iter().collect::<Vec<_>>(), clients + 1);
    machines
}

/// Waits until the output of `status` contains `wanted`, and returns that output.
#[track_caller]
fn wait_for_status(machine: &Machine, wanted: &str) -> String {
    eventually(TIMEOUT, &format!("{}: status prints `{wanted}`", machine.name), || {
        let (_, text, _) = machine.command(&["status"]);
        text.contains(wanted).then_some(text)
    })
}

#[test]
fn status_suggests_the_command_to_grow_to_three_servers() {
    let machines = one_server(2);
    let text = wait_for_status(&machines[2], "1 server for 3 machines: ");
    let [three, _, _, _] = lines("One or two machines");
    assert!(text.contains(&format!("Run `{three}` for three servers")), "{text}");
    let (code, _, error) = machines[2].types(&three);
    assert_eq!(code, 0, "{error}");
    let text = wait_for_status(&machines[2], "3 voters, 1 may fail");
    assert!(!text.contains("for 3 machines"), "{text}");
}

#[test]
fn client_recovers_from_losing_the_only_server_and_imports_a_backup() {
    let mut machines = one_server(1);
    let client = machines.remove(1);
    let text = wait_for_status(
        &client,
        "m1 is the only server: without it, writes fail and the KV entries are unavailable",
    );
    assert!(
        text.contains("If m1 is lost for good, run `corediscover operator recover` on the other machine")
    );
    assert!(
        text.contains("`corediscover fleet backup FILE`") && text.contains("snapshot restore FILE`"),
        "{text}"
    );
    assert!(client.put("/v1/kv/app/port", "6379"));
    assert!(client.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#));
    let external = r#"{"Node": "printer", "Address": "10.9.9.9", "Service": {"Service": "print"}}"#;
    assert!(client.put("/v1/catalog/register", external));
    assert_eq!(client.types("corediscover operator export backup.json").0, 0);
    let catalog = || client.get("/v1/catalog/services?stale").map(|services| services.to_string());
    eventually(TIMEOUT, "the client has both services", || {
        catalog().filter(|names| names.contains("web") && names.contains("print"))
    });

    // Recovery is rejected while the server is reachable.
    let [_, look, recover, import] = lines("One or two machines");
    let refusal = client.types(&look).2;
    let (_, cluster) = refusal.split_once("operator recover --cluster ").unwrap();
    let cluster = &cluster[..36];
    assert!(refusal.contains("no KV entries") && refusal.contains("-force"), "{refusal}");
    assert!(refusal.contains("snapshot restore FILE"), "{refusal}");
    let recover = recover.replace("ID", cluster);
    let (code, _, error) = client.types(&recover);
    assert!(code == 1 && error.contains("nothing to recover"), "{error}");

    machines[0].kill();
    wait_for_status(&client, "Run `corediscover doctor` to see what to start, or how to recover ");
    let printed = eventually(TIMEOUT, "the client forms a successor cluster", || {
        let (code, text, _) = client.types(&recover);
        (code == 0).then_some(text)
    });
    assert!(printed.contains("operator import FILE"), "{printed}");
    assert_eq!(client.types(&import).0, 0);
    assert_eq!(client.read("/v1/kv/app/port?raw"), (200, b"6379".to_vec()));
    let names = catalog().unwrap();
    assert!(names.contains("web") && names.contains("print"), "{names}");

    // The lost server returns and joins the successor cluster.
    machines[0].start();
    eventually(TIMEOUT, "the old server joins the successor and archives its Raft log", || {
        machines[0].data().join("raft.retired-0").is_dir().then_some(())
    });
    eventually(TIMEOUT, "the old server reads the successor's KV entries", || {
        (machines[0].read("/v1/kv/app/port?raw") == (200, b"6379".to_vec())).then_some(())
    });
}
