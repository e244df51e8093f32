//! Tests that each machine gets the binary for its architecture. A machine is a temporary directory with a
//! mock `uname`.

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use serde_json::Value;

use super::{Server, sha512};
use crate::provision::{EM_AARCH64, EM_X86_64, elf, shell_commands};
use crate::support::{bare_command, binary, corediscover};

struct Machine(tempfile::TempDir);

impl Machine {
    fn new(architecture: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let uname = format!("#!/bin/sh\necho {architecture}\n");
        write_atomic(&dir.path().join("uname"), uname.as_bytes(), 0o755).unwrap();
        Self(dir)
    }

    fn program(&self) -> PathBuf {
        self.0.path().join("corediscover")
    }

    fn shell(&self, script: &str) -> Output {
        let dir = self.0.path().to_str().unwrap();
        let mut shell = bare_command("sh");
        shell.arg("-c").arg(script.replace("/opt/bin", dir)).current_dir(dir);
        shell.env("PATH", format!("{dir}:/usr/bin:/bin")).output().unwrap()
    }

    /// Runs the unit's shell commands for `keys` until one fails, and returns the stderr of that command.
    fn run(&self, unit: &str, keys: &[&str]) -> Result<(), String> {
        for script in keys.iter().flat_map(|key| shell_commands(unit, key)) {
            let output = self.shell(&script);
            if !output.status.success() {
                return Err(String::from_utf8(output.stderr).unwrap());
            }
        }
        Ok(())
    }

    fn install(&self, unit: &str) -> Result<(), String> {
        self.run(unit, &["ExecStartPre", "ExecStart"])
    }
}

/// Starts a server for both architectures. [`Server::replace`] replaces the x86-64 binary.
fn server_for_both() -> Server {
    let dir = tempfile::tempdir().unwrap();
    let (intel, arm) = (dir.path().join("program"), dir.path().join("arm"));
    write_atomic(&intel, &elf(EM_X86_64, "1"), MODE_PUBLIC).unwrap();
    write_atomic(&arm, &elf(EM_AARCH64, "1"), MODE_PUBLIC).unwrap();
    let flags = ["--program", intel.to_str().unwrap(), "--program", arm.to_str().unwrap()];
    Server::start_with(dir, "127.0.0.1:0", &flags)
}

/// Extracts the unit whose name ends with `name` from the user-data at `path`.
fn unit_in(server: &Server, path: &str, name: &str) -> String {
    let text = server.get(path);
    let read: Value = serde_json::from_str(&text).unwrap_or_else(|_| serde_saphyr::from_str(&text).unwrap());
    let (list, key, content) = match path {
        "/cloud-config" => (&read["coreos"]["units"], "name", "content"),
        "/cloud-init/user-data" => (&read["write_files"], "path", "content"),
        _ => (&read["systemd"]["units"], "name", "contents"),
    };
    let unit = list.as_array().unwrap().iter().find(|unit| unit[key].as_str().unwrap().ends_with(name));
    unit.unwrap()[content].as_str().unwrap().to_owned()
}

#[test]
fn every_format_installs_the_binary_for_the_architecture_of_the_machine() {
    let server = server_for_both();
    let formats = ["/cloud-config", "/cloud-init/user-data", "/ignition", "/butane"];
    let units = formats.map(|path| unit_in(&server, path, "corediscover-install.service"));
    for unit in units.into_iter().chain([server.install_unit()]) {
        for (architecture, number) in [("x86_64", EM_X86_64), ("aarch64", EM_AARCH64)] {
            let machine = Machine::new(architecture);
            machine.install(&unit).unwrap();
            assert_eq!(fs::read(machine.program()).unwrap(), elf(number, "1"), "{unit}");
        }
    }
}

#[test]
fn the_command_on_the_index_page_downloads_the_binary_for_the_machine() {
    let server = server_for_both();
    let index = server.get("/");
    for path in index.lines().skip_while(|line| *line != "All paths:").skip(1).map(str::trim) {
        assert!(server.curl(path, &["-f"]).status.success(), "{path}");
    }
    let machine = Machine::new("aarch64");
    let output = machine.shell(index.lines().find(|line| line.contains("sha512sum -c")).unwrap());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(fs::read(machine.program()).unwrap(), elf(EM_AARCH64, "1"));
}

#[test]
fn a_missing_binary_is_named_before_anything_is_installed() {
    let server = Server::start_with(tempfile::tempdir().unwrap(), "127.0.0.1:0", &[]);
    let other = if cfg!(target_arch = "aarch64") { "x86_64" } else { "aarch64" };
    let missing = format!("no binary for {other} is served");
    assert!(server.log().contains(&missing), "{}", server.log());
    assert!(server.get("/").contains(&missing));
    assert!(server.head(&format!("/corediscover-{other}"), &[]).starts_with("http/1.1 404"));

    let machine = Machine::new(other);
    let packages = unit_in(&server, "/cloud-init/user-data", "corediscover-packages.service");
    let agent = unit_in(&server, "/ignition", "corediscover-agent.service");
    for result in [
        machine.install(&server.install_unit()),
        machine.run(&packages, &["ExecStartPre"]),
        machine.run(&agent, &["ExecStartPre"]),
    ] {
        let stderr = result.unwrap_err();
        assert!(stderr.contains(&format!("there is no corediscover binary for {other},")), "{stderr}");
    }
    assert!(!machine.program().exists());
}

#[test]
fn a_32_bit_system_on_a_64_bit_kernel_gets_no_binary() {
    let server = server_for_both();
    let machine = Machine::new("aarch64");
    write_atomic(&machine.0.path().join("getconf"), b"#!/bin/sh\necho 32\n", 0o755).unwrap();
    let stderr = machine.install(&server.install_unit()).unwrap_err();
    assert!(stderr.contains("needs a 64-bit operating system") && !machine.program().exists(), "{stderr}");
}

#[test]
fn the_server_adds_its_own_binary_to_one_for_another_architecture() {
    let other = elf(if cfg!(target_arch = "aarch64") { EM_X86_64 } else { EM_AARCH64 }, "1");
    let server = Server::start(&other, &[]);
    let unit = server.install_unit();
    assert!(unit.contains(&sha512(&other)) && unit.contains(&sha512(&fs::read(binary()).unwrap())), "{unit}");
}

#[test]
fn a_binary_can_only_be_replaced_by_one_for_the_same_architecture() {
    let server = server_for_both();
    server.replace(&elf(EM_AARCH64, "2"));
    assert_eq!(server.curl("/corediscover-x86_64", &[]).stdout, elf(EM_X86_64, "1"));
    assert!(server.log().contains("is no longer a binary for x86_64"), "{}", server.log());
    server.replace(&elf(EM_X86_64, "2"));
    assert_eq!(server.curl("/corediscover-x86_64", &[]).stdout, elf(EM_X86_64, "2"));
}

#[test]
fn several_files_must_be_binaries_for_different_architectures() {
    let dir = tempfile::tempdir().unwrap();
    write_atomic(&dir.path().join("arm"), &elf(EM_AARCH64, "1"), MODE_PUBLIC).unwrap();
    write_atomic(&dir.path().join("script"), b"#!/bin/sh\n", MODE_PUBLIC).unwrap();
    for (first, second, reason) in [
        ("arm", "arm", "are both binaries for aarch64"),
        ("arm", "script", "it is a script"),
        ("script", "arm", "it is a script"),
    ] {
        let mut command = corediscover();
        command.args(["serve-provision", "--listen", "127.0.0.1:0", "--program", first, "--program", second]);
        let output = command.current_dir(dir.path()).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        assert!(output.stdout.is_empty() && stderr.contains(reason), "{stderr}");
    }
}

#[test]
fn a_debian_package_is_not_served_as_the_binary() {
    let dir = tempfile::tempdir().unwrap();
    write_atomic(&dir.path().join("a.deb"), b"!<arch>\ndebian-binary", MODE_PUBLIC).unwrap();
    let mut command = corediscover();
    command.args(["serve-provision", "--listen", "127.0.0.1:0", "--program", "a.deb"]);
    let output = command.current_dir(dir.path()).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("a.deb: it is a Debian package"), "{stderr}");
}
