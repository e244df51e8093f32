//! `app forward`, and the commands with `--cluster` that need whole machines.

use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::project::{Project, container_of};
use super::{assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::released::{binary, older_binary};
use crate::wait::until_ok;

const IMAGE: &str = "localhost/forward:1";
const AS_NOBODY: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";
/// More than all windows and socket buffers on the way.
const LARGE_BYTES: usize = 48 << 20;

/// Port 7 of `tools` echoes, and its port 80 listens only on loopback.
fn compose() -> String {
    format!(
        "name: shop
services:
  db:
    image: {IMAGE}
    command: [redis-server, --protected-mode, 'no', --save, '']
    networks: [private]
  tools:
    image: {IMAGE}
    init: true
    command: [sh, -c, 'nc -ll -p 7 -e cat & exec httpd -f -p 127.0.0.1:80 -h /etc']
    deploy: {{replicas: 2}}
networks:
  private: {{internal: true}}
"
    )
}

fn import_image(project: &Project, machines: &[Machine]) {
    project.run(
        "mkdir -p root/bin; cp /usr/bin/redis-server /bin/busybox root/bin
        for name in sh cat nc httpd; do ln -s busybox root/bin/$name; done
        ldd /usr/bin/redis-server | grep -o '/[^ ]*lib[^ ]*\\|/lib[^ ]*' | xargs cp --dereference --parents -t root
        tar -C root -cf image.tar .",
    );
    let tar = std::fs::read(project.workstation.home.path().join("image.tar")).unwrap();
    for machine in machines {
        machine.image(IMAGE, &tar, &[]);
    }
}

/// A running `app forward`.
struct Forward {
    child: Child,
    log: tempfile::NamedTempFile,
    port: u16,
}

impl Forward {
    fn start(project: &Project, arguments: &str) -> Self {
        let (home, log) = (project.workstation.home.path(), tempfile::NamedTempFile::new().unwrap());
        // A test that was started in the background would pass on that it ignores SIGINT.
        let mut command = Command::new("/usr/bin/env");
        command.arg("--default-signal=INT").arg(binary());
        command.env_clear().env("HOME", home).args(["app", "--timeout", "1m", "-p", "shop", "forward"]);
        let output: &File = log.as_file();
        command
            .args(arguments.split(' '))
            .stdout(output.try_clone().unwrap())
            .stderr(output.try_clone().unwrap());
        let mut forward = Self { child: command.spawn().unwrap(), log, port: 0 };
        let log = forward.until_logged("Ctrl-C");
        forward.port = log.split("127.0.0.1:").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
        forward
    }

    #[track_caller]
    fn until_logged(&self, part: &str) -> String {
        until_ok(TIMEOUT, || {
            let log = std::fs::read_to_string(self.log.path()).unwrap();
            if log.contains(part) { Ok(log) } else { Err(log) }
        })
    }

    fn connect(&self) -> TcpStream {
        let socket = TcpStream::connect(SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    }

    /// Sends bytes to the echo server and half-closes, while it reads them back.
    fn assert_echoes(&self, count: usize) {
        let sent: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(count.div_ceil(251));
        let (socket, mut received) = (self.connect(), Vec::new());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                (&socket).write_all(&sent).and_then(|()| socket.shutdown(Shutdown::Write)).unwrap();
            });
            (&socket).read_to_end(&mut received).unwrap();
        });
        assert!(received == sent, "{} of {} bytes came back", received.len(), sent.len());
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

#[test]
fn private_services_are_reached_through_restarts_and_moves() {
    let network = Network::new(100);
    let machines = boot(&network, [1, 3]);
    let project = Project::new(&machines);
    import_image(&project, &machines);
    project.run("fleetctl up --apps --secure --cluster prod --wait 4m");
    project.deploy(&compose());
    let remote = "--cluster prod --ssh-timeout 1m";
    assert_has(&project.run(&format!("command corediscover network status {remote}")), "Last handshake");
    assert_has(&project.run(&format!("command corediscover network create extra {remote}")), "Created");

    transfers_are_complete_and_independent(&project);
    lost_relay_resets_its_connections_and_is_replaced(&project, &machines);
    mistakes_are_explained(&project);
    redis_follows_its_replica(&project, &machines);
    for machine in &machines {
        machine.shell_until("! grep -l 'relay-[p]ort' /proc/[0-9]*/cmdline | grep .", &|_| true);
    }
}

#[test]
fn machine_with_release_0_4_is_told_to_upgrade() {
    let network = Network::new(101);
    let machines = boot(&network, [1]);
    let project = Project::new(&machines);
    project.use_binary(&older_binary());
    project.run("fleetctl up --wait 4m");
    project.use_binary(&binary());
    let errors = project
        .refusal(&format!("command corediscover members --machines {} --ssh-timeout 1m", machines[0].name));
    assert_has(&errors, "is older than release 0.5");
    assert_has(&errors, "upgrade it with release 0.5 first");
}

fn transfers_are_complete_and_independent(project: &Project) {
    let echo = Forward::start(project, "tools 0:7");
    // This client never reads, so its connection fills up in both directions.
    let mut stalled = echo.connect();
    stalled.set_write_timeout(Some(std::time::Duration::from_secs(1))).unwrap();
    while stalled.write_all(&[0; 1 << 14]).is_ok() {}
    echo.assert_echoes(LARGE_BYTES);
    std::thread::scope(|scope| {
        for count in [0, 1, 1000, 100_000, 1 << 20] {
            let echo = &echo;
            scope.spawn(move || echo.assert_echoes(count));
        }
    });
    drop(stalled);
    echo.assert_echoes(1);

    let web = Forward::start(project, "tools 0:80 --index 2 --all-users");
    web.until_logged("tools-2");
    assert_has(
        &project.run(&format!("{AS_NOBODY} curl -q -sS http://localhost:{}/hosts", web.port)),
        "localhost",
    );
}

fn lost_relay_resets_its_connections_and_is_replaced(project: &Project, machines: &[Machine]) {
    let echo = Forward::start(project, "tools 0:7");
    let mut socket = echo.connect();
    socket.write_all(b"a").and_then(|()| socket.read_exact(&mut [0])).unwrap();
    for machine in machines {
        machine.shell("kill -9 $(grep -l 'relay-[p]ort' /proc/[0-9]*/cmdline | cut -d / -f 3) || true");
    }
    assert_eq!(socket.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    echo.assert_echoes(1000);
}

fn mistakes_are_explained(project: &Project) {
    let closed = Forward::start(project, "tools 0:9");
    assert_eq!(closed.connect().read(&mut [0]).unwrap(), 0);
    closed.until_logged("cannot connect to port 9 of the container");
    let forward = |arguments: &str| project.refusal(&format!("corediscover app forward {arguments}"));
    assert_has(&forward(&format!("db {}:6379", closed.port)), "another program uses it");
    assert_has(&forward("cache 0:6379"), "shop has no service cache");
    assert_has(&forward("tools 0:7 --index 3"), "no running replica with the number 3");
}

fn redis_follows_its_replica(project: &Project, machines: &[Machine; 2]) {
    let mut db = Forward::start(project, "db 0:6379");
    let ping = format!("redis-cli -h localhost -p {} ping 2>&1 || true", db.port);
    let until_pong = || {
        until_ok(TIMEOUT, || Some(project.run(&ping)).filter(|text| text == "PONG\n").ok_or(String::new()))
    };
    until_pong();
    assert!(!project.run(&format!("{AS_NOBODY} {ping}")).contains("PONG"));
    db.until_logged("another user of this computer");

    let home = project.home("db", machines);
    home.run(&["docker", "kill", &container_of(&project.replicas("db")[0])]);
    project.run("corediscover app restart db");
    until_pong();
    project.run("corediscover app scale db=0");
    until_ok(TIMEOUT, || Some(project.run(&ping)).filter(|text| text != "PONG\n").ok_or(String::new()));
    db.until_logged("db has no running replica");
    let other = machines.iter().find(|machine| machine.name != home.name).unwrap();
    project.run(&format!("fleetctl drain {}; corediscover app scale db=1", home.name));
    until_pong();
    db.until_logged(&format!("db-1 on {}", other.name));

    kill(Pid::from_raw(db.child.id().try_into().unwrap()), Signal::SIGINT).unwrap();
    assert_eq!(db.child.wait().unwrap().signal(), Some(Signal::SIGINT as i32));
    let refusal = TcpStream::connect(SocketAddr::from((Ipv4Addr::LOCALHOST, db.port))).unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::ConnectionRefused);
}
