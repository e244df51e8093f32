//! `corediscover deploy` without a cluster. The deployments themselves are in `tests/cluster`.
#![allow(clippy::disallowed_methods, reason = "test files do not need crash-safe writes")]

mod calendar;
mod system;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use corediscover_apps::model::keys;

use crate::support::{corediscover, decode_output};

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// A computer that knows no cluster, and has only the programs that the test gives it.
struct Workstation {
    home: tempfile::TempDir,
}

impl Workstation {
    fn new(compose_file: &str) -> Self {
        let workstation = Self { home: tempfile::tempdir().unwrap() };
        fs::create_dir(workstation.programs()).unwrap();
        fs::create_dir(workstation.project()).unwrap();
        workstation.write("compose.yaml", compose_file);
        workstation
    }

    fn programs(&self) -> PathBuf {
        self.home.path().join("bin")
    }

    fn project(&self) -> PathBuf {
        self.home.path().join("shop")
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.project().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn isolate(&self, mut command: Command) -> Command {
        command.current_dir(self.project()).env("PATH", self.programs()).env("HOME", self.home.path());
        command.env("XDG_CONFIG_HOME", self.home.path().join("config"));
        command
    }

    /// Returns the exit status, standard output and standard error.
    fn dry_run(&self, flags: &[&str]) -> (i32, String, String) {
        let mut command = self.isolate(corediscover());
        decode_output(&command.args(["deploy", "--dry-run"]).args(flags).output().unwrap())
    }

    #[track_caller]
    fn assert_refused(&self, flags: &[&str], parts: &[&str]) {
        let (status, output, errors) = self.dry_run(flags);
        assert_eq!((status, output.as_str()), (1, ""), "{errors}");
        for part in parts {
            assert!(errors.contains(part), "{part:?} is missing in: {errors}");
        }
    }
}

#[test]
fn missing_or_old_compose_is_reported_with_the_package_to_install() {
    let workstation = Workstation::new("services: {web: {image: web}}");
    let message = ["Compose 2 or later is not installed", "hint: install", "docker-compose-plugin"];
    workstation.assert_refused(&[], &message);

    // The shell takes the argument `version` as the name of a script. Executing a new file could fail with ETXTBSY.
    std::os::unix::fs::symlink("/bin/sh", workstation.programs().join("docker-compose")).unwrap();
    workstation.write("version", "echo 1.29.2");
    workstation.assert_refused(&[], &message);
}

#[test]
fn the_comparison_with_compose_covers_every_used_key() {
    // Compose 2.26 lacks the first two, and Docker 20.10 the third. The others depend on the processor, the kernel or the file system.
    let untestable = [
        "gpus",
        "label_file",
        "networks.*.mac_address",
        "platform",
        "cpu_rt_period",
        "cpu_rt_runtime",
        "storage_opt",
    ];
    let fixture = fs::read_to_string(repository().join("tests/fixtures/apps-1/keys.yaml")).unwrap();
    let page = keys::reference();
    let rows = page.lines().filter_map(|row| Some(row.split_once("| used |")?.0));
    let paths: Vec<&str> = rows.flat_map(|row| row.split('`').skip(1).step_by(2)).collect();
    assert!(paths.len() > 100, "{paths:?}");
    let is_covered = |path: &str| {
        let key = format!("{}:", path.rsplit('.').next().unwrap());
        untestable.contains(&path) || fixture.split([' ', '{', '\n']).any(|word| word == key)
    };
    let missing: Vec<&str> = paths.into_iter().filter(|path| !is_covered(path)).collect();
    assert!(missing.is_empty(), "add {missing:?} to keys.yaml");
}
