//! Tests the directories and variables of Consul's image.

use super::*;

#[test]
fn directories_and_variables_of_the_consul_image_are_supported() {
    let [config, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    for (name, content) in [
        ("a.json", DENY),
        (
            "b.hcl",
            "datacenter = \"early\"\nnode_name = \"early\"\nbind_addr = \"127.0.0.1\"\ndata_dir = \"/tmp\"",
        ),
        ("local.json", "left over and replaced by the variable"),
        ("z.json", r#"{"node_name": "late"}"#),
    ] {
        write_atomic(&config.path().join(name), content.as_bytes(), MODE_PUBLIC).unwrap();
    }
    let options = [
        &*mount(config.path(), "/consul/config:ro"),
        &mount(data.path(), "/consul/data"),
        r#"--env=CONSUL_LOCAL_CONFIG={"datacenter": "local", "node_name": "local"}"#,
        "--env=CONSUL_BIND_INTERFACE=eth0",
        "--env=CONSUL_CLIENT_INTERFACE=eth0",
    ];
    let agent = start("consul", &options, &["agent", "-server", "-bootstrap"]);
    assert_denies_by_default(&agent);
    let own = address(&agent, "bridge");
    let found = get(&own, "/v1/agent/self?token=s3cret").unwrap();
    let found = [&found["Config"]["Datacenter"], &found["Config"]["NodeName"], &found["Member"]["Addr"]];
    assert_eq!(found, ["local", "late", &own]);
    assert!(data.path().join("raft").exists());
    let on_loopback =
        Command::new("docker").args(["exec", &agent.name, "consul", "members"]).output().unwrap();
    assert!(decode_output(&on_loopback).2.contains("127.0.0.1:8500"), "{on_loopback:?}");
}

#[test]
fn variables_with_flags_apply_as_in_the_consul_image_or_get_a_warning() {
    let options = [
        "--env=CONSUL_BIND=-bind=127.0.0.9",
        "--env=CONSUL_BIND_INTERFACE=eth9",
        "--env=CONSUL_CLIENT=127.0.0.1",
        "--env=CONSUL_UID=1000",
    ];
    let agent = start("flags", &options, &["agent", "-server", "-bootstrap"]);
    let own = address(&agent, "bridge");
    let found = eventually(TIMEOUT, "the agent responds", || get(&own, "/v1/agent/self"));
    assert_eq!(found["Member"]["Addr"], "127.0.0.9");
    for warning in ["CONSUL_CLIENT is ignored, because", "CONSUL_UID has no effect"] {
        assert!(logs(&agent).contains(warning), "{}", logs(&agent));
    }
}

#[test]
fn volume_with_existing_state_is_preferred_to_an_empty_consul_volume() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (old_mount, new_mount) = (mount(old.path(), "/data"), mount(new.path(), "/consul/data"));
    let acls = format!("--env=CONSUL_LOCAL_CONFIG={DENY}");
    let arguments = ["agent", "-server", "-bootstrap", "-node", "one"];
    let first = start("first", &[&old_mount, &acls], &arguments);
    assert_denies_by_default(&first);
    docker(&["stop", "-t", "60", &first.name]);
    let second = start("second", &[&old_mount, &new_mount, &acls], &arguments);
    let own = address(&second, "bridge");
    eventually(TIMEOUT, "the KV entry still exists", || get(&own, "/v1/kv/a?consistent&token=s3cret"));
    assert!(
        logs(&second).contains("/consul/data is not used, because /data already holds"),
        "{}",
        logs(&second)
    );
    assert_eq!(std::fs::read_dir(new.path()).unwrap().count(), 0);
}

#[test]
fn invalid_consul_image_variable_stops_the_agent_without_leaking_secrets() {
    for (variable, cause) in [
        (
            format!("CONSUL_LOCAL_CONFIG={}", DENY.trim_end_matches('}')),
            "failed to parse CONSUL_LOCAL_CONFIG",
        ),
        (
            format!("CONSUL_LOCAL_CONFIG={}", DENY.replace("initial_", "wrong_")),
            "acl.tokens.wrong_management",
        ),
        (r#"CONSUL_LOCAL_CONFIG={"encrypt": "s3cret"}"#.to_owned(), "encrypt"),
        (
            "CONSUL_BIND_INTERFACE=eth9".to_owned(),
            "CONSUL_BIND_INTERFACE: the container has no interface `eth9`",
        ),
        ("CONSUL_CLIENT_INTERFACE=eth9".to_owned(), "CONSUL_CLIENT_INTERFACE: "),
        ("CONSUL_CONFIG_DIR=/missing".to_owned(), "/missing"),
    ] {
        let agent = start("bad", &["--env", &variable], &["agent", "-server", "-bootstrap"]);
        let state = || docker(&["inspect", "-f", "{{.State.Status}} {{.State.ExitCode}}", &agent.name]);
        eventually(TIMEOUT, &variable, || (state() == "exited 2").then_some(()));
        let logs = logs(&agent);
        assert!(logs.contains(cause) && !logs.contains("s3cret"), "{variable}: {logs}");
    }
}
