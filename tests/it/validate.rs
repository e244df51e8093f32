//! Tests that `validate` finds the settings with which an agent would not start, and those that have no effect.

use crate::support::{decode_output, shell};

const WAN: &str = "server = true\nretry_join_wan = [\"127.0.0.2\"]";
const KEY: &str = r#"encrypt = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=""#;

/// The settings of a server with the certificate and the key of these roles.
fn tls(certificate: &str, key: &str) -> String {
    format!(
        "{WAN}\nverify_incoming = true\nverify_outgoing = true\nverify_server_hostname = true\n\
         ca_file = \"consul-agent-ca.pem\"\ncert_file = \"dc1-{certificate}-consul-0.pem\"\n\
         key_file = \"dc1-{key}-consul-0-key.pem\""
    )
}

#[test]
fn reports_what_would_stop_the_agent_and_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| decode_output(&shell(dir.path(), line).output().unwrap());
    for arguments in ["ca create", "cert create --server", "cert create -client"] {
        assert_eq!(run(&format!("corediscover tls {arguments}")).0, 0);
    }
    assert_eq!(run("mkdir data").0, 0);
    for (settings, wanted_code, message) in [
        (WAN, 1, "cannot use retry_join_wan"),
        (format!("{WAN}\n{KEY}").as_str(), 0, ""),
        ("secure = true", 1, "needs a cluster key"),
        (format!("secure = true\n{KEY}").as_str(), 0, ""),
        ("auto_encrypt { tls = true }", 1, "auto_encrypt.tls"),
        (tls("server", "server").as_str(), 0, ""),
        (tls("server", "client").as_str(), 1, "key"),
        (tls("missing", "server").as_str(), 1, "dc1-missing-consul-0.pem"),
        (tls("client", "client").as_str(), 0, "would not accept its certificate"),
        ("ports { https = 8501 }\ncert_file = \"none.pem\"\nkey_file = \"none.pem\"", 1, "none.pem"),
        ("enable_agent_tls_for_checks = true\nca_file = \"none.pem\"", 1, "none.pem"),
        ("ports { http = 8600 }", 1, "ports.dns and ports.http both use 127.0.0.1:8600"),
        (r#"recursors = ["127.0.0.1:8600"]"#, 1, "own DNS server"),
        (r#"check { name = "up" ttl = "5s" service_id = "web" }"#, 1, r#"ServiceID "web" does not exist"#),
    ] {
        let content = format!("data_dir = \"data\"\nbind_addr = \"127.0.0.1\"\n{settings}");
        let (code, _, errors) = run(&format!("echo '{content}' >agent.hcl; corediscover validate agent.hcl"));
        assert!(code == wanted_code && errors.contains(message), "{settings}: {code} {errors}");
    }
    // Without these capabilities, even root cannot read the key.
    let is_root = run("id -u").1 == "0\n";
    let prefix = if is_root { "setpriv --bounding-set=-dac_override,-dac_read_search" } else { "" };
    let content = format!("data_dir = \"data\"\nbind_addr = \"127.0.0.1\"\n{}", tls("server", "server"));
    let (code, _, errors) = run(&format!(
        "echo '{content}' >agent.hcl; chmod 0 *-key.pem; {prefix} corediscover validate agent.hcl"
    ));
    assert!(code == 0 && errors.contains("the certificates were not checked"), "{errors}");
    assert_eq!(run("ls -A data").1, "");
}

#[test]
fn warns_about_a_setting_until_it_takes_effect() {
    let dir = tempfile::tempdir().unwrap();
    let warnings = |settings: &str| {
        let content = format!("data_dir = \".\"\nbind_addr = \"127.0.0.1\"\n{settings}");
        let line = format!("echo '{content}' >agent.hcl; corediscover validate agent.hcl");
        let (code, _, errors) = decode_output(&shell(dir.path(), &line).output().unwrap());
        assert_eq!(code, 0, "{settings}: {errors}");
        errors
    };
    for (ignored, corrected, warning) in [
        (
            "acl { enable_key_list_policy = true }",
            "acl { enable_key_list_policy = true, enabled = true }",
            "`acl.enable_key_list_policy` has no effect",
        ),
        (
            r#"acl { tokens { initial_management = "secret" } }"#,
            r#"acl { enabled = true, tokens { initial_management = "secret" } }"#,
            "`acl.tokens.initial_management` has no effect",
        ),
        (
            r#"watches { type = "nodes", args = ["true"], http_handler_config { path = "http://127.0.0.1/" } }"#,
            r#"watches { type = "nodes", handler_type = "http", http_handler_config { path = "http://127.0.0.1/" } }"#,
            "no effect: watches.http_handler_config",
        ),
        (
            r#"addresses { dns = "unix:///run/dns.sock" }"#,
            r#"addresses { dns = "127.0.0.1" }"#,
            "DNS is not served on unix sockets",
        ),
    ] {
        let (before, after) = (warnings(ignored), warnings(corrected));
        assert!(before.contains(warning), "{ignored}: {before}");
        assert!(!after.contains(warning), "{corrected}: {after}");
    }
}

#[test]
fn the_hint_for_a_data_directory_in_the_unit_works() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| decode_output(&shell(dir.path(), line).output().unwrap());
    let (code, _, errors) = run(r#"echo 'bind_addr = "127.0.0.1"' >a.hcl; corediscover validate a.hcl"#);
    assert!(code == 1 && errors.contains("data_dir cannot be empty\nhint: "), "{errors}");
    let command = errors.split('`').find(|part| part.starts_with("echo ")).unwrap();
    let command = command.replace("/var/lib/corediscover", "data");
    assert_eq!(run(&format!("mkdir data; {command}; corediscover validate a.hcl flags.hcl")).0, 0);
}
