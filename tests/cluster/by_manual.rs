//! Runs the commands in docs/provision.md and docs/getting-started.md unchanged, on a workstation and on
//! blank machines, and checks that they produce a cluster.

use std::fs;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use crate::ignition::apply;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::over_ssh::vagrant_key;
use crate::released::binary;
use crate::story::{create_http_image, import_busybox, until_agreed, until_resolved, until_resolver_is};
use crate::wait::{eventually, print_panics_at_once};

/// The documentation page under test.
const PAGE: &str = "docs/provision.md";
/// Maximum number of commands that setting up a cluster may take.
const COMMANDS_MAX: usize = 3;

/// Returns the shell code blocks in a section of the page.
#[track_caller]
pub(crate) fn commands(section: &str) -> Vec<String> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE)).unwrap();
    let heading = format!("### {section}\n");
    let (_, text) = page.split_once(&heading).unwrap_or_else(|| panic!("{PAGE} has no {heading:?}"));
    shell_blocks(text.split("\n## ").next().unwrap().split("\n### ").next().unwrap())
}

fn shell_blocks(text: &str) -> Vec<String> {
    let blocks = text.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap().to_owned());
    blocks.collect()
}

/// Returns the section's only code block, which sets up a cluster.
#[track_caller]
pub(crate) fn way(section: &str) -> String {
    let blocks = commands(section);
    let [block] = &blocks[..] else { panic!("{section} must have one code block, not {}", blocks.len()) };
    assert!(
        block.lines().count() <= COMMANDS_MAX,
        "{section} must have at most {COMMANDS_MAX} commands: {block}"
    );
    block.clone()
}

/// Runs shell commands on a machine as root, in root's home directory, and returns their output.
#[track_caller]
fn run_shell(machine: &Machine, lines: &str) -> String {
    // Background processes would keep the output pipe open, so redirect to a file.
    // The default timeout is too short while other tests upload and sync their binaries.
    let typed = format!("cd && FLEETCTL_SSH_TIMEOUT=1m exec bash -e >/root/typed 2>&1 <<'END'\n{lines}END\n");
    let output = machine.try_run(&["sh", "-c", &typed]);
    let printed = machine.run(&["cat", "/root/typed"]);
    assert!(output.status.success(), "{}: {lines}{printed}", machine.name);
    printed
}

/// The setup that the page assumes: a running workstation and three blank machines that are powered off.
struct Site {
    workstation: Machine,
    machines: Vec<Machine>,
    // Declared last, so that it is dropped after its machines.
    network: Network,
}

/// Both pages use the same addresses, so their tests cannot run in parallel.
fn reserve_addresses() -> MutexGuard<'static, ()> {
    static ADDRESSES: Mutex<()> = Mutex::new(());
    ADDRESSES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn three_blank(network: &Network) -> Vec<Machine> {
    (1..=3).map(|number| Machine::blank(network, number)).collect()
}

impl Site {
    fn new() -> Self {
        let network = Network::for_documentation();
        let workstation = Machine::blank(&network, 0);
        let machines = three_blank(&network);
        let root = tempfile::tempdir().unwrap();
        let programs = root.path().join("usr/local/bin");
        fs::create_dir_all(&programs).unwrap();
        fs::copy(binary(), programs.join("corediscover")).unwrap();
        fs::copy(crate::compose::program(), programs.join("docker-compose")).unwrap();
        let keys = root.path().join("root/.ssh");
        fs::create_dir_all(&keys).unwrap();
        write_atomic(&keys.join("id_rsa"), &vagrant_key(), 0o600).unwrap();
        workstation.copy_in(root.path());
        workstation.power_on();
        workstation.until_running();
        Self { workstation, machines, network }
    }

    /// Replaces the three machines with blank ones and keeps the workstation.
    fn with_new_machines(mut self) -> Self {
        // Remove the old machines first, because the new ones reuse their names and addresses.
        self.machines.clear();
        self.machines = three_blank(&self.network);
        self
    }

    /// Asserts the result that the page promises for every provisioning method.
    fn assert_cluster_works(&self) {
        let machines: Vec<&Machine> = self.machines.iter().collect();
        until_agreed(&machines, &machines);
        let servers: Vec<&str> = machines.iter().map(|machine| machine.address.as_str()).collect();
        for machine in &machines {
            until_resolved(machine, "consul.service.consul", &servers);
            // The resolver unit is the last to start. It restarts dockerd if no container is running.
            until_resolver_is(machine, "active");
        }
        let blocks = commands("Checking the cluster");
        let [start, find] = &blocks[..] else {
            panic!("expected one block that starts a service and one that looks it up: {blocks:?}")
        };
        let [_, second, _] = machines[..] else { panic!("three machines") };
        create_http_image(second, "redis", 6379);
        run_shell(second, start);
        for machine in &machines {
            until_resolved(machine, "redis.service.consul", &[&second.address]);
            let printed = run_shell(machine, find);
            assert!(printed.contains(&second.address), "{printed}");
        }
    }
}

#[test]
fn documented_commands_turn_blank_machines_into_a_cluster() {
    print_panics_at_once();
    let _addresses = reserve_addresses();
    by_cloud_init();
    let site = by_ignition();
    // Provisioning over SSH does not use the etcd that is running on the workstation.
    let site = site.with_new_machines();
    by_ssh(&site);
}

fn by_cloud_init() {
    let site = Site::new();
    run_shell(&site.workstation, &way("Debian, Ubuntu"));
    let user_data = site.workstation.run(&["cat", "/root/user-data"]);
    for machine in &site.machines {
        machine.user_data(&user_data);
        machine.power_on();
    }
    site.assert_cluster_works();
}

fn by_ignition() -> Site {
    let site = Site::new();
    run_shell(&site.workstation, &way("Flatcar, Fedora CoreOS"));
    let work = tempfile::tempdir().unwrap();
    let root = apply(work.path(), &site.workstation.run(&["cat", "/root/config.ign"]));
    // Make systemd treat this as the first boot, so that it enables the units from Ignition. Flatcar's image
    // does the same.
    write_atomic(&root.join("etc/machine-id"), b"uninitialized\n", MODE_PUBLIC).unwrap();
    for machine in &site.machines {
        machine.copy_in(&root);
        machine.power_on();
    }
    site.assert_cluster_works();
    site
}

/// Boots the machines and waits until they accept SSH connections.
fn boot_plain_machines(site: &Site) {
    for machine in &site.machines {
        machine.power_on();
    }
    for machine in &site.machines {
        machine.until_running();
        eventually(TIMEOUT, &format!("{}'s sshd listens", machine.name), || {
            machine.try_output(&["systemctl", "is-active", "ssh.service"])
        });
    }
}

fn by_ssh(site: &Site) {
    boot_plain_machines(site);
    run_shell(&site.workstation, &way("Plain machines with SSH"));
    site.assert_cluster_works();
}

/// Runs all commands of docs/getting-started.md in their order.
#[test]
fn getting_started_deploys_updates_and_removes_an_application() {
    print_panics_at_once();
    let _addresses = reserve_addresses();
    let site = Site::new();
    boot_plain_machines(&site);
    for machine in &site.machines {
        import_busybox(machine, "busybox", &[]);
    }
    let page = include_str!("../../docs/getting-started.md");
    let blocks = shell_blocks(page);
    let output = run_shell(&site.workstation, &blocks.concat());
    let lines = |start: &str| output.lines().filter(|line| line.starts_with(start)).count();
    assert_eq!(["Hello from ", "Welcome from ", "This is the API"].map(lines), [1; 3], "{output}");
    assert!(page.contains(include_str!("../../examples/hello/compose.yaml")));
    for machine in &site.machines {
        assert_eq!(machine.try_output(&["systemctl", "cat", "corediscover-agent.service"]), None, "{output}");
    }
}
