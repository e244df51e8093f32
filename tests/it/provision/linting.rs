//! Tests for the findings and exit codes of `corediscover lint`.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use serde_json::Value;

use super::tools::{PYTHON, put, run};
use super::{repository, scenarios};
use crate::support::corediscover;

/// Writes `text` to a file called `name` and lints it. Returns the exit code, stdout and stderr.
fn lint(name: &str, text: &str, arguments: &[&str]) -> (Option<i32>, String, String) {
    let dir = tempfile::tempdir().unwrap();
    write_atomic(&dir.path().join(name), text.as_bytes(), MODE_PUBLIC).unwrap();
    let output =
        corediscover().arg("lint").args(arguments).arg(name).current_dir(dir.path()).output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

#[test]
fn lint_output_matches_the_scenarios() {
    let path = scenarios().join("lint.txt");
    let scenarios = fs::read_to_string(&path).unwrap();
    let mut written = String::new();
    for block in scenarios.split_inclusive("\n====\n") {
        let block = block.strip_suffix("\n====\n").unwrap_or(block.trim_end());
        let (head, rest) = block.split_once('\n').unwrap();
        let (text, _) = rest.split_once("\n----").unwrap();
        let words: Vec<&str> = head.split(' ').collect();
        let (name, arguments) = words.split_last().unwrap();
        let (code, report, errors) = lint(name, &format!("{text}\n"), &arguments[1..]);
        let code = code.unwrap();
        let code = code.to_string();
        written.extend([head, "\n", text, "\n----\n", &report, &errors, "exit ", &code, "\n====\n"]);
    }
    super::expect_file(&path, &written);
}

#[test]
fn generated_files_have_only_deprecation_warnings() {
    let mut files = vec![repository().join("units/compose/compose.yaml")];
    let extension = "units/sysext/usr/lib/systemd/system";
    for dir in [
        "cloud-config",
        "units/systemd",
        "units/fleet",
        "packaging/debian/systemd",
        extension,
        &format!("{extension}/multi-user.target.d"),
        "vagrant/units",
    ] {
        files.extend(fs::read_dir(repository().join(dir)).unwrap().map(|entry| entry.unwrap().path()));
    }
    files.retain(|file| file.is_file() && !file.ends_with("README.md"));
    for file in files {
        let output = corediscover().arg("lint").arg(&file).output().unwrap();
        let report = String::from_utf8(output.stdout).unwrap();
        let unavoidable = report.lines().filter(|line| line.contains(": warning: deprecated key ")).count();
        assert_eq!(output.status.code(), Some(0), "{report}");
        assert_eq!(report.lines().count(), 2 * unavoidable, "{report}");
        assert_eq!(unavoidable, if file.ends_with(Path::new("coreos.yaml")) { 2 } else { 0 }, "{report}");
    }
}

#[test]
fn lint_prints_json_and_reads_standard_input() {
    let mut child = corediscover()
        .args(["lint", "--json", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(b"#cloud-config\nruncmd:\n  - echo a: b\n").unwrap();
    let output = child.wait_with_output().unwrap();
    let read: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(read[0]["rule"], "wrong-type");
    assert_eq!((read[0]["line"].as_u64(), read[0]["column"].as_u64()), (Some(3), Some(5)));
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn lint_rejects_unreadable_input_with_a_hint() {
    for (name, bytes) in [("packed", &b"\x1f\x8b\x08\xff"[..]), ("large", &vec![b'#'; (256 << 10) + 1])] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        write_atomic(&path, bytes, MODE_PUBLIC).unwrap();
        let output = corediscover().arg("lint").arg(&path).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{errors}");
        assert!(output.stdout.is_empty() && errors.contains("\nhint: "), "{errors}");
    }
    let (code, _, errors) = lint("a", "", &["--compat", "--json"]);
    assert_eq!(code, Some(2), "{errors}");
}

/// Valid and invalid parts of an Ignition config.
const IGNITION_PARTS: [&str; 26] = [
    r#""storage": {"files": [{"path": "/a", "mode": 420}]}"#,
    r#""storage": {"files": [{"path": "a"}]}"#,
    r#""storage": {"files": [{"path": "/a", "mode": "0644"}]}"#,
    r#""storage": {"files": [{"path": "/a", "mode": 99999}]}"#,
    r#""storage": {"files": [{"path": "/a"}, {"path": "/a"}]}"#,
    r#""storage": {"files": [{"path": "/a"}], "links": [{"path": "/a", "target": "/b"}]}"#,
    r#""storage": {"file": []}"#,
    r#""storage": {"files": [{"path": "/a", "contents": {"source": "ftp://x/a"}}]}"#,
    r#""storage": {"files": [{"path": "/a", "contents": {"source": "http://x/a"}}]}"#,
    r#""storage": {"files": [{"path": "/a", "contents": {"source": "data:,", "verification": {"hash": "md5-1"}}}]}"#,
    r#""storage": {"files": [{"path": "/a", "contents": {"source": "data:,", "compression": "xz"}}]}"#,
    r#""systemd": {"units": [{"name": "a"}]}"#,
    r#""systemd": {"units": [{"name": "a.service", "contents": "[Unit"}]}"#,
    r#""systemd": {"units": [{"name": "a.service"}, {"name": "a.service"}]}"#,
    r#""systemd": {"units": [{"name": "a.service", "enabled": "true"}]}"#,
    r#""systemd": {"units": [{"name": "a.service", "enabled": true, "contents": "[Unit]\n"}]}"#,
    r#""systemd": {"units": [{"name": "a.service", "dropins": [{"name": "a.con", "contents": ""}]}]}"#,
    r#""systemd": {"units": [{"name": "a.network"}]}"#,
    r#""systemd": {"units": [{"name": "a.service", "contents": "[Service]\nExecStart=/a \\\n# why\n  b\n"}]}"#,
    r#""systemd": {"units": [{"name": "a.service", "contents": "[Service]\r\nExecStart=/a\r\n"}]}"#,
    r#""systemd": {"units": [{"name": "a.service", "enabled": true, "contents": ""}]}"#,
    r#""systemd": {"units": [{"name": "a.service", "enabled": null, "contents": null, "dropins": null}]}"#,
    r#""storage": {"files": [{"path": "/a", "contents": {"source": null, "compression": null}}], "links": null}"#,
    r#""storage": {"files": [{"path": null}]}"#,
    r#""systemd": {"units": {}}"#,
    r#""passwd": {"users": ["#,
];

/// Valid and invalid files for cloud-init.
const CLOUD_INIT_BODIES: [&str; 28] = [
    "hostname: a",
    "hostname: y",
    "hostname: [a]",
    "package_update: true",
    "package_update: yes",
    "package_update: \"true\"",
    "ssh_pwauth: true\nmanage_etc_hosts: true",
    "users:\n  - default\n  - name: a\n    sudo: ALL=(ALL) NOPASSWD:ALL\n    lock_passwd: true",
    "ntp:\n  enabled: true\nmounts:\n  - [/dev/sdb, /mnt]",
    "autoinstall:\n  version: 1",
    "launch-index: 1",
    "runcmd: ls",
    "runcmd:\n  - echo a: b",
    "runcmd:\n  - [ls, -l]\n  - ls",
    "runcmd:\n  - [ls, [a]]",
    "runcmd:\n  - [chmod, 0644, /etc/a]",
    "write_files:\n  - path: /etc/a\n    permissions: 0644",
    "write_files:\n  - path: /etc/a\n    permissions: 644",
    "write_files:\n  - path: /etc/a\n    permissions: 0o600",
    "write_files:\n  - path: /etc/a\n    permissions: \"0644\"",
    "write_files:\n  - content: a",
    "write_files:\n  - path: /etc/a\n    encoding: rot13",
    "write_files:\n  - path: /etc/a\n    mode: \"0644\"",
    "write_files:\n  path: /etc/a",
    "write_files:\n  - path: /etc/a\n    content: !!binary |\n      aGk=",
    "ssh_authorized_keys: a",
    "hostname: a\n---\nfqdn: b",
    "a: [",
];

/// Python script that prints, for each file, whether cloud-init's schema accepts it.
const CLOUD_INIT_VERDICTS: &str = "import sys
from cloudinit.config.schema import SchemaValidationError, get_schema, validate_cloudconfig_file
schema = get_schema()
for path in sys.argv[1:]:
    try:
        validate_cloudconfig_file(path, schema)
        print('fine')
    except (SchemaValidationError, RuntimeError):
        print('refused')
";

/// Unit files, each with whether systemd accepts all of its lines.
const UNITS: [(&str, bool); 11] = [
    ("[Service]\nExecStart=/bin/true\n", true),
    ("\u{feff}[Service]\nExecStart=/bin/true\n", true),
    ("[Service]\r\nExecStart=/bin/echo \\\r\n  a\r\n", true),
    ("[Service]\nExecStart=/bin/echo \\\n# why\n  a\n", true),
    ("[Service]\nType=oneshot\nExecStart=/bin/sh -c \"curl https://a.example || true\"\n", true),
    ("[Service]\nExecStartPre=/bin/sh -c \"docker rm web || true\"\nExecStart=/bin/true\n", true),
    ("[Service]\nExecStart=/bin/echo \\ \n  a\n", false),
    ("Description=a\n[Service]\nExecStart=/bin/true\n", false),
    ("[Service]\nRestart\nExecStart=/bin/true\n", false),
    ("[Service] # main\nExecStart=/bin/true\n", false),
    ("[Service\nExecStart=/bin/true\n", false),
];

#[test]
fn lint_and_systemd_agree_on_errors_in_units() {
    let dir = tempfile::tempdir().unwrap();
    for (text, is_read) in UNITS {
        let path = put(dir.path(), "a.service", text);
        let output = run(Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(&path), "systemd");
        let report = String::from_utf8_lossy(&output.stderr);
        assert_eq!(!report.contains("a.service"), is_read, "{text}{report}");
        let (code, report, _) = lint("a.service", text, &[]);
        assert_eq!(code, Some(i32::from(!is_read)), "{text}{report}");
        assert!(!is_read || !report.contains(": warning: "), "{text}{report}");
    }
}

mod system {
    use super::*;

    #[test]
    fn lint_and_ignition_validate_agree_on_errors() {
        let dir = tempfile::tempdir().unwrap();
        let versions = ["3.0.0", "3.3.0", "4.0.0", "9.9.0"]
            .map(|version| format!("{{\"ignition\": {{\"version\": \"{version}\"}}}}"));
        let parts =
            IGNITION_PARTS.map(|part| format!("{{\"ignition\": {{\"version\": \"3.3.0\"}},\n{part}}}\n"));
        let mut refused = 0;
        for text in versions.iter().chain(&parts) {
            let path = put(dir.path(), "a.ign", text);
            let fine = run(Command::new("ignition-validate").arg(path), "ignition").status.success();
            let (code, report, _) = lint("a.ign", text, &[]);
            assert_eq!(code, Some(i32::from(!fine)), "{text}{report}");
            refused += i32::from(!fine);
        }
        assert!(refused > 12, "{refused}");
    }

    #[test]
    fn lint_agrees_with_cloud_init_schema() {
        let dir = tempfile::tempdir().unwrap();
        let texts = CLOUD_INIT_BODIES.map(|body| format!("#cloud-config\n{body}\n"));
        let paths: Vec<_> = (0..)
            .zip(&texts)
            .map(|(number, text)| put(dir.path(), &format!("{number}.yaml"), text))
            .collect();
        let output = run(Command::new(PYTHON).args(["-c", CLOUD_INIT_VERDICTS]).args(&paths), "cloud-init");
        let verdicts = String::from_utf8(output.stdout).unwrap();
        let verdicts: Vec<&str> =
            verdicts.lines().filter(|line| ["fine", "refused"].contains(line)).collect();
        assert_eq!(verdicts.len(), texts.len(), "{}", String::from_utf8_lossy(&output.stderr));
        for (text, verdict) in texts.iter().zip(verdicts) {
            let (code, report, errors) = lint("user-data", text, &[]);
            assert!(errors.contains("read as cloud-init"), "{text}{errors}");
            if verdict == "fine" {
                assert_eq!(code, Some(0), "{text}{report}");
            } else {
                assert_ne!(report, "", "{text}");
            }
        }
    }
}
