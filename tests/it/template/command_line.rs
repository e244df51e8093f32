//! Tests for command-line handling. The expected exit codes were recorded from consul-template 0.42.1.

use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use super::Fixture;
use crate::support::{binary, decode_output, loopback};

/// Test cases: arguments, expected exit code, and an expected substring of stderr.
type Cases = &'static [(&'static [&'static str], i32, &'static str)];

const WITHOUT_AGENT: Cases = &[
    (&["-once"], 0, ""),
    (&["-once", "-nonsense"], 13, "--nonsense"),
    (&["-once", "foo"], 13, "foo"),
    (&["-template", ""], 13, "invalid value \"\" for flag -template"),
    (&["-wait", "soon"], 13, "invalid value \"soon\" for flag -wait"),
    (&["-wait", "5s:1s"], 13, "invalid value \"5s:1s\" for flag -wait"),
    (&["-once=maybe"], 13, "invalid value \"maybe\" for flag -once"),
    (&["-config", "none.hcl"], 15, "none.hcl"),
    (&["-config", "broken.hcl"], 15, "cannot parse broken.hcl"),
    (&["-config", "unknown.hcl"], 15, "unknown.hcl: line 2: invalid config key bogus"),
    (&["-log-level", "loud"], 15, "`loud` is not a log level"),
    (&["-once", "-template", "none.ctmpl:out"], 14, "cannot read the template none.ctmpl"),
    (&["-once", "-template", "good.ctmpl"], 14, "missing destination"),
    (&["-once", "-config", "both.hcl"], 14, "has both `source` and `contents`"),
    (&["-once", "-config", "neither.hcl"], 14, "neither `source` nor `contents`"),
    (&["-once", "-template", "bad.ctmpl:out"], 14, "bad.ctmpl:1:"),
    (&["-parse-only", "-template", "good.ctmpl:out"], 0, ""),
    (&["-parse-only", "-template", "bad.ctmpl:out"], 14, "bad.ctmpl:1:"),
    (&["-parse-only", "-config", "text.hcl"], 14, "contents of here:1:"),
    (
        &["-once", "-consul-retry=false", "-template", "key.ctmpl:out"],
        14,
        "cannot reach the agent at http://",
    ),
    (
        &["-once", "-consul-retry-attempts=2", "-consul-retry-backoff=10ms", "-template", "key.ctmpl:out"],
        14,
        "retrying in 20ms",
    ),
];

const WITH_AGENT: Cases = &[
    (&["-once", "-template", "key.ctmpl:out"], 0, ""),
    // Flag names from before consul-template 0.19.
    (&["-once", "-ssl=false", "-retry", "1s", "-template", "key.ctmpl:out"], 0, ""),
    (&["-once", "-template", "fails.ctmpl:out"], 14, "fails.ctmpl:1:"),
    (
        &["-once", "-template", "good.ctmpl:other:exit 3"],
        14,
        "good.ctmpl => other: the command `exit 3` failed",
    ),
    (&["-once", "-template", "good.ctmpl:another:no-such-program"], 14, "exit status 127"),
    (&["-once", "-config", "slow.hcl"], 14, "the process ran longer than 100ms"),
];

fn write_test_files(fixture: &Fixture) {
    for (name, text) in [
        ("good.ctmpl", "good\n"),
        ("bad.ctmpl", "{{ if }}\n"),
        ("fails.ctmpl", "{{ parseInt \"x\" }}\n"),
        ("key.ctmpl", "{{ key \"app/name\" }}\n"),
        ("broken.hcl", "template {\n"),
        ("unknown.hcl", "once = true\nbogus = 1\n"),
        ("both.hcl", "template {\n source = \"good.ctmpl\"\n contents = \"x\"\n destination = \"out\"\n}\n"),
        ("text.hcl", "template {\n contents = \"{{ if }}\"\n destination = \"here\"\n}\n"),
        ("neither.hcl", "template {\n destination = \"out\"\n}\n"),
        (
            "slow.hcl",
            "template {\n contents = \"x\"\n destination = \"slow\"\n command = \"sleep 30\"\n command_timeout = \"100ms\"\n}\n",
        ),
    ] {
        fixture.write(name, text);
    }
}

#[track_caller]
fn check(fixture: &Fixture, address: &str, cases: Cases) {
    for (arguments, code, expected) in cases {
        let output = fixture.command(arguments).env("CONSUL_HTTP_ADDR", address).output().unwrap();
        let (found, printed, errors) = decode_output(&output);
        assert_eq!((found, printed.as_str()), (*code, ""), "{arguments:?}: {errors}");
        assert!(
            errors.contains(expected) && errors.is_empty() == expected.is_empty(),
            "{arguments:?}: {errors}"
        );
    }
}

#[test]
fn exits_with_consul_template_codes_and_reports_the_cause() {
    let fixture = Fixture::new();
    write_test_files(&fixture);
    check(&fixture, &format!("{}:8500", loopback()), WITHOUT_AGENT);
    assert_eq!(fixture.read("out"), None);
    fixture.put("app/name", "shop");
    check(&fixture, &fixture.machine.socket(8500).to_string(), WITH_AGENT);
    assert_eq!(fixture.read("out").as_deref(), Some("shop\n"));
    // The rendered file is kept even though its command failed.
    assert_eq!(fixture.read("other").as_deref(), Some("good\n"));
}

#[test]
fn acts_as_consul_template_when_invoked_by_that_name() {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("consul-template");
    symlink(binary(), &program).unwrap();
    let called = |arguments: &[&str]| {
        decode_output(
            &Command::new(&program).args(arguments).env_clear().stdin(Stdio::null()).output().unwrap(),
        )
    };
    for flag in ["-v", "-version", "--version"] {
        let (code, text, errors) = called(&[flag]);
        assert!(code == 0 && text.starts_with("consul-template v0.") && errors.is_empty(), "{text}{errors}");
    }
    let (code, text, _) = called(&["-h"]);
    assert!(code == 0 && text.contains("--consul-addr") && !text.contains("--dedup"), "{text}");
    let (code, text, errors) = called(&["-once", "-dedup", "-vault-renew-token=false"]);
    assert_eq!((code, text.as_str()), (0, ""));
    assert!(errors.contains("deduplicate has no effect") && !errors.contains("vault"), "{errors}");
}

#[test]
fn a_single_letter_in_the_template_flag_is_a_file_name() {
    let fixture = Fixture::without_agent();
    fixture.write("i", "text");
    assert_eq!(fixture.run(&["-once", "-template", "i:o:cat o"]), (0, "text".to_owned(), String::new()));
}

#[test]
fn names_from_early_releases_work_and_the_warning_names_their_successors() {
    let fixture = Fixture::new();
    fixture.put("a", "1");
    fixture.write(
        "in.ctmpl",
        r#"{{ key_or_default "a" "x" }} {{ key_or_default "b" "x" }} {{ key_exists "a" }}"#,
    );
    let (_, _, errors) = fixture.run(&["-once", "-template", "in.ctmpl:out"]);
    assert_eq!(fixture.read("out").as_deref(), Some("1 x true"), "{errors}");
    assert!(
        errors.contains("in.ctmpl:1:4: the function `key_or_default` is deprecated; use `keyOrDefault`"),
        "{errors}"
    );
    for (config, variable, warning) in [
        (
            r#"token = "old""#,
            "TOKEN=old",
            "line 1: the top-level key `token` is deprecated; use `consul.token`",
        ),
        (r#"{"consul": {"token": "new"}, "token": "old"}"#, "TOKEN=new", "`consul.token`"),
        (r#"auth { username = "a" password = "b" }"#, "AUTH=a:b", "`consul.auth`"),
        ("ssl { verify = false }", "SSL=true", "`consul.ssl`"),
        ("ssl { enabled = false verify = false }", "SSL=false", "`consul.ssl`"),
        (r#"retry = "10s""#, "", "`consul.retry.backoff`"),
        ("retry { attempts = 3 }", "", "`consul.retry`"),
        ("reap = true", "", "no effect: reap"),
    ] {
        fixture.write("config", config);
        let (code, environment, errors) = fixture.run(&["-once", "-config", "config", "-exec", "env"]);
        assert!(code == 0 && errors.contains(warning), "{config}: {errors}");
        assert!(environment.contains(&format!("CONSUL_HTTP_{variable}")), "{config}: {environment}");
    }
}
