//! Tests for the flags and spec files that name one binary for each architecture.

use std::fs;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use super::tools::put;
use super::{EM_AARCH64, EM_X86_64, elf, succeeded};
use crate::support::corediscover;

/// Returns a value for `--binary` whose digest repeats `digit`.
fn entry(architecture: &str, digit: &str) -> String {
    format!("arch={architecture},url=https://a.example/{architecture},sha512={}", digit.repeat(128))
}

#[test]
fn flags_and_a_spec_file_put_both_binaries_into_every_format() {
    let (intel, arm) = (entry("x86_64", "1"), entry("arm64", "2"));
    let flags = ["--binary", intel.as_str(), "--binary", arm.as_str()];
    let dir = tempfile::tempdir().unwrap();
    for command in ["cloud-config", "cloud-init", "ignition", "butane"] {
        let by_flags = succeeded(corediscover().arg(command).args(flags).output().unwrap());
        for part in
            ["https://a.example/x86_64", "https://a.example/arm64", &"1".repeat(128), &"2".repeat(128)]
        {
            assert!(by_flags.contains(part), "{command}: {by_flags}");
        }
        let spec = succeeded(corediscover().arg(command).args(flags).arg("--print-spec").output().unwrap());
        assert!(spec.contains(&format!("\nbinary:\n  - \"{intel}\"\n  - \"arch=aarch64,")), "{spec}");
        let file = put(dir.path(), "corediscover.yaml", &spec);
        let by_file = corediscover().args([command, "--spec-file"]).arg(file).output().unwrap();
        assert_eq!(succeeded(by_file), by_flags, "{command}");
    }
}

#[test]
fn invalid_or_ambiguous_entries_are_usage_errors() {
    let plain = format!("url=https://a.example/b,sha512={}", "3".repeat(128));
    for (command, entries, reason) in [
        ("cloud-init", vec![entry("armv7l", "1")], "is not a supported architecture"),
        ("cloud-init", vec!["arch=aarch64,image=a".to_owned()], "arch= only applies to downloads"),
        ("cloud-init", vec![entry("amd64", "1"), entry("x86_64", "2")], "two binaries for x86_64"),
        ("cloud-init", vec![entry("x86_64", "1"), entry("aarch64", "1")], "the same sha512"),
        (
            "cloud-init",
            vec![entry("x86_64", "1"), entry("aarch64", "2").replace("/aarch64", "/x86_64")],
            "the same URL",
        ),
        ("cloud-init", vec![entry("x86_64", "1"), plain], "several sources of the binary"),
        ("ignition", vec![[entry("x86_64", "1"), entry("arm64", "2")].join(",")], "in its own --binary flag"),
        ("compose", vec![entry("x86_64", "1")], "use image=NAME"),
    ] {
        let flags = entries.iter().flat_map(|entry| ["--binary", entry.as_str()]);
        let output = corediscover().arg(command).args(flags).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{entries:?}: {stderr}");
        assert!(output.stdout.is_empty() && stderr.contains(reason), "{entries:?}: {stderr}");
    }
}

#[test]
fn the_extension_has_the_given_binary_and_names_its_architecture() {
    for (machine, name) in [(EM_X86_64, "x86-64"), (EM_AARCH64, "arm64")] {
        let dir = tempfile::tempdir().unwrap();
        let (program, out) = (dir.path().join("program"), dir.path().join("out"));
        write_atomic(&program, &elf(machine, name), MODE_PUBLIC).unwrap();
        succeeded(
            corediscover()
                .args(["sysext", "--program"])
                .arg(&program)
                .arg("--out")
                .arg(&out)
                .output()
                .unwrap(),
        );
        assert_eq!(fs::read(out.join("usr/bin/corediscover")).unwrap(), elf(machine, name));
        let release = out.join("usr/lib/extension-release.d/extension-release.corediscover");
        let expected =
            format!("ID=flatcar\nSYSEXT_LEVEL=1.0\nARCHITECTURE={name}\nEXTENSION_RELOAD_MANAGER=1\n");
        assert_eq!(fs::read_to_string(&release).unwrap(), expected);

        // The binary of the first run stays in the tree.
        succeeded(corediscover().args(["sysext", "--no-binary", "--out"]).arg(&out).output().unwrap());
        assert_eq!(fs::read_to_string(&release).unwrap(), expected);
    }
}

#[test]
fn no_extension_is_written_for_a_file_that_is_not_a_binary() {
    let dir = tempfile::tempdir().unwrap();
    let (program, out) = (put(dir.path(), "program", "#!/bin/sh\n"), dir.path().join("out"));
    let output =
        corediscover().args(["sysext", "--program"]).arg(program).arg("--out").arg(&out).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("it is a script") && !out.exists(), "{stderr}");
}
