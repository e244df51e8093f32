//! Checks the files that `make dist` writes, with the programs that their users would run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::released::binary_for;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Each architecture's name in `uname`, in Debian and Docker, and in systemd.
const ARCHITECTURES: [[&str; 3]; 2] = [["x86_64", "amd64", "x86-64"], ["aarch64", "arm64", "arm64"]];

fn dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("target/release-page")
}

/// Runs a script in the directory, asserts that it succeeds, and returns its stdout.
#[track_caller]
fn shell(script: &str) -> String {
    let output = Command::new("bash").args(["-ec", script]).current_dir(dir()).output();
    let output = output.expect("`make dist` has written target/release-page");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

#[test]
fn checksums_cover_every_file() {
    let checked = shell("sha256sum --check --strict SHA256SUMS");
    assert_eq!(checked.lines().count(), fs::read_dir(dir()).unwrap().count() - 1, "{checked}");
}

#[test]
fn every_file_has_the_binary_and_the_name_of_its_architecture() {
    for [architecture, debian, systemd] in ARCHITECTURES {
        let stem = format!("corediscover-{VERSION}-linux-{architecture}");
        assert!(fs::read(dir().join(&stem)).unwrap() == fs::read(binary_for(architecture)).unwrap());

        let package = format!("corediscover_*_{debian}.deb");
        assert_eq!(shell(&format!("dpkg-deb --field {package} Architecture")), debian);
        shell(&format!("dpkg-deb --fsys-tarfile {package} | tar -xO ./usr/bin/corediscover | cmp - {stem}"));

        let image = format!("corediscover:{VERSION}-{debian}");
        assert_eq!(
            shell(&format!("docker load <{stem}.image.tar.gz | tail -n 1")),
            format!("Loaded image: {image}")
        );
        assert_eq!(shell(&format!("docker inspect --format '{{{{.Architecture}}}}' {image}")), debian);
        shell(&format!(
            "id=$(docker create --platform linux/{debian} {image}); trap 'docker rm --volumes $id' EXIT
             docker cp $id:/bin/corediscover - | tar -xO | cmp - {stem}"
        ));

        let extension = format!("unsquashfs -cat {stem}.sysext.raw");
        shell(&format!("{extension} usr/bin/corediscover | cmp - {stem}"));
        let release =
            shell(&format!("{extension} usr/lib/extension-release.d/extension-release.corediscover"));
        assert!(release.lines().any(|line| line == format!("ARCHITECTURE={systemd}")), "{release}");

        let licences = format!("tar -xOzf {stem}.licences.tar.gz");
        assert!(shell(&format!("{licences} licences/LGPL-2.1")).contains("LESSER GENERAL PUBLIC LICENSE"));
        assert!(shell(&format!("{licences} licences/built-using")).contains("glibc (= "));
    }
}
