//! Tests for installing the binary from a URL or an image. They run the generated unit's commands with `sh`
//! in a temporary directory.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use super::{DEADLINE, Server, bytes, sha512};
use crate::provision::shell_commands;
use crate::support::{Running, bare_command, corediscover, eventually};

/// A temporary directory that stands in for a machine's `/opt/bin`.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn program(&self) -> PathBuf {
        self.0.path().join("corediscover")
    }

    fn scripts(&self, unit: &str) -> Vec<Command> {
        let commands = shell_commands(unit, "ExecStart");
        assert_eq!(commands.len(), 1, "{unit}");
        let dir = self.0.path().to_str().unwrap();
        let make = |script: &String| {
            let mut command = bare_command("sh");
            command.arg("-c").arg(script.replace("/opt/bin", dir));
            command
        };
        commands.iter().map(make).collect()
    }

    /// Runs the unit's commands in order until one fails, as systemd does. Returns their stderr.
    fn install(&self, unit: &str) -> Result<String, String> {
        let mut stderr = String::new();
        for mut script in self.scripts(unit) {
            let output = script.output().unwrap();
            stderr.push_str(&String::from_utf8_lossy(&output.stderr));
            if !output.status.success() {
                return Err(stderr);
            }
        }
        Ok(stderr)
    }

    fn assert_installed(&self, content: &[u8]) {
        use std::os::unix::fs::PermissionsExt as _;
        assert!(fs::read(self.program()).unwrap() == content, "the installed binary has unexpected content");
        let mode = fs::metadata(self.program()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o755);
        assert_eq!(fs::read_dir(self.0.path()).unwrap().count(), 1, "no temporary files remain");
    }
}

#[test]
fn installs_missing_binary_and_updates_it_when_digest_changes() {
    let (first, second) = (bytes(4, 200_000), bytes(5, 200_000));
    let server = Server::start(&first, &[]);
    let machine = Machine::new();
    let unit = server.install_unit();
    assert_eq!(machine.install(&unit).unwrap(), "");
    machine.assert_installed(&first);
    let downloads = || server.log().lines().filter(|line| line.contains("path=\"/corediscover/")).count();
    assert_eq!(downloads(), 1);
    assert_eq!(machine.install(&unit).unwrap(), "");
    assert_eq!(downloads(), 1, "an existing binary is not downloaded again");

    server.replace(&second);
    let stderr = machine.install(&unit).unwrap();
    assert_eq!(stderr, "", "the binary for the old user-data is already installed");
    machine.assert_installed(&first);
    machine.install(&server.install_unit()).unwrap();
    machine.assert_installed(&second);
    assert_eq!(downloads(), 2);

    // Simulate a power failure during a write. The digest does not match, so the binary is downloaded again.
    write_atomic(&machine.program(), &second[..1000], MODE_PUBLIC).unwrap();
    write_atomic(&machine.0.path().join(".corediscover.new"), b"half", MODE_PUBLIC).unwrap();
    machine.install(&server.install_unit()).unwrap();
    machine.assert_installed(&second);
}

#[test]
fn a_binary_without_execute_permission_is_made_executable() {
    use std::os::unix::fs::PermissionsExt as _;
    let content = bytes(8, 10_000);
    let machine = Machine::new();
    // Nothing listens at this URL.
    let unit = unit_for("http://127.0.0.1:9/corediscover", &content);
    write_atomic(&machine.program(), &content, MODE_PUBLIC).unwrap();
    fs::set_permissions(machine.program(), fs::Permissions::from_mode(0o644)).unwrap();
    assert_eq!(machine.install(&unit).unwrap(), "");
    machine.assert_installed(&content);
}

#[test]
fn download_with_wrong_digest_never_replaces_installed_binary() {
    let (good, other) = (bytes(6, 50_000), bytes(7, 50_000));
    let server = Server::start(&good, &[]);
    let machine = Machine::new();
    let unit = server.install_unit();
    machine.install(&unit).unwrap();
    // The unit expects a digest that the download does not have, as after a user error or tampering.
    let wrong = unit.replace(&format!("{}  ", sha512(&good)), &format!("{}  ", sha512(b"something else")));
    let stderr = machine.install(&wrong).expect("the machine keeps its binary");
    assert!(
        stderr.contains("does not have the expected sha512") && stderr.contains("keeping the existing one"),
        "{stderr}"
    );
    machine.assert_installed(&good);

    // A machine without a binary keeps trying until it gets the right one.
    let blank = Machine::new();
    let url = serve_in_sequence(&[b"<html>please log in</html>", &other, &good]);
    let stderr = blank.install(&unit_for(&url, &good)).unwrap();
    assert_eq!(stderr.matches("does not have the expected sha512: removing it").count(), 2, "{stderr}");
    blank.assert_installed(&good);
}

/// Starts a server that responds with each of `contents` in turn and then repeats the last. Returns its URL.
fn serve_in_sequence(contents: &[&[u8]]) -> String {
    let contents: Vec<Vec<u8>> = contents.iter().map(|content| content.to_vec()).collect();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/corediscover", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let Ok(mut stream) = stream else { continue };
            let read = stream.read(&mut [0; 4096]).unwrap_or(0);
            let content = &contents[number.min(contents.len() - 1)];
            let head =
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", content.len());
            drop(stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(content)));
            assert!(read > 0);
        }
    });
    url
}

#[test]
fn a_machine_with_old_user_data_gets_the_previous_binary() {
    let (first, second, third) = (bytes(13, 40_000), bytes(14, 40_000), bytes(15, 40_000));
    let server = Server::start(&first, &[]);
    let unit = server.install_unit();
    server.replace(&second);
    assert!(server.get("/corediscover.sha512").starts_with(&sha512(&second)));
    let machine = Machine::new();
    assert_eq!(machine.install(&unit).unwrap(), "");
    machine.assert_installed(&first);
    server.replace(&third);
    assert!(server.get("/corediscover.sha512").starts_with(&sha512(&third)));
    let gone = server.curl(&format!("/corediscover/{}", sha512(&first)), &[]);
    let stderr = String::from_utf8_lossy(&gone.stdout).into_owned();
    assert!(stderr.contains("only the current and previous binaries are served"), "{stderr}");
}

/// Starts a server that supports range requests but closes each connection after a third of the content.
/// Returns its URL.
fn serve_in_thirds(content: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/corediscover[1-9]", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { continue };
            let mut request = [0; 4096];
            let read = stream.read(&mut request).unwrap_or(0);
            let asked = String::from_utf8_lossy(&request[..read]).to_lowercase();
            let range = asked.split_once("range: bytes=").and_then(|(_, rest)| rest.split_once('-'));
            let start: usize = range.map_or(0, |(start, _)| start.parse().unwrap());
            let (length, status) = (content.len(), if start > 0 { "206 Partial" } else { "200 OK" });
            let head = format!(
                "HTTP/1.1 {status}\r\nContent-Length: {}\r\nContent-Range: bytes {start}-{}/{length}\r\n\r\n",
                length - start,
                length - 1
            );
            let end = (start + length / 3 + 1).min(length);
            drop(stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&content[start..end])));
        }
    });
    url
}

#[test]
fn interrupted_download_is_resumed() {
    let content = bytes(16, 90_000);
    let machine = Machine::new();
    // The URL contains characters that curl would expand by default.
    let url = serve_in_thirds(content.clone());
    let stderr = machine.install(&unit_for(&url, &content)).unwrap();
    assert!(
        stderr.contains("cannot fetch the binary (try 2): retrying in 2 s") && !stderr.contains("(try 3)"),
        "{stderr}"
    );
    machine.assert_installed(&content);
}

/// Starts a server that truncates its first response and sends later ones in full. Returns its URL.
fn serve_truncated_once(content: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/corediscover", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let Ok(mut stream) = stream else { continue };
            let read = stream.read(&mut [0; 4096]).unwrap_or(0);
            let sent = if number == 0 { content.len() / 2 } else { content.len() };
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", content.len());
            // The client may have disconnected.
            drop(stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&content[..sent])));
            assert!(read > 0);
        }
    });
    url
}

fn unit_for(url: &str, content: &[u8]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let how = format!("url={url},sha512={}", sha512(content));
    let output = corediscover()
        .args(["units", "--systemd", "--etcd", "http://10.0.0.9:2379", "--binary", &how, "--out"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    fs::read_to_string(dir.path().join("corediscover-install.service")).unwrap()
}

#[test]
fn an_interrupted_download_is_retried() {
    let content = bytes(8, 80_000);
    let machine = Machine::new();
    let stderr = machine.install(&unit_for(&serve_truncated_once(content.clone()), &content)).unwrap();
    assert!(stderr.contains("cannot fetch the binary (try 1): retrying in 1 s"), "{stderr}");
    machine.assert_installed(&content);
}

#[test]
fn downloads_are_retried_until_the_server_starts() {
    let content = bytes(9, 10_000);
    // Pick a free port. The server starts on it later.
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let machine = Machine::new();
    let mut script =
        machine.scripts(&unit_for(&format!("http://{address}/corediscover"), &content)).remove(0);
    let log = machine.0.path().join("stderr");
    let mut waiting = Running::start("the unit", script.stderr(fs::File::create(&log).unwrap()));
    eventually(DEADLINE, "the unit logs its third attempt", || {
        let stderr = fs::read_to_string(&log).unwrap();
        stderr.contains("cannot fetch the binary (try 3): retrying in 4 s").then_some(())
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("program");
    write_atomic(&file, &content, MODE_PUBLIC).unwrap();
    let _server = Server::start_with(dir, &address, &["--program", file.to_str().unwrap()]);
    assert_eq!(waiting.exit_code(DEADLINE), Some(0));
    fs::remove_file(log).unwrap();
    machine.assert_installed(&content);

    // A machine that already has a binary, even an outdated one, gives up after a few attempts and keeps it.
    let old = Machine::new();
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    install_by_hand(&old, b"#!/bin/sh\n");
    let stderr = old.install(&unit_for(&format!("http://{free}/corediscover"), &content)).unwrap();
    assert!(stderr.contains("cannot fetch the binary after 5 tries: keeping the existing one"), "{stderr}");
    old.assert_installed(b"#!/bin/sh\n");
}

/// A Docker image with a unique name, removed on drop.
struct Image(String);

impl Image {
    fn new() -> Self {
        Self(format!("cdtest-serve-{}:latest", std::process::id()))
    }

    fn put(&self, content: &[u8]) {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("bin")).unwrap();
        write_atomic(&dir.path().join("bin/corediscover"), content, MODE_PUBLIC).unwrap();
        let made = bare_command("sh")
            .args([
                "-c",
                "tar -C \"$0\" -c bin | docker import --change 'ENTRYPOINT [\"/bin/corediscover\"]' - \"$1\"",
            ])
            .arg(dir.path())
            .arg(&self.0)
            .output()
            .unwrap();
        assert!(made.status.success(), "docker import: {}", String::from_utf8_lossy(&made.stderr));
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        drop(bare_command("docker").args(["rmi", "--force", &self.0]).output());
    }
}

/// Runs the unit that copies the binary out of `image`, with a unique container name.
fn install_image(machine: &Machine, image: &str) -> Result<String, String> {
    install_image_with(machine, image, None)
}

/// Like [`install_image`], but prepends `programs`, a directory with a mock `docker`, to `PATH`.
fn install_image_with(machine: &Machine, image: &str, programs: Option<&Path>) -> Result<String, String> {
    let mut path = std::env::var("PATH").unwrap();
    if let Some(programs) = programs {
        path = format!("{}:{path}", programs.display());
    }
    let dir = tempfile::tempdir().unwrap();
    let output = corediscover()
        .args(["units", "--etcd", "http://10.0.0.9:2379", "--binary", &format!("image={image}"), "--out"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let unit = fs::read_to_string(dir.path().join("corediscover-install.service")).unwrap();
    let container = format!("cdtest-serve-{}", std::process::id());
    let bin = machine.0.path().to_str().unwrap();
    let mut stderr = String::new();
    let mut result = Ok(());
    let steps = [("ExecStartPre", false), ("ExecStart", true), ("ExecStopPost", false)];
    for (key, counts) in steps {
        for script in shell_commands(&unit, key) {
            let script = script.replace("corediscover-install", &container).replace("/opt/bin", bin);
            let output = bare_command("sh").args(["-c", &script]).env("PATH", &path).output().unwrap();
            stderr.push_str(&String::from_utf8_lossy(&output.stderr));
            if counts && !output.status.success() {
                result = Err(());
                break;
            }
        }
    }
    result.map(|()| stderr.clone()).map_err(|()| stderr)
}

/// Creates a mock `docker` whose first `fails` copies write half of the binary and then fail.
fn docker_that_fails(fails: u32) -> tempfile::TempDir {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("docker");
    let script = format!(
        "#!/bin/sh\ntest \"$1\" = cp || exit 0\ncount=$(cat \"$0.count\" 2>/dev/null || echo 0)\n\
         echo $((count + 1)) >\"$0.count\"\nprintf half >\"$3\"\ntest $count -ge {fails} || exit 1\n\
         printf whole >\"$3\"\n"
    );
    write_atomic(&program, script.as_bytes(), MODE_PUBLIC).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    dir
}

#[test]
fn a_failed_copy_keeps_the_existing_binary() {
    let machine = Machine::new();
    install_by_hand(&machine, b"good");
    // A partial copy left behind by a power failure.
    write_atomic(&machine.0.path().join(".corediscover.new"), b"half", MODE_PUBLIC).unwrap();
    let none = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/bin/false", none.path().join("docker")).unwrap();
    let stderr = install_image_with(&machine, "corediscover:1", Some(none.path())).unwrap();
    assert!(stderr.contains("cannot fetch the binary after 5 tries: keeping the existing one"), "{stderr}");
    machine.assert_installed(b"good");

    let always = docker_that_fails(u32::MAX);
    let stderr = install_image_with(&machine, "corediscover:1", Some(always.path())).unwrap();
    assert!(stderr.contains("keeping the existing one"), "{stderr}");
    machine.assert_installed(b"good");

    let blank = Machine::new();
    let twice = docker_that_fails(2);
    let stderr = install_image_with(&blank, "corediscover:1", Some(twice.path())).unwrap();
    assert!(stderr.contains("cannot fetch the binary (try 2): retrying in 2 s"), "{stderr}");
    blank.assert_installed(b"whole");
}

fn install_by_hand(machine: &Machine, content: &[u8]) {
    use std::os::unix::fs::PermissionsExt as _;
    write_atomic(&machine.program(), content, MODE_PUBLIC).unwrap();
    fs::set_permissions(machine.program(), fs::Permissions::from_mode(0o755)).unwrap();
}

mod system {
    use super::*;

    #[test]
    fn binary_from_image_is_updated_and_kept_if_image_is_unavailable() {
        let machine = Machine::new();
        let image = Image::new();
        let (first, second) = (bytes(11, 30_000), bytes(12, 30_000));
        for content in [&first, &second] {
            image.put(content);
            install_image(&machine, &image.0).unwrap();
            machine.assert_installed(content);
        }
        // Neither the registry nor the image exists.
        let stderr = install_image(&machine, "127.0.0.1:1/none:1").unwrap();
        assert!(stderr.contains("cannot fetch the binary (try 1): retrying in 1 s"), "{stderr}");
        assert!(
            stderr.contains("cannot fetch the binary after 5 tries: keeping the existing one"),
            "{stderr}"
        );
        machine.assert_installed(&second);
    }
}
