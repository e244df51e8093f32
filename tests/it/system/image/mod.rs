//! Tests the image built by `make image`, which contains a single static binary.

mod variables;

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::support::docker::{Container, docker, unique_name};
use crate::support::machine::{TIMEOUT, request};
use crate::support::{decode_output, eventually};

/// The image under test.
const IMAGE: &str = "corediscover:latest";

/// Returns the image's name. Panics with a hint if the image has not been built.
#[track_caller]
pub(crate) fn image() -> &'static str {
    let found =
        Command::new("docker").args(["image", "inspect", IMAGE]).output().expect("docker is installed");
    assert!(found.status.success(), "the image {IMAGE} is missing: `make image` builds it");
    IMAGE
}

/// Starts a container of the image, which is removed when the test ends.
#[track_caller]
pub(crate) fn start(word: &str, options: &[&str], arguments: &[&str]) -> Container {
    let name = unique_name(word);
    let mut line = vec!["run", "-d", "--name", &name, "-h", &name];
    line.extend(options);
    line.push(image());
    line.extend(arguments);
    let id = docker(&line);
    Container { name, id }
}

/// Runs a command in the image, and returns the exit code, stdout and stderr.
fn run(options: &[&str], arguments: &[&str]) -> (Option<i32>, String, String) {
    let output = Command::new("docker")
        .args(["run", "--rm"])
        .args(options)
        .arg(image())
        .args(arguments)
        .output()
        .unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

/// The container's address in the network.
#[track_caller]
fn address(container: &Container, network: &str) -> String {
    let format = format!("{{{{(index .NetworkSettings.Networks \"{network}\").IPAddress}}}}");
    docker(&["inspect", "-f", &format, &container.name])
}

/// Sends GET to the agent in the container.
fn get(address: &str, path: &str) -> Option<Value> {
    let (status, _, body) = request(format!("{address}:8500").parse().unwrap(), "GET", path, b"")?;
    (status == 200).then(|| serde_json::from_slice(&body).unwrap())
}

/// The lines of `dig +short`, sorted.
pub(crate) fn dig(server: &str, arguments: &[&str]) -> Vec<String> {
    let output = Command::new("dig")
        .args([&format!("@{server}"), "+short", "+tries=1", "+time=2"])
        .args(arguments)
        .output()
        .expect("dig is installed (dnsutils)");
    let mut lines: Vec<String> = String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// The rows of `consul members` in the container: name, address, status, kind. There are none if the command fails.
pub(crate) fn members(container: &str) -> Vec<[String; 4]> {
    let output =
        Command::new("docker").args(["exec", "-t", container, "consul", "members"]).output().unwrap();
    // A terminal merges stderr into stdout, so the lines of an error would look like rows.
    if !output.status.success() {
        return Vec::new();
    }
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let rows =
        text.lines().skip(1).map(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
    rows.filter_map(|row| row.get(..4)?.to_vec().try_into().ok()).collect()
}

/// Reads a little-endian number of `size` bytes at `offset`.
fn number(bytes: &[u8], offset: usize, size: usize) -> usize {
    bytes[offset..offset + size].iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

/// Types of the program headers, and tags of the dynamic section, of a 64-bit ELF file.
fn elf_types(bytes: &[u8]) -> (Vec<usize>, Vec<usize>) {
    const DYNAMIC: usize = 2;
    assert_eq!(&bytes[..6], b"\x7fELF\x02\x01", "64 bits, little endian");
    let (start, size, count) = (number(bytes, 32, 8), number(bytes, 54, 2), number(bytes, 56, 2));
    let programs: Vec<usize> = (0..count).map(|entry| start + entry * size).collect();
    let mut tags = Vec::new();
    for program in programs.iter().filter(|program| number(bytes, **program, 4) == DYNAMIC) {
        let (start, length) = (number(bytes, program + 8, 8), number(bytes, program + 32, 8));
        tags.extend((start..start + length).step_by(16).map(|entry| number(bytes, entry, 8)));
    }
    (programs.iter().map(|program| number(bytes, *program, 4)).collect(), tags)
}

#[test]
fn errors_and_exit_codes_are_the_same_with_backtraces() {
    for asked in ["RUST_BACKTRACE=1", "RUST_BACKTRACE=full", "RUST_LIB_BACKTRACE=1"] {
        let (code, _, errors) = run(&["-e", asked], &["members"]);
        assert_eq!(code, Some(1), "{asked}: {errors}");
        assert!(errors.contains("127.0.0.1:8500"), "{asked}: {errors}");
    }
}

#[test]
fn doctor_in_a_container_skips_what_only_the_host_can_show() {
    let arguments = ["agent", "-server", "-bootstrap", "-advertise", "10.9.8.7"];
    let agent = start("doctor", &["--network", "none"], &arguments);
    eventually(TIMEOUT, "the agent responds", || members(&agent.name).pop());
    let output = Command::new("docker").args(["exec", &agent.name, "corediscover", "doctor"]).output();
    let (_, report, _) = decode_output(&output.unwrap());
    assert!(report.contains("whether 10.9.8.7 is an address of the host"), "{report}");
    assert!(report.contains("machine-id is not mounted") && !report.contains("rm -f"), "{report}");
}

/// Copies the binary from the image into a directory. Returns its path and the container that it came from.
fn extract_binary(dir: &Path) -> (PathBuf, Container) {
    let name = unique_name("file");
    let id = docker(&["create", "--name", &name, image()]);
    let container = Container { name, id };
    let file = dir.join("corediscover");
    docker(&["cp", &format!("{}:/bin/corediscover", container.name), file.to_str().unwrap()]);
    (file, container)
}

#[test]
fn panic_prints_a_backtrace_with_function_names() {
    let dir = tempfile::tempdir().unwrap();
    let (program, _container) = extract_binary(dir.path());
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    // The limit allows the main thread and one worker, so Tokio panics when it needs a third thread to resolve the host name.
    // It does not apply to root.
    let user = (1_000_000 + std::process::id()).to_string();
    let output = Command::new("setpriv")
        .args(["--reuid", &user, "--regid", &user, "--clear-groups", "prlimit", "--nproc=2"])
        .arg(&program)
        .args(["members", "--http-addr", "localhost:1"])
        .env("TOKIO_WORKER_THREADS", "1")
        .env_remove("RUST_BACKTRACE")
        .output()
        .expect("setpriv and prlimit are installed (util-linux)");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.signal(), Some(Signal::SIGABRT as i32), "{errors}");
    let (message, backtrace) = errors.split_once("\nbacktrace:\n").unwrap_or_else(|| panic!("{errors}"));
    assert!(message.contains(" panicked at ") && message.contains("thread"), "{errors}");
    let own = backtrace.lines().filter(|line| line.contains("corediscover::cli::")).count();
    assert!(own > 0, "{errors}");
}

#[test]
fn binary_is_statically_linked() {
    const INTERPRETER: usize = 3;
    const NEEDED: usize = 1;
    let dir = tempfile::tempdir().unwrap();
    let (file, container) = extract_binary(dir.path());
    let bytes = std::fs::read(&file).unwrap();
    let (programs, tags) = elf_types(&bytes);
    assert!(!programs.contains(&INTERPRETER), "the binary requires a dynamic linker");
    assert!(!tags.contains(&NEEDED), "the binary requires a shared library");
    let shell = format!("docker export {} | tar -t", container.name);
    let listed = Command::new("sh").args(["-c", &shell]).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    // Files that the engine adds to every container.
    let of_engine = ["dev/", "etc/", "proc/", "sys/", ".dockerenv"];
    let mut own: Vec<&str> =
        listed.lines().filter(|path| !of_engine.iter().any(|prefix| path.starts_with(prefix))).collect();
    own.sort_unstable();
    let wanted = [
        "bin/",
        "bin/consul",
        "bin/consul-template",
        "bin/corediscover",
        "bin/docker-entrypoint.sh",
        "bin/registrator",
        "config/",
        "config/agent.json",
        "consul-template/",
        "consul-template/config/",
        "data/",
        "tmp/",
        "usr/",
        "usr/local/",
        "usr/local/bin/",
        "usr/local/bin/consul",
        "usr/local/bin/consul-template",
        "usr/local/bin/docker-entrypoint.sh",
    ];
    assert_eq!(own, wanted, "the image must contain exactly these files");
    assert!(listed.lines().any(|path| path == "etc/ssl/certs/ca-certificates.crt"), "{listed}");
}

#[test]
fn image_entry_points_and_commands_work() {
    let version = env!("CARGO_PKG_VERSION");
    let (code, text, _) = run(&[], &["--version"]);
    assert_eq!(code, Some(0));
    assert!(text.starts_with(&format!("corediscover {version} ")), "{text}");
    let (code, text, _) = run(&["--entrypoint", "consul"], &["version"]);
    assert_eq!(code, Some(0));
    assert!(text.starts_with("Consul v"), "{text}");
    let (code, _, errors) = run(&["--entrypoint", "registrator"], &[]);
    assert_eq!(code, Some(2));
    assert!(errors.contains("Missing required argument for registry URI."), "{errors}");
    let (code, _, errors) = run(&[], &["-server", "-bootstrap", "-bootstrap-expect", "3"]);
    assert_eq!(code, Some(2), "{errors}");
}

#[test]
fn common_mistakes_in_compose_files_get_a_hint() {
    for (arguments, hint) in [
        (
            &["/bin/sh", "-c", "consul agent -dev"][..],
            "copy /bin/corediscover into an image that has a shell",
        ),
        (&["-internal", "consul:8500"], "use consul://host:port"),
        (&["agent", "-dev"], "use a JSON object with Consul's configuration keys"),
    ] {
        let (code, _, errors) = run(&["--network=none", "--env=CONSUL_LOCAL_CONFIG=ui = true"], arguments);
        assert_ne!(code, Some(0), "{errors}");
        assert!(errors.trim_end().ends_with(hint), "{errors}");
    }
}

#[test]
fn cmd_run_prints_the_command_that_starts_the_image() {
    let bridge = corediscover_host::docker_bridge::address().unwrap().unwrap();
    let (code, line, errors) = run(&[], &["cmd:run", "10.0.0.1", "-d"]);
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    let published =
        ["8300:8300", "8301:8301", "8301:8301/udp", "8302:8302", "8302:8302/udp", "8400:8400", "8500:8500"]
            .map(|ports| format!(" \t-p 10.0.0.1:{ports}"))
            .concat();
    assert_eq!(
        line,
        format!(
            "eval docker run --name consul -h $HOSTNAME{published} \t-p {bridge}:53:53 \t-p {bridge}:53:53/udp \t-d \
             \tcorediscover -server -advertise 10.0.0.1 -bootstrap-expect 3\n"
        )
    );
    let (_, line, _) = run(&["-e", "EXPECT=5"], &["cmd:run", "--bridge-ip", "10.9.9.9", "10.0.0.1", "-d"]);
    assert!(line.contains(" \t-p 10.9.9.9:53:53 "), "{line}");
    assert!(line.ends_with("-bootstrap-expect 5\n"), "{line}");
}

#[test]
fn containerised_agent_stops_cleanly_and_keeps_its_data() {
    let agent = start("agent", &[], &["-server", "-bootstrap"]);
    let own = address(&agent, "bridge");
    let row =
        |status: &str| [agent.name.clone(), format!("{own}:8301"), status.to_owned(), "server".to_owned()];
    eventually(TIMEOUT, "the agent is an alive member", || {
        (members(&agent.name) == [row("alive")]).then_some(())
    });
    eventually(TIMEOUT, "DNS answers on port 53, UDP and TCP", || {
        let asked = [&["consul.service.consul"][..], &["+tcp", "consul.service.consul"]];
        asked.iter().all(|arguments| dig(&own, arguments) == [own.as_str()]).then_some(())
    });
    let put = |key: &str| {
        let path = format!("/v1/kv/{key}");
        request(format!("{own}:8500").parse().unwrap(), "PUT", &path, b"kept")
            .filter(|answer| answer.0 == 200)
    };
    eventually(TIMEOUT, "a KV write succeeds", || put("kept"));
    docker(&["stop", "-t", "60", &agent.name]);
    let ended = docker(&["inspect", "-f", "{{.State.Status}} {{.State.ExitCode}}", &agent.name]);
    assert_eq!(ended, "exited 0", "{}", docker(&["logs", &agent.name]));
    docker(&["start", &agent.name]);
    let again = address(&agent, "bridge");
    eventually(TIMEOUT, "the KV entry survives the restart", || {
        let pairs = get(&again, "/v1/kv/kept?consistent")?;
        (pairs[0]["Value"] == "a2VwdA==").then_some(())
    });
}

const DENY: &str =
    r#"{"acl": {"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "s3cret"}}}"#;

/// The `docker run` option that mounts a directory.
fn mount(directory: &Path, at: &str) -> String {
    format!("--volume={}:{at}", directory.display())
}

/// Stdout and stderr of a container.
fn logs(container: &Container) -> String {
    let (_, stdout, stderr) =
        decode_output(&Command::new("docker").args(["logs", &container.name]).output().unwrap());
    stdout + &stderr
}

/// Waits until the container's agent accepts a write with the management token, and asserts that it rejects a
/// write without a token.
#[track_caller]
fn assert_denies_by_default(agent: &Container) {
    let api = format!("{}:8500", address(agent, "bridge")).parse().unwrap();
    let put = |path: &str| request(api, "PUT", path, b"kept").map(|response| response.0);
    eventually(TIMEOUT, "a KV write succeeds", || {
        put("/v1/kv/a?token=s3cret").filter(|status| *status == 200)
    });
    assert_eq!(put("/v1/kv/a"), Some(403));
    assert!(!logs(agent).contains("s3cret"), "{}", logs(agent));
}

/// Covers the commands that have been in common use since Consul 0.5.
#[test]
fn common_docker_exec_commands_for_a_consul_container_work() {
    let agent = start("typed", &[], &["-server", "-bootstrap"]);
    let own = address(&agent, "bridge");
    let api = format!("{own}:8500").parse().unwrap();
    let redis = br#"{"ID": "t2:silly_wright:6379", "Name": "redis", "Port": 32782}"#;
    eventually(TIMEOUT, "a service is registered", || {
        request(api, "PUT", "/v1/agent/service/register", redis).filter(|answer| answer.0 == 200)
    });
    let found = eventually(TIMEOUT, "the service is shown", || {
        let line = "docker exec -it consul consul watch -service=redis -type=service";
        let (code, text) = run_on_terminal(&agent, line);
        let found: Value = serde_json::from_str(text.get(text.find('[')?..=text.rfind(']')?)?).ok()?;
        (code == Some(0) && found[0].is_object()).then_some(found)
    });
    let place = (&found[0]["Node"]["Address"], &found[0]["Service"]["Port"]);
    assert_eq!(place, (&json!(own), &json!(32782)));
    assert_eq!(found[0]["Checks"][0]["CheckID"], "serfHealth");

    let (code, help) = run_on_terminal(&agent, "docker exec -it consul consul --help");
    assert_eq!(code, Some(0), "{help}");
    let of_agent =
        ["agent", "event", "exec", "force-leave", "info", "join", "keygen", "leave", "lock", "maint"];
    for command in of_agent.into_iter().chain(["members", "monitor", "reload", "version", "watch"]) {
        assert!(help.contains(&format!("\n    {command:<15}")), "{command}: {help}");
    }
    let join = format!("join {own}");
    for (command, wanted, expected) in [
        ("members", 0, agent.name.as_str()),
        ("info", 0, "\n\tleader = true\n"),
        ("version", 0, "Consul v"),
        ("keygen", 0, "=\n"),
        ("event -name=deploy", 0, "Event ID: "),
        ("exec -wait=200ms uptime", 0, "0 / 0 node(s) completed / acknowledged\n"),
        (join.as_str(), 0, "Successfully joined cluster by contacting 1 nodes.\n"),
        ("force-leave nobody", 1, "No node found with name 'nobody'"),
        ("lock -shell=false jobs/a consul version", 0, "Consul v"),
        ("maint -enable", 0, "Node maintenance is now enabled\n"),
        ("maint -disable", 0, "Node maintenance is now disabled\n"),
        ("reload", 0, "Configuration reload triggered\n"),
        ("keyring -list", 1, "Keyring is empty (encryption not enabled)"),
    ] {
        let (code, text) = run_on_terminal(&agent, &format!("docker exec -it consul consul {command}"));
        assert!(code == Some(wanted) && text.contains(expected), "{command}: {code:?}: {text}");
    }
}

/// A Docker network that is removed when the test ends. Must be declared before its containers.
struct Network(String);

impl Network {
    fn create(word: &str) -> Self {
        let name = unique_name(word);
        docker(&["network", "create", &name]);
        Self(name)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        drop(Command::new("docker").args(["network", "rm", &self.0]).output());
    }
}

#[test]
fn agent_on_several_networks_advertises_the_default_route_address() {
    let networks = ["one", "two"].map(Network::create);
    let name = unique_name("several");
    let id =
        docker(&["create", "--name", &name, "--network", &networks[0].0, image(), "-server", "-bootstrap"]);
    let agent = Container { name, id };
    docker(&["network", "connect", &networks[1].0, &agent.name]);
    docker(&["start", &agent.name]);
    let process = docker(&["inspect", "-f", "{{.State.Pid}}", &agent.name]);
    let own = networks.each_ref().map(|network| address(&agent, &network.0));
    let advertised = eventually(TIMEOUT, "the agent has a leader", || {
        let state = docker(&["inspect", "-f", "{{.State.Running}}", &agent.name]);
        assert_eq!(state, "true", "{:?}", Command::new("docker").args(["logs", &agent.name]).output());
        let leader = own.iter().find_map(|address| get(address, "/v1/status/leader"))?;
        leader.as_str().filter(|leader| !leader.is_empty()).map(str::to_owned)
    });
    let gateway = default_gateway(&process);
    let routed = networks.iter().position(|network| {
        docker(&["network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", &network.0]) == gateway
    });
    assert_eq!(advertised, format!("{}:8300", own[routed.unwrap()]));
}

/// The default gateway in the network namespace of a process.
fn default_gateway(process: &str) -> String {
    let table = std::fs::read_to_string(format!("/proc/{process}/net/route")).unwrap();
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let default = rows.into_iter().find(|row| row[1] == "00000000").unwrap();
    std::net::Ipv4Addr::from(u32::from_str_radix(default[2], 16).unwrap().to_ne_bytes()).to_string()
}

/// Runs a command line on a terminal, replacing the container name `consul` with the name of `container`.
/// Returns the exit code and the terminal output.
fn run_on_terminal(container: &Container, line: &str) -> (Option<i32>, String) {
    let line = line.replacen(" consul ", &format!(" {} ", container.name), 1);
    let output = Command::new("script")
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .stdin(Stdio::null())
        .output()
        .expect("script is installed (bsdutils)");
    (output.status.code(), String::from_utf8_lossy(&output.stdout).replace('\r', ""))
}
