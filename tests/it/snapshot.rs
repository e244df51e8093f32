//! Tests saving and restoring snapshots of real clusters.

use std::os::unix::fs::PermissionsExt as _;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use crate::manual::lines;
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};

const EXTERNAL: &str =
    r#"{"Node": "ext", "Address": "10.9.8.7", "Service": {"Service": "mail", "Port": 25}}"#;

#[test]
fn cluster_restored_from_a_snapshot_serves_reads_and_writes() {
    let [save, restore, export, import, tree] = lines("Saving and restoring by hand");
    let server = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let join = server.address.to_string();
    let client = Machine::agent("m2", &["-retry-join", &join]).started();
    formed(&[&server, &client], 2);
    // This value is large enough that the restore is split over several Raft log entries.
    let large = "x".repeat(400_000);
    assert!(server.put("/v1/kv/large", &large) && server.put("/v1/kv/a", "1"));
    assert!(server.put("/v1/catalog/register", EXTERNAL));

    let (code, out, error) = client.types(&save);
    let file = client.home().join("backup.snap").display().to_string();
    assert!(code == 0 && out.starts_with("Saved and verified snapshot to index "), "{out}{error}");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let (code, out, _) = client.command(&["snapshot", "inspect", "-kvdetails", &file]);
    assert!(code == 0 && out.starts_with(" ID           ") && out.contains("\n KVS "), "{out}");

    assert!(server.put("/v1/kv/a", "2") && server.put("/v1/kv/b", "2"));
    assert!(server.put("/v1/catalog/deregister", r#"{"Node": "ext"}"#));
    let other = Machine::agent("m3", &["-server", "-bootstrap"]).started();
    formed(&[&other], 1);
    std::fs::copy(&file, other.home().join("backup.snap")).unwrap();
    for (machines, asked) in [(&[&server, &client][..], &client), (&[&other], &other)] {
        let (code, out, error) = asked.types(&restore);
        assert_eq!((code, out.as_str()), (0, "Restored snapshot\n"), "{error}");
        for machine in machines {
            assert_eq!(machine.read("/v1/kv/a?raw"), (200, b"1".to_vec()));
            assert_eq!(machine.read("/v1/kv/large?raw").1.len(), large.len());
            assert_eq!(machine.read("/v1/kv/b").0, 404);
            eventually(TIMEOUT, "the restored service resolves in DNS", || {
                (machine.dig(&["mail.service.consul"]) == ["10.9.8.7"]).then_some(())
            });
        }
        // Agents re-register anything that the snapshot lacks.
        formed(machines, machines.len());
        assert!(asked.put("/v1/kv/after", "3"));
        assert_eq!(asked.read("/v1/kv/after?raw"), (200, b"3".to_vec()));
    }

    assert!(client.put("/v1/kv/app/port", "6379"));
    for line in [export, import, tree] {
        let (code, out, error) = client.types(&line);
        assert_eq!(code, 0, "{line}: {out}{error}");
    }
    let backup = client.home().join("backup.json").display().to_string();
    let (code, _, error) = client.command(&["operator", "import", "-datacenter=other", &backup]);
    assert!(code == 1 && error.contains("No path to datacenter"), "{error}");
    let exported = std::fs::read_to_string(client.home().join("app.json")).unwrap();
    assert!(exported.contains("\"app/port\""), "{exported}");
}

#[test]
fn missing_or_invalid_snapshot_files_exit_with_status_1() {
    let dir = tempfile::tempdir().unwrap();
    let bad = dir.path().join("bad").display().to_string();
    write_atomic(bad.as_ref(), b"garbage\n", MODE_PRIVATE).unwrap();
    let nobody = Machine::agent("m1", &[]);
    for (arguments, want) in [
        (&["save"][..], "Missing FILE argument\n"),
        (&["save", "a", "b"], "Too many arguments (expected 1, got 2)\n"),
        (&["restore"], "Missing FILE argument\n"),
        (&["restore", "none"], "Error opening snapshot file: open none: no such file or directory\n"),
        (&["inspect", "none"], "Error opening snapshot file: open none: no such file or directory\n"),
        (&["inspect", &bad], "Error reading snapshot: failed to decompress snapshot: unexpected EOF\n"),
    ] {
        let (code, out, error) = nobody.command(&[&["snapshot"][..], arguments].concat());
        assert_eq!((code, out.as_str(), error.as_str()), (1, "", want), "{arguments:?}");
    }
}
