//! Tests for parsing, merging and validating configurations.

use std::path::PathBuf;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use crate::{Dialect, Fragment, HttpAddress, PEERS_FILE, Settings, parse_file, read_paths};

fn valid() -> Fragment {
    Fragment {
        data_dir: Some(PathBuf::from("/data")),
        bind_addr: Some("127.0.0.1".to_owned()),
        ..Fragment::default()
    }
}

#[track_caller]
fn refused(fragment: Fragment, text: &str) {
    let error = Settings::check(valid().merge(fragment), "host").unwrap_err();
    assert!(error.chain().any(|cause| cause.to_string() == text), "{error:?}");
}

#[test]
fn defaults_match_consul() {
    let settings = Settings::check(valid(), "host").unwrap();
    assert_eq!((settings.node_name.as_str(), settings.datacenter.as_str()), ("host", "dc1"));
    assert_eq!((settings.ports.dns, settings.ports.http), (Some(8600), Some(8500)));
    assert_eq!(settings.http, [HttpAddress::Ip([127, 0, 0, 1].into())]);
    assert!(!settings.server && settings.leaves_on(corediscover_host::tasks::StopRequest::Terminate, false));
}

#[test]
fn errors_use_consuls_wording() {
    let fragment = Fragment::default;
    refused(Fragment { data_dir: Some(PathBuf::new()), ..fragment() }, "data_dir cannot be empty");
    refused(
        Fragment { bootstrap_expect: Some(3), ..fragment() },
        "'bootstrap_expect > 0' requires 'server = true'",
    );
    refused(Fragment { bootstrap: Some(true), ..fragment() }, "'bootstrap = true' requires 'server = true'");
    refused(
        Fragment { bootstrap: Some(true), bootstrap_expect: Some(3), server: Some(true), ..fragment() },
        "'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive",
    );
    refused(
        Fragment { bootstrap_expect: Some(-1), ..fragment() },
        "bootstrap_expect cannot be -1. Must be greater than or equal to zero",
    );
    refused(
        Fragment { advertise_addr: Some("0.0.0.0".to_owned()), ..fragment() },
        "Advertise address cannot be 0.0.0.0, :: or [::]",
    );
    refused(Fragment { node_name: Some(" ".to_owned()), ..fragment() }, "node_name cannot be empty");
    refused(
        Fragment { datacenter: Some("d c".to_owned()), ..fragment() },
        "datacenter can only contain lowercase alphanumeric, - or _ characters.",
    );
}

#[test]
fn files_are_strict_about_names_and_tolerant_about_types() {
    let text = r#"{"ports": {"http": "18500", "dns": -1}, "recursors": "8.8.8.8", "server": "true",
        "dns_config": {"service_ttl": {"web": "5s"}}, "service": {"name": "web"}, "disable_update_check": true}"#;
    let fragment = parse_file("a.json", Dialect::Json, text).unwrap();
    assert_eq!((fragment.port_http, fragment.port_dns, fragment.server), (Some(18500), Some(-1), Some(true)));
    assert_eq!((fragment.recursors.len(), fragment.services.len(), fragment.warnings.len()), (1, 1, 1));
    let error = parse_file("a.json", Dialect::Json, r#"{"foo": 1}"#).unwrap_err();
    assert_eq!(
        error.to_string(),
        "failed to parse a.json: 1 error occurred:\n\t* line 1: invalid config key foo\n"
    );
    assert!(parse_file("a.json", Dialect::Json, "{").unwrap_err().to_string().starts_with("hint: "));
}

#[test]
fn later_sources_replace_scalars_and_append_to_lists() {
    let file =
        parse_file("a.json", Dialect::Json, r#"{"node_name": "a", "retry_join": ["10.0.0.1"]}"#).unwrap();
    let flags = Fragment {
        node_name: Some("b".to_owned()),
        retry_join: vec!["10.0.0.2".to_owned()],
        ..Fragment::default()
    };
    let merged = file.merge(flags);
    assert_eq!((merged.node_name.as_deref(), merged.retry_join.len()), (Some("b"), 2));
}

#[test]
fn limits_default_to_consuls_and_are_configurable() {
    let defaults = Settings::check(valid(), "host").unwrap();
    assert_eq!((defaults.http_connections_per_client, defaults.kv_value_bytes), (Some(200), 524_288));
    let text = r#"{"limits": {"http_max_conns_per_client": 5, "kv_max_value_size": 1000, "rpc_rate": 3}}"#;
    let fragment = parse_file("a.json", Dialect::Json, text).unwrap();
    assert_eq!(fragment.warnings, ["a.json: these keys have no effect: limits.rpc_rate"]);
    let settings = Settings::check(valid().merge(fragment), "host").unwrap();
    assert_eq!((settings.http_connections_per_client, settings.kv_value_bytes), (Some(5), 1000));
    let fresh = parse_file("a.json", Dialect::Json, r#"{"dns_config": {"allow_stale": false}}"#).unwrap();
    assert_eq!(fresh.warnings, ["a.json: these keys have no effect: dns_config.allow_stale"]);
    let mesh =
        parse_file("a.json", Dialect::Json, r#"{"tls": {"grpc": {"verify_incoming": true}}}"#).unwrap();
    assert_eq!(mesh.warnings, ["a.json: these keys have no effect: tls.grpc (there is no gRPC port)"]);
    let off = parse_file("a.json", Dialect::Json, r#"{"limits": {"http_max_conns_per_client": 0}}"#).unwrap();
    assert_eq!(Settings::check(valid().merge(off), "host").unwrap().http_connections_per_client, None);
    let error = parse_file("a.json", Dialect::Json, r#"{"limits": {"http_max_cons": 5}}"#).unwrap_err();
    assert!(error.to_string().contains("invalid config key limits.http_max_cons"), "{error:#}");
    let large = Fragment { limits_kv_max_value_size: Some(5 << 20), ..Fragment::default() };
    refused(large, "limits.kv_max_value_size cannot be 5242880");
}

#[test]
fn zero_recursor_timeout_means_the_default() {
    for (time, seconds) in [("0s", 2), ("5s", 5)] {
        let text = format!(r#"{{"dns_config": {{"recursor_timeout": "{time}"}}}}"#);
        let fragment = parse_file("a.json", Dialect::Json, &text).unwrap();
        let settings = Settings::check(valid().merge(fragment), "host").unwrap();
        assert_eq!(settings.recursor_timeout.as_secs(), seconds, "{time}");
    }
}

#[test]
fn log_telemetry_and_http_rules_are_read_and_checked() {
    let text = r#"{"log_json": true, "log_file": "/var/log/", "log_rotate_bytes": 1000, "log_rotate_max_files": -1,
        "telemetry": {"prometheus_retention_time": "60s", "prefix_filter": ["-consul.http"], "statsd_address": ""},
        "http_config": {"response_headers": {"X-Rack": "r1"}, "allow_write_http_from": ["127.0.0.0/8"]},
        "unix_sockets": {"mode": "0770", "group": ""}, "max_query_time": "1m", "enable_syslog": "", "log_rotate_duration": ""}"#;
    let fragment = parse_file("a.json", Dialect::Json, text).unwrap();
    let settings = Settings::check(valid().merge(fragment), "host").unwrap();
    let file = settings.log.file.unwrap();
    assert_eq!((settings.log.json, file.bytes_max, file.kept_max), (true, Some(1000), Some(0)));
    assert_eq!((file.age_max.as_secs(), settings.log.syslog), (24 * 60 * 60, None));
    let telemetry = settings.telemetry;
    assert_eq!((telemetry.prometheus, telemetry.statsd), (true, None));
    assert_eq!(telemetry.filter, [("consul.http".to_owned(), false)]);
    let rules = settings.http_rules;
    assert_eq!((rules.response_headers["X-Rack"].as_str(), rules.writers.len()), ("r1", 1));
    assert_eq!((rules.sockets.mode, rules.sockets.group), (Some(0o770), None));
    assert_eq!((rules.wait, rules.wait_max.map(|time| time.as_secs())), (None, Some(60)));
    let error = |text| {
        let fragment = parse_file("a.json", Dialect::Json, text).unwrap();
        format!("{:#}", Settings::check(valid().merge(fragment), "host").unwrap_err())
    };
    let filter = error(r#"{"telemetry": {"prefix_filter": ["consul.http"]}}"#);
    assert!(filter.contains("must begin with either '+' or '-': \"consul.http\""), "{filter}");
    let network = error(r#"{"http_config": {"allow_write_http_from": ["everywhere"]}}"#);
    assert!(network.contains("http_config.allow_write_http_from takes CIDR networks"), "{network}");
    let host = error(r#"{"http_config": {"allowed_hosts": ["ui.test:8500"]}}"#);
    assert!(host.contains("http_config.allowed_hosts: `ui.test:8500` is not a host name"), "{host}");
}

#[test]
fn hcl_and_json_give_the_same_settings() {
    let hcl = r#"
        server = true
        node_name = "a"
        ports { dns = "53" }
        dns_config { soa { min_ttl = 3 } }
        service {
          name = "web"
          checks { id = "up" ttl = "10s" }
        }
        service { name = "db" }
    "#;
    let json = r#"{"server": true, "node_name": "a", "ports": {"dns": "53"}, "dns_config": {"soa": {"min_ttl": 3}},
        "services": [{"name": "web", "checks": [{"id": "up", "ttl": "10s"}]}, {"name": "db"}]}"#;
    let read = |dialect, text| {
        let mut fragment = parse_file("a", dialect, text).unwrap();
        let services: Vec<_> =
            fragment.services.drain(..).map(|service| service.service().unwrap()).collect();
        (fragment, services)
    };
    let (fragment, services) = read(Dialect::Hcl, hcl);
    assert_eq!((fragment, services.clone()), read(Dialect::Json, json));
    assert_eq!((services.len(), services[0].checks[0].check_id.as_str()), (2, "up"));
    // HCL 1 parses a file that begins with a brace as JSON.
    assert_eq!(read(Dialect::Hcl, &format!("\n {json}")).1, services);
}

#[test]
fn omitted_weight_defaults_to_one() {
    for (text, want) in
        [("passing = 5", (5, 1)), ("warning = 2", (1, 2)), ("passing = 5 warning = 0", (5, 0)), ("", (1, 1))]
    {
        let text = format!("service {{ name = \"web\" weights {{ {text} }} }}");
        let fragment = parse_file("a.hcl", Dialect::Hcl, &text).unwrap();
        let weights = fragment.services[0].service().unwrap().service.weights;
        assert_eq!((weights.passing, weights.warning), want, "{text}");
    }
}

#[test]
fn errors_in_hcl_name_file_line_and_column() {
    let message = |text| format!("{:#}", parse_file("a.hcl", Dialect::Hcl, text).unwrap_err());
    assert!(
        message("server = yes")
            .contains("failed to parse a.hcl: line 1, column 10: this word is not a value")
    );
    assert!(message("srever = true").contains("invalid config key srever"), "{}", message("srever = true"));
}

#[test]
fn addresses_can_be_templates_as_in_consul() {
    let loopback =
        "{{ GetAllInterfaces | include \"name\" \"^lo$\" | include \"type\" \"ipv4\" | attr \"address\" }}";
    let fragment = Fragment {
        bind_addr: Some(loopback.to_owned()),
        client_addr: Some(format!("127.0.0.9 {loopback}")),
        ..Fragment::default()
    };
    let settings = Settings::check(valid().merge(fragment), "host").unwrap();
    assert_eq!((settings.bind, settings.advertise), ([127, 0, 0, 1].into(), [127, 0, 0, 1].into()));
    assert_eq!(settings.dns, [[127, 0, 0, 9].into(), std::net::IpAddr::from([127, 0, 0, 1])]);
    assert_eq!(settings.http.len(), 2);
    assert_eq!(settings.advertise_reason, None, "the address was not auto-detected");
}

#[test]
fn a_bind_template_must_give_exactly_one_address() {
    let bind = |text: &str| Fragment { bind_addr: Some(text.to_owned()), ..Fragment::default() };
    let advertise = |text: &str| Fragment { advertise_addr: Some(text.to_owned()), ..Fragment::default() };
    refused(bind("127.0.0.1 127.0.0.2"), "bind_addr cannot contain multiple addresses");
    let none = "{{ GetInterfaceIP \"none0\" }}";
    refused(bind(none), &format!("bind_addr: the template {none} yields no address"));
    let error = Settings::check(valid().merge(advertise("eth0")), "host").unwrap_err();
    assert!(format!("{error:#}").contains("interface:NAME"), "{error:#}");
    let error = Settings::check(valid().merge(advertise("{{ GetMyIP }}")), "host").unwrap_err();
    assert!(format!("{error:#}").contains("no function `GetMyIP`"), "{error:#}");
    let error = Settings::check(valid().merge(advertise("interface:lo")), "host").unwrap_err();
    assert!(format!("{error:#}").contains("127.0.0.1 (lo): loopback"), "{error:#}");
}

#[test]
fn new_machine_rejects_unresolvable_server_names() {
    let data_dir = tempfile::tempdir().unwrap();
    let fragment = |servers: &[&str]| Fragment {
        server_at: servers.iter().map(|name| (*name).to_owned()).collect(),
        advertise_addr: Some("240.0.2.3".to_owned()),
        bootstrap_expect: Some(3),
        data_dir: Some(data_dir.path().to_owned()),
        ..valid()
    };
    let error = format!("{:#}", Settings::check(fragment(&["no-such-host.invalid"]), "host-9").unwrap_err());
    assert!(error.contains("-server-at no-such-host.invalid: cannot resolve this name"), "{error}");
    assert!(Settings::check(fragment(&["no-such-host.invalid", "240.0.2.3"]), "host-9").unwrap().server);
    // A machine that has been in a cluster starts anyway.
    write_atomic(&data_dir.path().join(PEERS_FILE), b"{}", MODE_PUBLIC).unwrap();
    let settings = Settings::check(fragment(&["no-such-host.invalid"]), "host-9").unwrap();
    let warning =
        settings.warnings.iter().any(|warning| warning.contains("no-such-host.invalid: cannot resolve"));
    assert!(!settings.server && warning, "{:?}", settings.warnings);
}

#[test]
fn warns_about_skipped_entries_of_a_config_directory() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["a.json", "web.yaml", "web.conf", "WEB.JSON", ".web.json.swp"] {
        write_atomic(&dir.path().join(name), b"{}", MODE_PUBLIC).unwrap();
    }
    // `templates` belongs to `corediscover template` and is skipped silently.
    for name in ["more", "templates"] {
        std::fs::create_dir(dir.path().join(name)).unwrap();
    }
    let warnings = read_paths(&[dir.path().to_owned()], None).unwrap().warnings;
    assert_eq!(warnings.len(), 4, "{warnings:?}");
    for (warning, words) in warnings.iter().zip([
        "WEB.JSON: the file name must end in .json or .hcl",
        "more: it is a directory",
        "web.conf: the file name must end in",
        "web.yaml: the file name must end in",
    ]) {
        assert!(warning.contains(words), "{warning}");
    }
}

#[test]
fn reads_files_with_crlf_bom_or_utf16() {
    let dir = tempfile::tempdir().unwrap();
    let json =
        "{\r\n  // ours\r\n  \"Datacenter\": \" dc7 \",\r\n  \"PORTS\": [{\"HTTP\": \"8501\"}]\r\n}\r\n";
    let hcl = "# ours\r\nDatacenter = \"dc7\"\r\nPORTS {\r\n  HTTP = 8501\r\n}\r\n";
    for (name, text) in [("a.json", json), ("a.hcl", hcl)] {
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe".to_vec(), utf16].concat(),
        ] {
            let path = dir.path().join(name);
            write_atomic(&path, &bytes, MODE_PUBLIC).unwrap();
            let fragment = read_paths(&[path], None).unwrap();
            assert_eq!((fragment.datacenter.as_deref(), fragment.port_http), (Some("dc7"), Some(8501)));
        }
    }
    let path = dir.path().join("a.json");
    write_atomic(&path, b"{\n\"node_name\": \"gr\xf6\xdfe\"}", MODE_PUBLIC).unwrap();
    let message = format!("{:#}", read_paths(&[path], None).unwrap_err());
    assert!(
        message.contains("a.json") && message.contains("line 2") && message.contains("UTF-8"),
        "{message}"
    );
}

#[test]
fn explicit_format_reads_all_files_of_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    write_atomic(&dir.path().join("consul.conf"), b"datacenter = \"zz\"\n", MODE_PUBLIC).unwrap();
    std::fs::create_dir(dir.path().join("more")).unwrap();
    let paths = [dir.path().to_owned()];
    assert_eq!(read_paths(&paths, None).unwrap().datacenter, None);
    assert_eq!(read_paths(&paths, Some(Dialect::Hcl)).unwrap().datacenter.as_deref(), Some("zz"));
    assert!(read_paths(&paths, Some(Dialect::Json)).is_err());
}

#[test]
fn the_error_about_an_empty_address_list_names_its_key() {
    let template = "{{ GetInterfaceIP \"nosuch0\" }}".to_owned();
    for (fragment, reason) in [
        (Fragment { addresses_dns: Some(String::new()), ..valid() }, "addresses.dns cannot be empty"),
        (Fragment { addresses_http: Some(" ".to_owned()), ..valid() }, "addresses.http cannot be empty"),
        (Fragment { client_addr: Some(String::new()), ..valid() }, "client_addr cannot be empty"),
        (Fragment { addresses_dns: Some(template), ..valid() }, "addresses.dns: the template"),
    ] {
        let error = format!("{:#}", Settings::check(fragment, "host-9").unwrap_err());
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn multicast_and_broadcast_addresses_are_not_advertised() {
    for address in ["224.0.0.1", "255.255.255.255", "ff02::1"] {
        let fragment = Fragment { advertise_addr: Some(address.to_owned()), ..valid() };
        let error = format!("{:#}", Settings::check(fragment, "host-9").unwrap_err());
        assert!(error.contains(&format!("{address} is a multicast or broadcast address")), "{error}");
    }
}

#[test]
fn server_at_decides_whether_this_machine_is_a_server() {
    let named = |servers: &[&str], advertise: &str| Fragment {
        server_at: servers.iter().map(|name| (*name).to_owned()).collect(),
        advertise_addr: Some(advertise.to_owned()),
        bootstrap_expect: Some(3),
        ..valid()
    };
    let check = |fragment: Fragment| {
        let settings = Settings::check(fragment, "host-9").unwrap();
        (settings.server, settings.expect)
    };
    assert_eq!(check(named(&["240.0.2.1", "240.0.2.2"], "240.0.2.2")), (true, Some(3)));
    assert_eq!(check(named(&["240.0.2.1", "240.0.2.2"], "240.0.2.3")), (false, None));
    assert_eq!(check(named(&["HOST-9"], "240.0.2.3")), (true, Some(3)));
    assert_eq!(check(named(&["127.0.0.1"], "240.0.2.3")), (true, Some(3)));
    // A name that resolves to loopback through /etc/hosts; `localhost` does so on every machine.
    assert_eq!(check(named(&["localhost"], "240.0.2.3")), (true, Some(3)));
    let both = Fragment { server: Some(true), ..named(&["240.0.2.1"], "240.0.2.2") };
    let error = format!("{:#}", Settings::check(both, "host-9").unwrap_err());
    assert!(error.contains("--server and --server-at cannot be used together"), "{error}");
}
