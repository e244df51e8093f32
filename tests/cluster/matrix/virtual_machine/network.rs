//! The virtual machine's network: a namespace without a route to the outside, with a DHCP and DNS server.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sched::{CloneFlags, unshare};
use tempfile::NamedTempFile;

use crate::machines::{Machine, Network};

/// The address of the test's servers.
pub(crate) const GATEWAY: &str = "10.77.0.1";
/// The only name in the network's DNS besides the machine's own. It resolves to [`GATEWAY`].
pub(super) const INTRANET: &str = "intranet.example";
/// The device to which QEMU connects the machine.
pub(super) const TAP: &str = "tap0";
/// The DHCP server assigns [`ADDRESS`] and [`NAME`] to this MAC address.
pub(super) const MAC: &str = "52:54:00:77:00:03";
pub(crate) const ADDRESS: &str = "10.77.0.3";
pub(crate) const NAME: &str = "vm-1";
/// Number of lines printed from each process's log when a test fails.
const LOG_LINES_SHOWN: usize = 40;

/// Runs `test` on a thread in a new network namespace. The threads and processes that `test` starts inherit
/// the namespace, and the kernel removes it when the last of them has ended.
pub(crate) fn isolated(test: fn()) {
    let thread = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).expect("this test creates a network namespace: run it as root");
        ip(&["link", "set", "lo", "up"]);
        ip(&["tuntap", "add", TAP, "mode", "tap"]);
        ip(&["address", "add", &format!("{GATEWAY}/24"), "dev", TAP]);
        ip(&["link", "set", TAP, "up"]);
        let arguments = [
            "--no-daemon",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
            "--leasefile-ro",
            "--no-ping",
            "--dhcp-authoritative",
            &format!("--dhcp-range={GATEWAY},static"),
            &format!("--dhcp-host={MAC},{ADDRESS},{NAME}"),
            &format!("--host-record={INTRANET},{GATEWAY}"),
            // All other names get NXDOMAIN.
            "--address=/#/",
        ];
        let _dnsmasq = Process::start("dnsmasq", &arguments, Path::new("/"));
        test();
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}

/// Moves a running machine from its Docker network to the namespace of [`isolated`], which then routes between it
/// and the virtual machine. The machine keeps its address, and must not reboot.
pub(crate) fn attach(machine: &Machine, network: &Network) {
    // The device exists only in that namespace, so the host's own network is never changed.
    ip(&["link", "show", TAP]);
    let (process, router) = (machine.unplug(network), network.host());
    ip(&["link", "add", "veth0", "type", "veth", "peer", "name", "eth0", "netns", &process]);
    ip(&["address", "add", &format!("{router}/24"), "dev", "veth0"]);
    ip(&["link", "set", "veth0", "up"]);
    File::create("/proc/sys/net/ipv4/ip_forward").unwrap().write_all(b"1").unwrap();
    machine.run(&["ip", "address", "add", &format!("{}/24", machine.address), "dev", "eth0"]);
    machine.run(&["ip", "link", "set", "eth0", "up"]);
    machine.run(&["ip", "route", "add", "default", "via", &router]);
}

#[track_caller]
fn ip(arguments: &[&str]) {
    let output = Command::new("ip").args(arguments).output().expect("ip is installed (iproute2)");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ip {}: {errors}", arguments.join(" "));
}

/// A background process. It is killed on drop, and the end of its log is printed if the test has failed.
pub(crate) struct Process {
    program: &'static str,
    child: Child,
    log: NamedTempFile,
}

impl Process {
    /// Starts `program` in the working directory `dir`.
    pub(crate) fn start(program: &'static str, arguments: &[&str], dir: &Path) -> Self {
        let log = NamedTempFile::new().unwrap();
        let output: File = log.reopen().unwrap();
        // With `--pdeathsig`, the process also ends if the test is killed.
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", program])
            .args(arguments)
            .current_dir(dir)
            .stdin(Stdio::null())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .spawn()
            .expect("setpriv is installed (util-linux)");
        Self { program, child, log }
    }

    /// Panics if the process has exited.
    #[track_caller]
    pub(super) fn assert_running(&mut self) {
        assert_eq!(self.child.try_wait().unwrap(), None, "{} has exited", self.program);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        drop(self.child.kill());
        drop(self.child.wait());
        if std::thread::panicking() {
            let log = fs::read(self.log.path()).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
            // There is no other place to report that this failed.
            drop(writeln!(std::io::stderr().lock(), "--- {}\n{end}", self.program));
        }
    }
}
