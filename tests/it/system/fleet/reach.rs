//! Selecting and reaching machines: machine lists, remote commands, and connections that fail or hang.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;

use super::machine::{Machine, TIMEOUT, User, unused_address};
use super::up::Site;
use crate::support::{Running, bare_command, decode_output, eventually, netns};

#[test]
fn unreachable_machines_are_reported_and_the_others_processed() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    // Accepts connections but never responds.
    let mute = TcpListener::bind((unused_address(), 0)).unwrap();
    let mute_name = mute.local_addr().unwrap().to_string();
    let off = format!("{}:2222", unused_address());
    let list = format!("{},{off},{mute_name},no-such-host.invalid", machine.target());
    let words = [
        "--verbose",
        "--accept-new",
        "--timeout",
        "10s",
        "--machines",
        &list,
        "list-machines",
        "--no-legend",
    ];
    let (code, stdout, stderr) = user.fleet(&words);
    assert_eq!(code, 1, "{stderr}");
    let ip = machine.address.ip();
    assert_eq!(stdout, format!("686f7374...\t{ip}\t-\n"), "{stderr}");
    for expected in [
        format!("{}: connected\n", machine.address),
        format!("error: {off}: cannot connect to {off}\n -> Connection refused"),
        format!("error: {mute_name}: the SSH handshake with {mute_name} failed\n"),
        "error: no-such-host.invalid: cannot resolve `no-such-host.invalid`\n".to_owned(),
    ] {
        assert!(stderr.contains(&expected), "{expected}\n{stderr}");
    }
    assert_eq!(stderr.matches("hint: ").count(), 3, "{stderr}");
}

#[test]
fn rejection_by_a_firewall_is_told_apart_from_a_closed_port() {
    let _inside = netns::isolate();
    let user = User::new();
    for (program, host) in [("iptables", "127.0.0.1"), ("ip6tables", "[::1]")] {
        let machine = format!("{host}:2222");
        let connect = || user.fleet(&["--machines", &machine, "list-machines"]).2;
        let closed = connect();
        assert!(closed.contains("check that sshd listens") && !closed.contains("has rejected"), "{closed}");
        // `ufw limit` ends in this rule.
        let rule = "-A INPUT -p tcp --dport 2222 -j REJECT".split(' ');
        assert!(bare_command(program).args(rule).status().unwrap().success());
        let rejected = connect();
        for expected in
            ["a firewall has rejected the connection", "`ufw limit`", "to any port 2222 proto tcp`"]
        {
            assert!(rejected.contains(expected), "{expected}: {rejected}");
        }
    }
}

#[test]
fn up_refuses_an_example_email_address_before_it_installs_anything() {
    let site = Site::new(1);
    let (code, _, stderr) =
        site.up(1, &["--proxy", "--acme-domain", "shop.test", "--acme-email", "ops@example.com"]);
    assert!(code == 1 && stderr.contains("because example.com is reserved for examples"), "{stderr}");
    assert!(!site.machines[0].path("opt/bin").exists());
}

#[test]
fn reads_machines_and_metadata_from_a_file() {
    let user = User::new();
    let machines =
        [1, 2].map(|number| Machine::new(&format!("{number}-host")).authorize(&user.key()).start());
    let file = user.home.path().join("machines");
    let text = format!("# ours\n{} role=web,disk=ssd\n{}\n", machines[0].target(), machines[1].target());
    corediscover_host::files::write_atomic(&file, text.as_bytes(), 0o600).unwrap();
    let file = file.display().to_string();
    let words = ["--accept-new", "--machines", &file, "list-machines"];
    let (code, stdout, stderr) = user.fleet(&words);
    assert_eq!(code, 0, "{stderr}");
    let ips = machines.each_ref().map(|machine| machine.address.ip());
    let lines: Vec<&str> = stdout.lines().collect();
    assert_eq!(lines[1..].len(), 2, "{stdout}");
    assert!(lines[1].starts_with("312d686f...\t") && lines[1].ends_with("disk=ssd,role=web"), "{stdout}");
    assert!(lines[2].contains(&ips[1].to_string()) && lines[2].ends_with("\t-"), "{stdout}");
    let (_, json, _) = user.fleet(&[&words[..], &["--json"]].concat());
    let rows: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(rows[0]["metadata"]["role"], "web");
    assert_eq!(rows[1]["hostname"], "2-host");
}

#[test]
fn an_invalid_list_of_machines_is_a_usage_error_with_a_hint() {
    let user = User::new();
    for (words, expected) in [
        (&["list-units"][..], "no machines were given"),
        (&["--machines", "a,,b", "list-units"], "is not a valid machine: use [user@]host[:port]"),
        (&["--machines", "a,a", "list-units"], "a is listed twice"),
        (&["--machines", "a", "--vagrant", "list-units"], "--machines and --vagrant cannot be combined"),
        (&["--machines", "a", "--timeout", "soon", "list-units"], "--timeout"),
        (&["--machines", "a", "--timeout", "0", "list-units"], "it must be longer than zero"),
        (&["up", "a", "--wait", "0s"], "it must be longer than zero"),
        (&["--machines", "a", "ssh"], "no machine was given"),
        (&["--machines", "a", "start", "/etc/"], "/etc/ is a directory"),
        (&["up", "a", "--machines", "b"], "two lists of machines were given"),
        (&["--machines", "a", "start", "we b"], "unit name must contain"),
        (&["--machines", "a", "start", "web@.service"], "web@.service is a template"),
    ] {
        let (code, stdout, stderr) = user.fleet(words);
        assert!(code == 2 && stdout.is_empty() && stderr.contains(expected), "{words:?}: {code} {stderr}");
    }
    let (code, _, stderr) = user.fleet(&["--machines", "./none", "list-units"]);
    assert!(code == 1 && stderr.contains("cannot read the machines in ./none"), "{stderr}");
}

#[test]
fn ssh_passes_arguments_unchanged_and_returns_the_exit_code() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let name = machine.address.to_string();
    let script = "printf '%s|' \"$@\"; echo to-stderr >&2; exit 7";
    let (code, stdout, stderr) =
        user.on(&[&machine], &["ssh", &name, "sh", "-c", script, "sh", "a b", "$HOME", "it's", "*", ""]);
    assert_eq!((code, stdout.as_str()), (7, "a b|$HOME|it's|*||"), "{stderr}");
    assert!(stderr.contains("to-stderr"), "{stderr}");
    // Select the machine by a prefix of its id, and by its host name.
    for name in ["686f7374", "host-1"] {
        let (code, stdout, _) = user.on(&[&machine], &["ssh", name, "hostname"]);
        assert_eq!((code, stdout.as_str()), (0, "host-1\n"));
    }
    // A single argument is a command line for the remote shell.
    assert_eq!(user.run_ok(&[&machine], &["ssh", &name, "echo a; echo b | tr b c"]), "a\nc\n");
    let (code, _, stderr) = user.on(&[&machine], &["ssh", "other", "true"]);
    assert!(code == 1 && stderr.contains("no reachable machine is called `other`"), "{stderr}");
    let (code, _, stderr) = user.on(&[&machine], &["ssh", &name]);
    assert!(code == 1 && stderr.contains("a shell needs a terminal"), "{stderr}");
}

#[test]
fn command_that_exceeds_an_ssh_packet_is_refused_with_the_limit() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let text = "x".repeat(34_400);
    assert_eq!(user.run_ok(&[&machine], &["ssh", "host-1", "printf", &text]), text);
    let (code, _, stderr) = user.on(&[&machine], &["ssh", "host-1", "printf", &"x".repeat(35_000)]);
    assert!(code == 1 && stderr.contains("at most 34700 can be sent through SSH"), "{stderr}");
}

#[test]
fn command_that_closes_its_outputs_may_outlast_the_timeout() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    // The default timeout is 10 s.
    let script = "exec >/dev/null 2>&1; sleep 11; exit 7";
    let (code, _, stderr) = user.on(&[&machine], &["ssh", &machine.address.to_string(), script]);
    assert_eq!(code, 7, "{stderr}");
}

#[test]
fn power_failure_during_a_command_is_reported_as_lost_connection() {
    let user = User::new();
    let mut machine = Machine::new("host-1").authorize(&user.key()).start();
    let (target, name) = (machine.target(), machine.address.to_string());
    let words =
        ["--accept-new", "--machines", &target, "ssh", &name, "sh", "-c", "touch /opt/begun; sleep 1000"];
    let output = user.home.path().join("output");
    let mut command = user.command(&words);
    command.stderr(std::fs::File::create(&output).unwrap()).stdout(Stdio::null());
    let mut process = Running::start("fleet ssh", &mut command);
    eventually(TIMEOUT, "the remote command starts", || machine.path("opt/begun").exists().then_some(()));
    machine.power_off();
    assert_eq!(process.exit_code(TIMEOUT), Some(255));
    let stderr = std::fs::read_to_string(output).unwrap();
    let lost = format!("error: {name}: the connection ended before the command's exit code arrived\n");
    assert!(stderr.contains(&lost), "{stderr}");
    // The exit code is also unknown if the machine is off.
    let (code, _, stderr) = user.fleet(&words);
    assert!(code == 255 && stderr.contains(&format!("error: {name}: cannot connect to ")), "{stderr}");
}

/// Relays one connection to `server`, and closes it after forwarding `replies` chunks from the server.
fn relay(listener: TcpListener, server: SocketAddr, replies: usize) {
    // A blocking `accept` would hang the test if `fleet` never connected.
    listener.set_nonblocking(true).unwrap();
    let (client, _) = eventually(TIMEOUT, "fleet connects to the relay", || listener.accept().ok());
    client.set_nonblocking(false).unwrap();
    // After a failed key exchange, `fleet` reconnects to list the server's algorithms. Close the listener so
    // that this attempt does not hang.
    drop(listener);
    let server = TcpStream::connect(server).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // Either side may be gone at any time, so errors only end the relay.
            drop(std::io::copy(&mut &client, &mut &server));
            drop(server.shutdown(Shutdown::Write));
        });
        let mut buffer = vec![0; 64 << 10];
        for relayed in 0.. {
            let count = (&server).read(&mut buffer).unwrap_or(0);
            if count == 0 || relayed == replies || (&client).write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        drop(client.shutdown(Shutdown::Both));
    });
}

#[test]
fn connection_lost_at_any_step_exits_with_255() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let (address, server) = (unused_address(), machine.address);
    let succeeds = |replies| {
        let listener = TcpListener::bind((address, 0)).unwrap();
        let name = listener.local_addr().unwrap().to_string();
        let words = ["--accept-new", "--machines", &format!("root@{name}"), "ssh", &name, "exit 7"];
        let fleet = user.command(&words).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        relay(listener, server, replies);
        let (code, _, stderr) = decode_output(&fleet.wait_with_output().unwrap());
        assert!(code == 255 || code == 7, "exit code {code} after {replies} replies: {stderr}");
        code == 7
    };
    let needed = (0..200).position(succeeds);
    assert!(needed.is_some_and(|replies| replies > 0), "{needed:?}");
}

#[test]
fn a_machine_that_hangs_after_the_login_is_reported() {
    let user = User::new();
    let machines = [1, 2].map(|number| Machine::new(&format!("{number}-host")).authorize(&user.key()));
    // Simulate an unresponsive systemd.
    let units = machines[0].path("lib/corediscover-fleet/units");
    std::fs::create_dir_all(&units).unwrap();
    corediscover_host::files::write_atomic(&units.join("a.service"), b"[Service]\n", 0o644).unwrap();
    machines[0].put("systemctl", "#!/bin/sh\nexec sleep 1000\n", 0o755);
    let machines = machines.map(Machine::start);
    let list = format!("{},{}", machines[0].target(), machines[1].target());
    let words = ["--accept-new", "--timeout", "10s", "--machines", &list, "list-machines", "--no-legend"];
    let (code, stdout, stderr) = user.fleet(&words);
    assert_eq!((code, stdout.lines().count()), (1, 1), "{stderr}");
    let expected = format!(
        "error: {}: the login succeeded, but the machine did not respond within 60s\n",
        machines[0].address
    );
    assert!(stderr.contains(&expected) && stderr.contains("hint: "), "{stderr}");
}

#[test]
fn a_vagrant_machine_that_is_off_is_reported() {
    let user = User::new();
    let machine = Machine::new("host-1").authorize(&user.key()).start();
    let (ip, port) = (machine.address.ip(), machine.address.port());
    let vagrant = format!(
        "#!/bin/sh\ncase \"$1 $2\" in\n'status --machine-readable')\n\
         printf '1,off,metadata,provider,x\\n1,off,state,poweroff\\n1,on,state,running\\n1,,ui,info,all\\n' ;;\n\
         'ssh-config on')\nprintf 'Host on\\n  HostName {ip}\\n  User root\\n  Port {port}\\n  StrictHostKeyChecking no\\n' ;;\n\
         *) echo 'the machine is not ready' >&2; exit 1 ;;\nesac\n"
    );
    let dir = user.home.path().join("bin");
    std::fs::create_dir(&dir).unwrap();
    corediscover_host::files::write_atomic(&dir.join("vagrant"), vagrant.as_bytes(), 0o755).unwrap();
    let path = format!("{}:/usr/bin:/bin", dir.display());
    let mut command = user.command(&["--verbose", "--vagrant", "list-machines", "--no-legend"]);
    let (code, stdout, stderr) = decode_output(&command.env("PATH", path).output().unwrap());
    assert_eq!((code, stdout.lines().count()), (1, 1), "{stderr}");
    assert!(
        stderr.contains("error: off: `vagrant ssh-config off` failed: the machine is not ready\n"),
        "{stderr}"
    );
    assert!(stderr.contains("on: connected\n"), "{stderr}");
}
