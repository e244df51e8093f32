//! Simulated networks: one network namespace per machine, connected by a [`Wire`] that can inject faults.
//!
//! The namespaces have no connection to the outside, so tests can use the same addresses. They are removed when the
//! test ends; those of a killed test are removed by the next one.

use std::fs::File;
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use nix::sched::{CloneFlags, setns, unshare};

use super::wire::{INTERFACE, Links, Wire, tunnel};

/// The directory in which `ip netns` keeps named namespaces.
const FOLDER: &str = "/run/netns";
const OF_THIS_THREAD: &str = "/proc/thread-self/ns/net";
/// Prefix of our namespaces' names, before the process id.
const PREFIX: &str = "cdtest";

/// Machines that can reach each other, and a namespace for clients that reaches all of them.
pub(crate) struct Network {
    wire: Wire,
    spaces: Vec<Namespace>,
}

impl Network {
    /// Creates `machines` namespaces and one for clients. `seed` determines the packets that a lossy link drops.
    pub(crate) fn new(machines: usize, seed: u64) -> Self {
        Self::with(machines, seed, |number| (address(number).into(), 24))
    }

    /// Like [`Network::new`], but IPv6-only, except on loopback.
    pub(crate) fn of_ipv6(machines: usize, seed: u64) -> Self {
        Self::with(machines, seed, |number| (address_v6(number).into(), 64))
    }

    /// `address` gives each machine its address and the length of the network's prefix.
    fn with(machines: usize, seed: u64, address: fn(usize) -> (IpAddr, u8)) -> Self {
        super::assert_system_test("network namespaces");
        assert!(
            nix::unistd::geteuid().is_root(),
            "this test creates network namespaces: run the tests as root"
        );
        remove_stale_namespaces();
        let spaces: Vec<Namespace> = (0..=machines).map(|_| Namespace::new()).collect();
        let ports = spaces.iter().enumerate().map(|(number, space)| {
            let device = {
                let _inside = space.enter();
                tunnel()
            };
            let (address, prefix) = address(number);
            ip(&["-n", &space.name, "address", "add", &format!("{address}/{prefix}"), "dev", INTERFACE]);
            ip(&["-n", &space.name, "link", "set", INTERFACE, "up"]);
            ip(&["-n", &space.name, "link", "set", "lo", "up"]);
            (address, device)
        });
        let wire = Wire::new(ports.collect(), seed);
        Self { wire, spaces }
    }

    /// The address of a machine, counted from 0.
    pub(crate) fn address(&self, machine: usize) -> Ipv4Addr {
        assert!(machine < self.clients(), "there are {} machines", self.clients());
        address(machine)
    }

    /// A command prefix that runs the command on a machine.
    pub(crate) fn launcher(&self, machine: usize) -> Vec<String> {
        ["ip", "netns", "exec", &self.spaces[machine].name].map(str::to_owned).to_vec()
    }

    /// The path of a machine's namespace for `nsenter --net=`.
    pub(crate) fn namespace(&self, machine: usize) -> PathBuf {
        self.spaces[machine].path()
    }

    /// Moves this thread into the client namespace until the guard is dropped. Processes that the thread
    /// starts inherit the namespace.
    pub(crate) fn enter(&self) -> Inside {
        self.spaces[self.clients()].enter()
    }

    /// Like [`Network::enter`], for a machine's namespace.
    pub(crate) fn enter_machine(&self, machine: usize) -> Inside {
        self.spaces[machine].enter()
    }

    /// The index of the client namespace in [`Links`].
    pub(crate) fn clients(&self) -> usize {
        self.spaces.len() - 1
    }

    /// The links between the machines.
    pub(crate) fn links(&self) -> &Links {
        self.wire.links()
    }
}

fn address(number: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, u8::try_from(number + 1).expect("the machine number fits in 8 bits"))
}

/// The address of a machine in an IPv6-only network.
pub(crate) fn address_v6(number: usize) -> Ipv6Addr {
    Ipv6Addr::new(
        0xfd77,
        0,
        0,
        0,
        0,
        0,
        0,
        u16::try_from(number + 1).expect("the machine number fits in 16 bits"),
    )
}

/// A named network namespace.
struct Namespace {
    name: String,
}

impl Namespace {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("{PREFIX}{}-{number}", std::process::id());
        ip(&["netns", "add", &name]);
        Self { name }
    }

    fn path(&self) -> PathBuf {
        Path::new(FOLDER).join(&self.name)
    }

    fn enter(&self) -> Inside {
        let back = File::open(OF_THIS_THREAD).unwrap();
        let there = File::open(self.path()).unwrap();
        setns(there, CloneFlags::CLONE_NEWNET).expect("the namespace can be entered");
        Inside { back, _this_thread_only: PhantomData }
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // Processes in the namespace are killed by their owners. If the deletion fails, a later test run
        // removes the namespace.
        drop(Command::new("ip").args(["netns", "del", &self.name]).output());
    }
}

/// Keeps this thread in another network namespace until it is dropped.
pub(crate) struct Inside {
    back: File,
    _this_thread_only: PhantomData<*const ()>,
}

impl Drop for Inside {
    fn drop(&mut self) {
        setns(&self.back, CloneFlags::CLONE_NEWNET).expect("the original namespace can be re-entered");
    }
}

/// Moves this thread into a new namespace that has only loopback, until the guard is dropped. Threads and processes
/// that it starts inherit the namespace.
#[must_use]
pub(crate) fn isolate() -> Inside {
    super::assert_system_test("network namespaces");
    let back = File::open(OF_THIS_THREAD).unwrap();
    unshare(CloneFlags::CLONE_NEWNET).expect("this test creates a network namespace: run the tests as root");
    ip(&["link", "set", "lo", "up"]);
    Inside { back, _this_thread_only: PhantomData }
}

static TURN: RwLock<()> = RwLock::new(());

/// Takes the exclusive lock for tests that generate load, or that load would disturb. Keep the guard until the test ends.
pub(crate) fn turn() -> RwLockWriteGuard<'static, ()> {
    TURN.write().unwrap_or_else(PoisonError::into_inner)
}

/// Takes the shared lock for tests that mostly wait. They may run concurrently with each other, but not with
/// tests that use [`turn`].
pub(crate) fn beside() -> RwLockReadGuard<'static, ()> {
    TURN.read().unwrap_or_else(PoisonError::into_inner)
}

#[track_caller]
fn ip(arguments: &[&str]) {
    let output = Command::new("ip").args(arguments).output().expect("ip is installed (iproute2)");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ip {}: {errors}", arguments.join(" "));
}

fn remove_stale_namespaces() {
    let Ok(dir) = std::fs::read_dir(FOLDER) else { return };
    for entry in dir.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some(process) = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next()) else {
            continue;
        };
        if !Path::new("/proc").join(process).exists() {
            // Another test may have removed it already.
            drop(Command::new("ip").args(["netns", "del", &name]).output());
        }
    }
}
