//! Follows docs/monitoring.md on a secured cluster.

use std::fs;
use std::io::Write as _;

use crate::manual::{block, lines};
use crate::support::machine::{Machine, TIMEOUT, exchange};
use crate::support::{decode_output, eventually};

const ENCRYPT: &str = r#"encrypt = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=""#;
const METRICS: &str = "/v1/agent/metrics?format=prometheus";

#[test]
fn documented_token_reads_metrics_but_not_kv_entries() {
    let mut config = tempfile::Builder::new().suffix(".json").tempfile().unwrap();
    config.write_all(block("Scraping with Prometheus", "json").as_bytes()).unwrap();
    let path = config.path().to_str().unwrap();
    let flags = ["-server", "-bootstrap", "-secure", "-hcl", ENCRYPT, "-config-file", path];
    let machine = Machine::agent("m1", &flags).started();
    eventually(TIMEOUT, "the machine has its tokens", || {
        machine.get("/v1/operator/security").filter(|status| status["TokensReady"] == true)
    });

    let [policy, token] = lines("Scraping with Prometheus");
    for line in [policy, token] {
        // Under sudo, the command would find this file by itself.
        let mut command = machine.shell(&line.replace("sudo ", ""));
        command.env("CONSUL_HTTP_TOKEN_FILE", machine.data().join("tokens/root"));
        let (code, output, errors) = decode_output(&command.output().unwrap());
        assert_eq!(code, 0, "{line}: {output}{errors}");
    }

    // Prometheus sends the content of `credentials_file` as a bearer token.
    let secret = fs::read_to_string(machine.home().join("metrics.token")).unwrap();
    let bearer = format!("Authorization: Bearer {}\r\n", secret.trim());
    let get = |path: &str, headers: &str| exchange(machine.socket(8500), "GET", path, headers, b"", TIMEOUT);
    eventually(TIMEOUT, "the token reads the metrics", || {
        let (status, _, body) = get(METRICS, &bearer)?;
        (status == 200 && String::from_utf8_lossy(&body).contains("consul_server_isLeader")).then_some(())
    });
    assert_eq!(get(METRICS, "").unwrap().0, 403);
    assert_eq!(get("/v1/kv/secret", &bearer).unwrap().0, 403);
}
