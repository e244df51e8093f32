//! Tests that root and the units of a secured machine get their tokens, and that nobody else does.

use std::io::Read as _;
use std::net::TcpListener;
use std::os::unix::fs::chown;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};

use crate::support::machine::{Machine, TIMEOUT};
use crate::support::{Running, decode_output, eventually, loopback, shell};

pub(crate) const KEY: &str = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";

/// Runs a command line as root on the machine until it succeeds, and returns its stdout.
#[track_caller]
pub(crate) fn sudo(machine: &Machine, line: &str) -> String {
    eventually(TIMEOUT, line, || {
        let (code, stdout, _) = machine.types(&format!("export COREDISCOVER_DATA_DIR=data; {line}"));
        (code == 0).then_some(stdout)
    })
}

/// A secured server with the KV entry `app/a`.
pub(crate) fn secured() -> Machine {
    let server = Machine::agent("s1", &["-server", "-bootstrap", "-secure", "-encrypt", KEY]).started();
    sudo(&server, "corediscover kv put app/a one; test -e data/tokens/template");
    server
}

/// Starts `template` with the data directory `own`, which has only the tokens that the test puts there.
fn start_template(server: &Machine) -> Running {
    let line = r#"mkdir -p own/tokens; echo 'values:{{ range ls "app" }}{{ .Value }}{{ end }}' >in
        echo 'block_query_wait = "10m"' >config.hcl; export COREDISCOVER_DATA_DIR=own
        exec corediscover template -config config.hcl -template 'in:out:env >environment' 2>template.log"#;
    Running::start("template", &mut server.shell(line))
}

#[test]
fn root_needs_no_token_and_child_processes_do_not_inherit_it() {
    let server = secured();
    let secret = sudo(&server, "corediscover acl local-token");
    assert_eq!(server.types(&format!("corediscover kv get -token={} app/a", secret.trim())).1, "one\n");
    for line in ["corediscover lock job env", "corediscover watch -type=key -key=app/a"] {
        let printed = sudo(&server, line);
        assert!(!printed.is_empty() && !printed.contains(secret.trim()), "{line}");
    }
    for variables in ["COREDISCOVER_DATA_DIR=", "COREDISCOVER_DATA_DIR=data CONSUL_HTTP_TOKEN=wrong"] {
        let (code, _, errors) = server.types(&format!("{variables} corediscover kv get app/a"));
        assert!(code == 1 && errors.contains("403"), "{variables}: {errors}");
    }
}

#[test]
fn ui_token_prints_only_a_secret_that_expires() {
    let server = secured();
    for (flags, write_status) in [("", 0), ("-read-only -ttl 5m", 1)] {
        let secret = sudo(&server, &format!("corediscover ui-token {flags}"));
        let run =
            |line: &str| server.types(&format!("CONSUL_HTTP_TOKEN='{}' corediscover {line}", secret.trim()));
        assert_eq!(run("kv get app/a").1, "one\n");
        assert_eq!(run("kv put b 1").0, write_status);
        assert!(run("acl token read -self").1.contains("Expiration Time"));
    }
    assert_eq!(server.types("corediscover ui-token -ttl 25h").0, 2);
}

#[test]
fn waiting_query_switches_to_a_token_that_appears() {
    // With configured ACLs, the anonymous query is filtered but not rejected, and its index never changes.
    let secret = crate::acl::MANAGEMENT;
    let acl = format!(
        "acl {{ enabled = true\n default_policy = \"deny\"\n tokens {{ initial_management = \"{secret}\" }} }}"
    );
    let server = Machine::agent("s1", &["-server", "-bootstrap", "-hcl", &acl]).started();
    sudo(&server, &format!("corediscover kv put -token={secret} app/a one"));
    let _template = start_template(&server);
    assert_eq!(sudo(&server, "cat out"), "values:\n");
    sudo(&server, &format!("echo {secret} >own/tokens/template"));
    sudo(&server, "grep values:one out");
}

#[test]
fn proxy_warns_about_limits_that_it_may_not_read() {
    let server = secured();
    let line = format!(
        "export COREDISCOVER_DATA_DIR=; exec corediscover proxy --bind {0} --http-port 8080 --stats {0}:1936 --run-dir $PWD/run 2>proxy.log",
        server.address
    );
    let _proxy = Running::start("proxy", &mut server.shell(&line));
    sudo(&server, "grep 'service/haproxy/ may not be applied' proxy.log");
}

mod system {
    use super::*;

    #[test]
    fn template_renders_nothing_until_it_has_its_own_token() {
        let server = secured();
        sudo(&server, "mkdir -p own/tokens; cp data/tokens/root own/tokens");
        let _template = start_template(&server);
        sudo(&server, "grep 'token is not available' template.log");
        assert!(!server.home().join("out").exists());
        let secret = sudo(&server, "tee own/tokens/template <data/tokens/template");
        assert_eq!(sudo(&server, "cat out"), "values:one\n");
        assert!(!sudo(&server, "grep -q PATH environment; cat environment").contains(secret.trim()));
    }

    #[test]
    fn token_is_not_sent_to_another_users_listener() {
        let dir = tempfile::tempdir().unwrap();
        let tokens = dir.path().join("tokens");
        std::fs::create_dir(&tokens).unwrap();
        write_atomic(&tokens.join("root"), b"11111111-1111-4111-8111-111111111111", MODE_PRIVATE).unwrap();
        for path in [tokens.join("root"), tokens] {
            chown(path, Some(4321), None).unwrap();
        }
        let listener = TcpListener::bind((loopback(), 0)).unwrap();
        let line = format!(
            "COREDISCOVER_DATA_DIR=. corediscover kv get -http-addr {} a",
            listener.local_addr().unwrap()
        );
        let (code, _, errors) = decode_output(&shell(dir.path(), &line).output().unwrap());
        assert!(code == 1 && errors.contains("does not belong to the agent's user (UID 4321)"), "{errors}");
        let mut received = String::new();
        listener.accept().unwrap().0.read_to_string(&mut received).unwrap();
        assert_eq!(received, "");
    }
}
