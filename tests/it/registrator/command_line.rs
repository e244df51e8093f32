//! Tests command-line compatibility with gliderlabs/registrator: exit codes and error messages.

use std::process::Output;

use crate::support::corediscover;

fn run(args: &[&str]) -> Output {
    corediscover().arg("registrator").args(args).output().unwrap()
}

#[track_caller]
fn check(args: &[&str], code: i32, text: &str) {
    let output = run(args);
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{args:?}: {errors}");
    assert!(errors.contains(text), "{args:?}: {errors}");
    std::assert_matches!(output.stdout[..], []);
}

#[test]
fn usage_errors_have_exit_code_two() {
    check(&[], 2, "Missing required argument for registry URI.");
    check(&["-ip", "10.0.0.1"], 2, "Missing required argument for registry URI.");
    check(&["consul:", "more"], 2, "Extra unparsed arguments: more");
    check(&["consul:", "-internal"], 2, "Options should come before the registry URI argument.");
    check(&["-no-such-flag", "consul:"], 2, "unexpected argument '--no-such-flag'");
    check(&["-internal=maybe", "consul:"], 2, "neither true nor false");
    check(&["-resync", "often", "consul:"], 2, "invalid value 'often'");
}

#[test]
fn other_errors_have_exit_code_one() {
    let lone_ttl = "-ttl and -ttl-refresh must be specified together or not at all";
    check(&["-ttl", "5", "consul:"], 1, lone_ttl);
    check(&["-ttl-refresh", "5", "consul:"], 1, lone_ttl);
    check(&["-ttl=5", "-ttl-refresh=5", "consul:"], 1, "-ttl must be greater than -ttl-refresh");
    check(&["-deregister", "never", "consul:"], 1, r#"-deregister must be "always" or "on-success""#);
    check(&["-drain", "later", "consul:"], 1, r#"-drain must be "deregister" or "maintenance""#);
    check(&["skydns2://127.0.0.1"], 1, "skydns2: dns domain required");
    check(&["consulkv://127.0.0.1:8500"], 1, "no prefix for the keys");
    check(&["-etcd-cert", "cert.pem", "etcd://127.0.0.1/services"], 1, "hint: give --etcd-ca");
    check(&["-retry-interval", "0", "consul:"], 1, "-retry-interval must be greater than 0");
    check(&["127.0.0.1"], 1, "bad adapter uri: 127.0.0.1");
    check(&["redis://127.0.0.1"], 1, "unrecognized adapter: redis://127.0.0.1");
    check(
        &["zookeeper://127.0.0.1/base"],
        1,
        "the adapter zookeeper is not supported; use consul://host:port",
    );
    check(&["consul://a:b:c"], 1, "use host:port");
    check(&["-ip", "0.0.0.0", "consul:"], 1, "no other machine can reach this address");
    check(&["-ip", "0.0.0.0/0", "consul:"], 1, "no other machine can reach this address");
    check(&["-ip", "10.0.0.1 172.17.0.1 ", "consul:"], 1, "expected a single address");
    check(&["-compat", "all", "consul:"], 1, "the possible values are `tags-reversed` and `network-address`");
}

#[test]
fn closed_stderr_does_not_kill_the_registrator() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = corediscover();
    command.args(["registrator", "-retry-attempts", "1", "-retry-interval", "1", "consul://127.0.0.1:1"]);
    // The process exits normally after its last attempt, and is not killed by a signal.
    assert_eq!(command.stderr(writer).status().unwrap().code(), Some(1));
}

#[test]
fn an_unreachable_docker_gives_a_hint() {
    let output = corediscover()
        .args(["registrator", "consul://127.0.0.1:1"])
        .env("DOCKER_HOST", "unix:///no/such/socket")
        .output()
        .unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(errors.contains("cannot reach Docker at unix:///no/such/socket"), "{errors}");
    assert!(
        errors.contains("hint: in a container add `-v /var/run/docker.sock:/tmp/docker.sock`"),
        "{errors}"
    );
}

#[test]
fn the_version_is_printed_to_stdout() {
    let output = run(&["--version"]);
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("v{}\n", env!("CARGO_PKG_VERSION")));
}

mod system {
    use super::*;

    #[test]
    fn exits_with_code_one_if_the_agent_stays_unreachable() {
        let output = run(&["-retry-attempts", "2", "-retry-interval", "1", "consul://127.0.0.1:1"]);
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(errors.matches("Connecting to backend (").count(), 3, "{errors}");
        assert!(errors.contains("cannot reach the agent at http://127.0.0.1:1"), "{errors}");
    }
}
