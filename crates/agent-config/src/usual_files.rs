//! Tests with typical Consul configurations from packages, documentation and configuration management tools.
//! Each must either start an agent or be rejected for an unsupported feature.

use corediscover_base::configuration::table::Support;
use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use crate::{Dialect, Fragment, KEYS, Settings, parse_file, remember_protection};

/// The file from the distribution packages, edited to configure a server.
const PACKAGE: &str = r#"
# A server.
datacenter = "my-dc-1"
data_dir = "/opt/consul"
client_addr = "0.0.0.0"
ui_config{
  enabled = true
}
server = true
bind_addr = "127.0.0.1"
bootstrap_expect=3
retry_join = ["server-1.example"]
"#;

/// The Ansible role's defaults for a server, without the gossip key that the role adds.
const ANSIBLE: &str = r#"{
    "addresses": {"dns": "127.0.0.1", "grpc": "127.0.0.1", "http": "127.0.0.1", "https": "127.0.0.1"},
    "advertise_addr": "127.0.0.1", "advertise_addr_wan": "127.0.0.1", "bind_addr": "127.0.0.1",
    "autopilot": {"cleanup_dead_servers": false, "last_contact_threshold": "200ms", "max_trailing_logs": 250,
        "server_stabilization_time": "10s"},
    "bootstrap": false, "bootstrap_expect": 3, "client_addr": "127.0.0.1", "data_dir": "/opt/consul",
    "datacenter": "dc1", "disable_update_check": false, "domain": "consul",
    "enable_local_script_checks": false, "enable_script_checks": false, "enable_syslog": false,
    "syslog_facility": "local0", "log_file": "/var/log/consul/consul.log", "log_level": "INFO",
    "log_rotate_bytes": 0, "log_rotate_duration": "24h", "log_rotate_max_files": 0, "node_name": "one",
    "performance": {"leave_drain_time": "5s", "raft_multiplier": 1, "rpc_hold_timeout": "7s"},
    "ports": {"dns": 8600, "grpc": -1, "http": 8500, "https": -1, "serf_lan": 8301, "serf_wan": 8302, "server": 8300},
    "raft_protocol": 3, "retry_interval": "30s", "retry_interval_wan": "30s", "retry_join": ["127.0.0.2"],
    "retry_max": 0, "retry_max_wan": 0, "server": true, "translate_wan_addrs": false, "ui_config": {"enabled": true}
}"#;

/// The Ansible role's defaults for a client, with the ports and addresses of old Consul releases.
const ANSIBLE_CLIENT: &str = r#"{
    "node_name": "two", "datacenter": "dc1", "domain": "consul", "data_dir": "/var/consul", "server": false, "ui": true,
    "performance": {"raft_multiplier": 1, "leave_drain_time": "5s", "rpc_hold_timeout": "7s"}, "raft_protocol": 1,
    "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1", "enable_syslog": false, "log_level": "INFO",
    "addresses": {"dns": "127.0.0.1", "http": "127.0.0.1", "https": "127.0.0.1", "rpc": "127.0.0.1"},
    "ports": {"dns": 8600, "http": 8500, "https": -1, "rpc": 8400, "serf_lan": 8301, "serf_wan": 8302, "server": 8300},
    "retry_interval": "30s", "retry_join": ["127.0.0.2"], "retry_max": 0
}"#;

/// The Chef cookbook's defaults.
const CHEF: &str = r#"{
    "ca_file": "/etc/consul/ssl/CA/ca.crt", "cert_file": "/etc/consul/ssl/certs/consul.crt",
    "key_file": "/etc/consul/ssl/private/consul.key", "client_addr": "127.0.0.1", "bind_addr": "127.0.0.1",
    "data_dir": "/var/lib/consul", "verify_incoming": false, "verify_outgoing": false,
    "ports": {"dns": 8600, "http": 8500, "rpc": 8400, "serf_lan": 8301, "serf_wan": 8302, "server": 8300}
}"#;

/// The example from the Puppet module.
const PUPPET: &str = r#"{
    "bootstrap_expect": 1, "data_dir": "/opt/consul", "datacenter": "east-aws", "log_level": "INFO",
    "node_name": "server", "server": true, "ui_dir": "/opt/consul/ui", "client_addr": "127.0.0.1",
    "bind_addr": "127.0.0.1", "watches": [], "acl_datacenter": ""
}"#;

/// The files that the Puppet module writes for a service, a check and a watch.
const PUPPET_PARTS: [&str; 3] = [
    r#"{"service": {"checks": [{"http": "http://127.0.0.1:42/status", "interval": "5s"}], "enable_tag_override": false,
        "id": "redis", "name": "redis", "port": 6379, "tags": ["master"]}}"#,
    r#"{"check": {"id": "ssh", "interval": "30s", "name": "ssh", "tcp": "127.0.0.1:22"}}"#,
    r#"{"watches": [{"handler": "/usr/bin/notify", "passingonly": true, "service": "redis", "tag": "master",
        "type": "service"}]}"#,
];

/// The server example from Consul's documentation, without its security settings.
const SERVER: &str = r#"
node_name  = "consul-server"
server     = true
bootstrap  = true
datacenter = "dc1"
data_dir   = "consul/data"
bind_addr  = "127.0.0.1"
ui_config { enabled = true }
addresses { http = "0.0.0.0" }
connect   { enabled = true }
"#;

/// The client example from Consul's documentation.
const CLIENT: &str = r#"
node_name  = "consul-client"
server     = false
datacenter = "dc1"
data_dir   = "/opt/consul"
log_level  = "INFO"
bind_addr  = "127.0.0.1"
retry_join = ["consul-server"]
telemetry { statsite_address = "127.0.0.1:2180" }
watches    = [{ type = "checks" handler = "/usr/bin/health-check-handler.sh" }]
service {
  id      = "dns"
  name    = "dns"
  tags    = ["primary"]
  address = "localhost"
  port    = 8600
  check {
    id       = "dns"
    name     = "Consul DNS TCP on port 8600"
    tcp      = "localhost:8600"
    interval = "10s"
    timeout  = "1s"
  }
}
"#;

fn with(text: &str, more: &str) -> String {
    format!("{}, {more}}}", text.trim_end().trim_end_matches('}'))
}

/// Returns all errors from parsing and validating a file.
fn errors(dialect: Dialect, text: &str) -> Vec<String> {
    let settings = parse_file("a", dialect, text).and_then(|fragment| Settings::check(fragment, "host"));
    let Err(error) = settings else { return Vec::new() };
    let message = format!("{error:#}");
    let listed: Vec<String> =
        message.lines().filter_map(|line| Some(line.strip_prefix("\t* ")?.to_owned())).collect();
    if listed.is_empty() { vec![message] } else { listed }
}

#[test]
fn typical_configurations_are_accepted_unless_they_use_unsupported_keys() {
    let encrypt =
        r#""encrypt": "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=", "encrypt_verify_incoming": true"#;
    let acl = r#""acl": {"enabled": true, "default_policy": "deny", "tokens": {"agent": "x"}}"#;
    let old_acl = r#""acl_datacenter": "dc1", "acl_default_policy": "allow", "acl_ttl": "30s""#;
    let acl_off = r#""acl": {"enabled": false, "default_policy": "deny"}, "acl_datacenter": "dc1""#;
    let tls =
        r#""tls": {"defaults": {"ca_file": "ca.pem", "verify_incoming": true, "verify_outgoing": true}}"#;
    for (dialect, text, refused) in [
        (Dialect::Hcl, PACKAGE.to_owned(), &[][..]),
        (Dialect::Json, ANSIBLE.to_owned(), &[]),
        (Dialect::Json, ANSIBLE_CLIENT.to_owned(), &[]),
        (Dialect::Json, with(ANSIBLE, encrypt), &[]),
        (Dialect::Json, with(ANSIBLE, old_acl), &[]),
        (Dialect::Json, CHEF.to_owned(), &[]),
        (Dialect::Json, PUPPET.to_owned(), &[]),
        (Dialect::Json, with(CHEF, acl), &[]),
        (Dialect::Json, with(CHEF, acl_off), &[]),
        (Dialect::Json, with(CHEF, r#""http_config": {"block_endpoints": ["/v1/agent/force-leave"]}"#), &[]),
        (Dialect::Json, with(CHEF, tls), &[]),
        (Dialect::Json, with(CHEF, r#""reap": true, "serf_wan_bind": "127.0.0.1""#), &[]),
        (
            Dialect::Json,
            with(CHEF, r#""retry_join_ec2": {"tag_key": "role", "tag_value": "consul"}"#),
            &["retry_join_ec2 is not supported: list the addresses in `retry_join`"],
        ),
        (Dialect::Hcl, SERVER.to_owned(), &[]),
        (Dialect::Hcl, CLIENT.to_owned(), &[]),
    ] {
        let errors = errors(dialect, &text);
        let are_right = errors.iter().zip(refused).all(|(error, words)| error.contains(words));
        assert!(errors.len() == refused.len() && are_right, "{text}\n{errors:#?}");
    }
}

#[test]
fn service_check_and_watch_files_produce_no_warnings() {
    for text in PUPPET_PARTS {
        let fragment = parse_file("a", Dialect::Json, text).unwrap();
        assert_eq!(fragment.warnings, [""; 0], "{text}");
        assert_eq!(fragment.services.len() + fragment.checks.len() + fragment.watches.len(), 1, "{text}");
    }
}

#[test]
fn security_settings_that_were_ignored_since_release_0_1_prevent_a_start() {
    for (block, key) in [("acl", "enabled"), ("auto_encrypt", "tls")] {
        let dir = tempfile::tempdir().unwrap();
        let settings = |is_on: bool| {
            let text = format!(r#"{{"{block}": {{"{key}": {is_on}}}, "bind_addr": "127.0.0.1"}}"#);
            let data_dir = Some(dir.path().to_owned());
            let fragment = parse_file("a", Dialect::Json, &text).unwrap();
            Settings::check(fragment.merge(Fragment { data_dir, ..Fragment::default() }), "host").unwrap()
        };
        let write = |file: &str, text: &str| {
            write_atomic(&dir.path().join(file), text.as_bytes(), MODE_PRIVATE).unwrap();
        };
        let (open, secured) = (settings(false), settings(true));
        for file in ["peers.json", "incarnation"] {
            assert!(secured.refuse_ignored_protection().is_ok(), "without {file}");
            write(file, "");
        }
        let error = secured.refuse_ignored_protection().unwrap_err();
        assert!(format!("{error:#}").contains(&format!("sets {block}.{key}, which")), "{error:#}");
        write("protection", "ignored\n");
        assert!(secured.refuse_ignored_protection().is_err(), "release 0.5 has ignored it too");

        open.refuse_ignored_protection().unwrap();
        remember_protection(&open);
        secured.refuse_ignored_protection().unwrap();
    }
}

#[test]
fn every_supported_key_is_parsed() {
    for (key, support) in KEYS.iter().filter(|(_, support)| *support == Support::Works) {
        let whole =
            key.rsplit('.').fold(serde_json::json!("10s"), |inner, name| serde_json::json!({ name: inner }));
        let message = parse_file("a", Dialect::Json, &whole.to_string()).err().map(|error| error.to_string());
        assert!(message.is_none_or(|message| !message.contains("invalid config key")), "{key}: {support:?}");
    }
    let mut names: Vec<&str> = KEYS.iter().map(|(key, _)| *key).collect();
    names.sort_unstable();
    assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "a key has two rows");
}

/// Parses a service file and formats its errors, its warnings, or else its definitions.
fn describe(text: &str) -> String {
    match parse_file("web.json", Dialect::Json, text) {
        Err(error) => format!("{error:#}"),
        Ok(fragment) if !fragment.warnings.is_empty() => fragment.warnings.join("\n"),
        Ok(fragment) => {
            let services =
                fragment.services.iter().map(|definition| format!("{:?}", definition.service().unwrap()));
            let checks =
                fragment.checks.iter().map(|definition| format!("{:?}", definition.check().unwrap()));
            services.chain(checks).collect()
        }
    }
}

#[test]
fn service_files_are_parsed_leniently_or_rejected_with_line_and_key() {
    for (text, words) in [
        (
            r#"{"service":{"name":"web","port":80,"check":{"id":"web-up","ttl":"1m"}}}"#,
            "check_id: \"web-up\"",
        ),
        (r#"{"Service":{"Name":"web","Port":"80","Tags":"a"}}"#, "tags: [\"a\"]"),
        (r#"{"service":{"name":"web","meta":[{"a":1}]}}"#, "meta: {\"a\": \"1\"}"),
        (
            r#"{"services":[{"name":"web","checks":{"http":"http://h/","interval":"10s","header":{"A":"b"}}}]}"#,
            "{\"A\": [\"b\"]}",
        ),
        (r#"{"check":{"id":"up","ttl":"30s"}}"#, "name: \"up\""),
        (
            "{\"service\":{\"name\":\"web\",\n\"prot\":80}}",
            "line 2: service \"web\": invalid config key service.prot",
        ),
        (
            "{\"service\":{\"name\":\"web\",\n\"port\":\"x\"}}",
            "line 2: service \"web\": service.port: expected a whole number, got \"x\"",
        ),
        (
            "{\"check\":{\"name\":\"up\",\"http\":\"http://h/\",\n\"interval\":10}}",
            "line 2: check \"up\": check.interval: 10 is not a duration: write \"10s\"",
        ),
        (
            "{\"service\":{\"name\":\"web\",\n\"check\":{\"ttl\":30}}}",
            "service.check.ttl: 30 is not a duration: write \"30s\"",
        ),
        (r#"{"service":{"name":"web","port":70000}}"#, "line 1: service \"web\": Invalid service port 70000"),
        (
            r#"{"enable_script_checks":true,"check":{"name":"up","args":"true","interval":"1s"}}"#,
            "Script { args: [\"true\"] }",
        ),
        (
            r#"{"service":{"name":"web","connect":{"nativ":true}}}"#,
            "unknown key service.connect.nativ is ignored",
        ),
        (
            r#"{"service":{"name":"web","connect":{"sidecar_service":{}}}}"#,
            "service \"web\": service.connect.sidecar_service has no effect: there are no sidecar proxies; only Connect-native services are supported",
        ),
        (
            r#"{"service":{"name":"p","kind":"connect-proxy","port":1,"proxy":{"destination_service_name":"web"}}}"#,
            "kind: \"connect-proxy\"",
        ),
        (
            "{\"service\":{\"name\":\"p\",\n\"proxy\":{\"destination\":\"web\"}}}",
            "line 2: service \"p\": invalid config key service.proxy.destination",
        ),
        (r#"{"service":{"name":"web"},"service":{"name":"db"}}"#, "duplicate key \"service\""),
        (r#"{"service":{"name":"web","check":[{"ttl":"1s"},{"ttl":"2s"}]}}"#, "use `checks` for a list"),
    ] {
        let message = describe(text);
        assert!(message.contains(words), "{text}\n{message}");
    }
}
