//! Tests `--secure` in the commands that generate user-data and units.

use std::path::Path;

use corediscover_base::url::escape;

use super::succeeded;
use crate::support::{decode_output, ignition, shell};

#[track_caller]
fn run(dir: &Path, line: &str) -> String {
    succeeded(shell(dir, line).output().unwrap())
}

#[test]
fn vagrant_does_not_overwrite_another_key() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| run(dir.path(), line);
    let key = run("corediscover keygen | tee cluster-key");
    let message = run("! corediscover vagrant --secure --out . 2>&1 && test ! -e Vagrantfile");
    assert!(message.contains("pass that file to --key-file"), "{message}");
    run("corediscover vagrant --secure --out . --key-file cluster-key");
    assert_eq!(run("cat cluster-key").trim(), key.trim());
}

#[test]
fn a_refused_command_leaves_no_key() {
    let dir = tempfile::tempdir().unwrap();
    run(dir.path(), "corediscover keygen >cluster-key");
    for command in ["vagrant --out .", "vagrant --out new --machines 1 --servers 3", "ignition --explain"] {
        run(dir.path(), &format!("! corediscover {command} --secure 2>&1 && test ! -e corediscover.key"));
    }
}

#[test]
fn an_emptied_spec_file_does_not_drop_its_settings_silently() {
    let dir = tempfile::tempdir().unwrap();
    let line = "echo 'secure: true' >spec; corediscover cloud-init --spec-file spec --print-spec 2>&1 >spec";
    let message = run(dir.path(), line);
    assert!(message.contains("warning: spec has no settings"), "{message}");
}

#[test]
fn output_that_every_user_can_read_names_the_key_file_but_has_no_key() {
    let dir = tempfile::tempdir().unwrap();
    for command in [
        "units --secure --out out",
        "sysext --secure --no-binary --out out",
        "compose --secure",
        "cmd:run --secure --bridge-ip 127.0.0.1 127.0.0.1",
    ] {
        let line = format!("rm -rf out; mkdir out; corediscover {command} >out/stdout; grep -rh . out");
        let output = run(dir.path(), &line);
        assert!(output.contains("-secure") && output.contains("/etc/corediscover/cluster-key"), "{output}");
        assert!(!output.contains(run(dir.path(), "cat corediscover.key").trim()), "{command}");
    }
}

#[test]
fn no_key_is_generated_if_the_machines_have_another_source() {
    let dir = tempfile::tempdir().unwrap();
    for flags in ["--encrypt-file /etc/key", "--etcd-user-file /etc/user", "--print-spec"] {
        run(dir.path(), &format!("corediscover cloud-init --secure {flags}; test ! -e corediscover.key"));
    }
}

#[test]
fn settings_that_cannot_be_secured_are_rejected_with_the_fix() {
    let dir = tempfile::tempdir().unwrap();
    run(dir.path(), "corediscover keygen >corediscover.key; chmod 644 corediscover.key");
    for (line, fix) in [
        ("units --secure --fleet --out out", "--etcd-cert"),
        ("units --secure --fleet --etcd-user-file /etc/user --out out", "--etcd-cert"),
        ("cloud-config --secure --fleet", "--etcd-cert"),
        ("serve-provision --secure --listen 127.0.0.1:0", "--encrypt-file"),
        ("cloud-init --secure --key-file missing", "keygen"),
        ("cloud-init --key-file corediscover.key", "add --secure"),
        ("sysext --secure --no-binary --out .", "would become part of the image"),
        ("cmd:run 127.0.0.1 --secure -d", "before the address"),
        ("cloud-init --secure", "chmod 600"),
    ] {
        let (code, stdout, errors) =
            decode_output(&shell(dir.path(), &format!("corediscover {line}")).output().unwrap());
        assert!(code != 0 && stdout.is_empty() && errors.contains(fix), "{line}: {errors}");
    }
}

mod system {
    use super::*;

    #[test]
    fn all_documents_from_one_directory_carry_the_same_key() {
        let dir = tempfile::tempdir().unwrap();
        let run = |line: &str| run(dir.path(), line);
        let notes =
            run("for n in 1 2 3 4; do corediscover cloud-init --secure 2>&1 >$n & done; wait; cmp 1 4");
        assert_eq!(notes.matches("NEW cluster").count(), 1, "{notes}");
        let key = run("printf %s $(cat corediscover.key)");
        run("echo 'secure: true' >spec.yaml; mkdir elsewhere");
        for command in ["cloud-init", "cloud-config", "butane", "butane --explain"] {
            let document = run(&format!(
                "cd elsewhere; corediscover {command} --spec-file ../spec.yaml --etcd http://127.0.0.1 | tee out"
            ));
            let written = if command.starts_with("butane") { escape(&key) } else { key.clone() };
            for part in [written.as_str(), " -secure -encrypt-file ", "pass-tokens"] {
                assert!(document.contains(part), "{command}: {part}");
            }
            run("corediscover lint elsewhere/out");
        }
        ignition::apply(dir.path(), &run("corediscover ignition --secure"));
        run("corediscover vagrant --secure --out vagrant");
        for file in ["root/etc/corediscover/cluster-key", "vagrant/cluster-key", "corediscover.key"] {
            assert_eq!(run(&format!("stat -c %a {file}; cat {file}")).trim(), format!("600\n{key}"));
        }
    }
}
