//! Tests for `serve-provision`, which serves the binary and user-data to machines. They use the real curl and
//! the real parsers, and run the generated unit's commands in a temporary directory.

mod architectures;
mod installing;

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use crate::support::{Running, bare_command, binary, corediscover, eventually};

/// A timeout long enough for a heavily loaded machine.
const DEADLINE: Duration = Duration::from_mins(2);
/// Python script that fetches user-data as cloud-init does for `ds=nocloud;s=URL`, and validates it against
/// cloud-init's schema.
const NOCLOUD: &str = "import sys
from cloudinit import util
read = util.read_seeded(sys.argv[1], timeout=120, retries=0)
meta, user = read[0], read[1]
assert meta['instance-id'] == 'corediscover', meta
open(sys.argv[2], 'wb').write(user if isinstance(user, bytes) else user.encode())
from cloudinit.config.schema import get_schema, validate_cloudconfig_file
validate_cloudconfig_file(sys.argv[2], get_schema())
";

/// A running `serve-provision` process and its log.
struct Server {
    process: Running,
    /// The URL that the server printed, with a trailing slash.
    url: String,
    dir: tempfile::TempDir,
}

impl Server {
    /// Starts a server on a free port that serves `program` as the binary.
    fn start(program: &[u8], more: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("program");
        write_atomic(&file, program, MODE_PUBLIC).unwrap();
        Self::start_with(dir, "127.0.0.1:0", &[&["--program", file.to_str().unwrap()], more].concat())
    }

    fn start_with(dir: tempfile::TempDir, listen: &str, more: &[&str]) -> Self {
        let log = fs::File::create(dir.path().join("log")).unwrap();
        let mut command = corediscover();
        command.args(["serve-provision", "--listen", listen, "--etcd", "http://10.0.0.9:2379"]).args(more);
        let mut child = command.stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let mut url = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut url).unwrap();
        let process = Running::of("serve-provision", child);
        let log = fs::read_to_string(dir.path().join("log")).unwrap();
        assert!(url.starts_with("http://"), "{url} {log}");
        Self { process, url: url.trim_end().to_owned(), dir }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    fn replace(&self, program: &[u8]) {
        write_atomic(&self.dir.path().join("program"), program, MODE_PUBLIC).unwrap();
    }

    /// Requests `path` with curl, which writes the response body to stdout.
    fn curl(&self, path: &str, more: &[&str]) -> Output {
        let url = format!("{}{}", self.url, path.trim_start_matches('/'));
        let mut curl = bare_command("curl");
        let output = curl.args(["-sS", "--max-time", "60"]).args(more).arg(url).output();
        output.expect("cannot run curl (Debian package curl)")
    }

    #[track_caller]
    fn get(&self, path: &str) -> String {
        let output = self.curl(path, &["-f"]);
        assert!(output.status.success(), "{path}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the status line and headers of the response, in lower case.
    fn head(&self, path: &str, more: &[&str]) -> String {
        let output = self.curl(path, &[&["-D", "-", "-o", "/dev/null"], more].concat());
        String::from_utf8(output.stdout).unwrap().to_lowercase()
    }

    /// Fetches the unit that installs the binary on a machine with cloud-init.
    fn install_unit(&self) -> String {
        self.get("/units/corediscover-install.service")
    }
}

fn sha512(content: &[u8]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("content");
    write_atomic(&path, content, MODE_PUBLIC).unwrap();
    let output = bare_command("sha512sum").arg(path).output().unwrap();
    String::from_utf8(output.stdout).unwrap().split(' ').next().unwrap().to_owned()
}

/// Pseudo-random bytes for a test binary.
fn bytes(seed: u64, count: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(2).wrapping_add(1);
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    };
    (0..count).map(|_| next()).collect()
}

#[test]
fn user_data_includes_the_container_network() {
    let server = Server::start(b"binary", &["--network", "--network-port", "9000"]);
    for path in [
        "/cloud-config",
        "/cloud-init/user-data",
        "/ignition",
        "/butane",
        "/units/corediscover-network.service",
    ] {
        assert!(server.get(path).contains("COREDISCOVER_NETWORK_PORT=9000"), "{path}");
    }
}

#[test]
fn the_binary_supports_range_requests() {
    let program = bytes(2, 100_000);
    let server = Server::start(&program, &[]);
    let head = server.head("/corediscover", &["-I"]);
    let tag = format!("\"{}\"", sha512(&program));
    assert!(head.starts_with("http/1.1 200") && head.contains("content-length: 100000\r"), "{head}");
    assert!(head.contains("accept-ranges: bytes\r") && head.contains(&format!("etag: {tag}\r")), "{head}");
    assert_eq!(
        server.curl("/corediscover", &["-I", "-o", "/dev/null", "-w", "%{size_download}"]).stdout,
        b"0"
    );

    assert_eq!(server.curl("/corediscover", &["-r", "10-19"]).stdout, &program[10..20]);
    assert_eq!(server.curl("/corediscover", &["-r", "-7"]).stdout, &program[99_993..]);
    assert!(server.head("/corediscover", &["-r", "10-19"]).contains("content-range: bytes 10-19/100000\r"));
    let outside = server.head("/corediscover", &["-r", "100000-"]);
    assert!(outside.starts_with("http/1.1 416") && outside.contains("bytes */100000"), "{outside}");

    let same = format!("If-None-Match: {tag}");
    assert!(server.head("/corediscover", &["-H", &same]).starts_with("http/1.1 304"));
    let unchanged = server.head("/corediscover", &["-I", "-H", &same]);
    assert!(unchanged.starts_with("http/1.1 304") && !unchanged.contains("content-length"), "{unchanged}");
    assert!(server.head("/corediscover", &["-H", "If-None-Match: \"x\""]).starts_with("http/1.1 200"));

    // An interrupted download resumes, or restarts if the file has changed.
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("part");
    write_atomic(&file, &program[..40_000], MODE_PUBLIC).unwrap();
    let resumed = server.curl("/corediscover", &["-f", "-C", "-", "-o", file.to_str().unwrap()]);
    assert!(resumed.status.success());
    assert_eq!(fs::read(&file).unwrap(), program);
    let newer = bytes(3, 100_000);
    server.replace(&newer);
    let if_range = format!("If-Range: {tag}");
    let whole = server.curl("/corediscover", &["-r", "40000-", "-H", &if_range]).stdout;
    assert_eq!(whole, newer, "a stale If-Range returns the whole new binary");
    assert!(server.get("/corediscover.sha512").starts_with(&sha512(&newer)));
}

#[test]
fn rejects_write_methods_and_ignores_host_header() {
    let server = Server::start(b"program", &[]);
    for method in ["POST", "PUT", "DELETE"] {
        let head = server.head("/corediscover", &["-X", method]);
        assert!(head.starts_with("http/1.1 405") && head.contains("allow: get, head\r"), "{head}");
    }
    assert!(server.head("/../../etc/passwd", &["--path-as-is"]).starts_with("http/1.1 404"));
    let text = server.curl("/cloud-init/user-data", &["-H", "Host: evil.example"]).stdout;
    let text = String::from_utf8(text).unwrap();
    assert!(!text.contains("evil.example") && text.contains(&server.url), "{text}");
    let large = format!("X-Large: {}", "a".repeat(64 << 10));
    assert!(!server.head("/", &["-H", &large]).starts_with("http/1.1 200"));

    let log = server.log();
    let line =
        log.lines().find(|line| line.contains("evil") || line.contains("/cloud-init/user-data")).unwrap();
    for part in ["peer=127.0.0.1:", "method=GET", "path=\"/cloud-init/user-data\"", "status=200"] {
        assert!(line.contains(part), "{line}");
    }

    let behind = Server::start(b"program", &["--url", "http://boot.example:8080/"]);
    assert_eq!(behind.url, "http://boot.example:8080/");
}

#[test]
fn user_data_contains_the_address_that_the_machine_connected_to() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir, "0.0.0.0:0", &[]);
    let port = server.url.trim_end_matches('/').rsplit_once(':').unwrap().1;
    for address in ["127.0.0.1", "127.0.0.2"] {
        let url = format!("http://{address}:{port}/units/corediscover-install.service");
        let output = bare_command("curl").args(["-fsS", &url]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains(&format!("\"http://{address}:{port}/corediscover/")), "{text}");
    }
    // Without --program, the server serves its own binary.
    let served =
        bare_command("curl").args(["-fsS", &format!("http://127.0.0.1:{port}/corediscover.sha512")]).output();
    let expected = sha512(&fs::read(binary()).unwrap());
    assert!(String::from_utf8(served.unwrap().stdout).unwrap().starts_with(&expected));
}

#[test]
fn disconnects_stalled_clients_and_finishes_downloads_on_shutdown() {
    let program = bytes(10, 30 << 20);
    let mut server = Server::start(&program, &[]);
    let address = server.url.trim_start_matches("http://").trim_end_matches('/').to_owned();
    let mut slow = TcpStream::connect(&address).unwrap();
    slow.write_all(b"GET / HTTP/1.1\r\nHost").unwrap();
    slow.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut rest = Vec::new();
    // A connection reset also counts as a disconnect.
    drop(slow.read_to_end(&mut rest));
    assert!(!rest.starts_with(b"HTTP/1.1 200"));

    let mut download = TcpStream::connect(&address).unwrap();
    download.write_all(b"GET /corediscover HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let mut first = [0; 1024];
    download.read_exact(&mut first).unwrap();
    server.process.signal(nix::sys::signal::Signal::SIGTERM);
    eventually(DEADLINE, "new connections are refused", || TcpStream::connect(&address).err().map(drop));
    let mut rest = Vec::new();
    download.read_to_end(&mut rest).unwrap();
    assert!(rest.ends_with(&program[program.len() - 1000..]), "the download was cut off");
    assert_eq!(server.process.exit_code(DEADLINE), Some(0));
}

#[test]
fn rejects_invalid_settings_at_startup() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let none = Path::new("/no/such/program").to_str().unwrap();
    for (words, code, part) in [
        (&["serve-provision"][..], 2, "--listen"),
        (&["serve-provision", "--listen", "here"], 2, "--listen"),
        (&["serve-provision", "--listen", &taken], 1, "choose another address or port with --listen"),
        (&["serve-provision", "--listen", "127.0.0.1:0", "--program", none], 1, "--program"),
        (&["serve-provision", "--listen", "127.0.0.1:0", "--print-spec"], 2, "--print-spec"),
        (&["serve-provision", "--listen", "127.0.0.1:0", "--servers", "2"], 2, "cannot use 2 servers"),
    ] {
        let output = corediscover().args(words).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{words:?}: {stderr}");
        assert!(output.stdout.is_empty() && stderr.contains(part), "{words:?}: {stderr}");
    }
}

mod system {
    use super::*;

    #[test]
    fn every_listed_path_serves_valid_content() {
        let program = bytes(1, 300_000);
        let server = Server::start(&program, &[]);
        let index = server.get("/");
        let listed: Vec<&str> =
            index.lines().skip_while(|line| *line != "All paths:").skip(1).map(str::trim).collect();
        assert!(listed.len() >= 12, "{index}");
        for path in &listed {
            assert!(server.curl(path, &["-f", "-o", "/dev/null"]).status.success(), "{path}");
        }
        let digest = sha512(&program);
        assert_eq!(server.get("/corediscover.sha512"), format!("{digest}  corediscover\n"));

        // The download command on the index page works as printed.
        let machine = tempfile::tempdir().unwrap();
        let line = index.lines().find(|line| line.contains("sha512sum -c")).unwrap();
        let output = bare_command("sh").args(["-c", line]).current_dir(machine.path()).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(fs::read(machine.path().join("corediscover")).unwrap(), program);

        // cloud-init's own code fetches the data, and its schema accepts it.
        let seed = format!("{}cloud-init/", server.url);
        assert!(index.contains(&format!("ds=nocloud;s={seed}\n")), "{index}");
        let user_data = machine.path().join("user-data");
        let output =
            bare_command("/usr/bin/python3").args(["-c", NOCLOUD, &seed]).arg(&user_data).output().unwrap();
        assert!(output.status.success(), "cloud-init: {}", String::from_utf8_lossy(&output.stderr));
        let text = fs::read_to_string(&user_data).unwrap();
        assert!(text.contains(&format!("\"{}corediscover/{digest}\"", server.url)), "{text}");

        let config = machine.path().join("config.ign");
        write_atomic(&config, server.get("/ignition").as_bytes(), MODE_PUBLIC).unwrap();
        let output = bare_command("ignition-validate").arg(&config).output();
        let output = output.expect("cannot run ignition-validate (Debian package ignition)");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        assert!(server.get("/cloud-config").starts_with("#cloud-config\n"));
        assert!(server.get("/butane").contains(&format!("sha512-{digest}")));
    }
}
