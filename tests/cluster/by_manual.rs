//! The instructions of docs/provision.md for making a cluster of blank machines. Its commands are run unchanged, on the
//! user's machine and on those of the cluster.

use std::fs;
use std::path::Path;

use corediscover::host::files::{MODE_PUBLIC, write_atomic};

use crate::ignition::apply;
use crate::machines::{Machine, Network, PATIENCE};
use crate::over_ssh::vagrants_key;
use crate::released::binary;
use crate::story::{give_image, import_busybox, until_agreed, until_resolved, until_resolver_is};
use crate::wait::{eventually, tell_failures_at_once};

/// The page with the commands.
const PAGE: &str = "docs/provision.md";
/// Most commands that a cluster may need.
const COMMANDS_MAX: usize = 3;

/// The code blocks with commands in a section of the page.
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

/// The single code block that makes a cluster.
#[track_caller]
pub(crate) fn way(section: &str) -> String {
    let blocks = commands(section);
    let [block] = &blocks[..] else { panic!("{section} has one block, not {}", blocks.len()) };
    assert!(block.lines().count() <= COMMANDS_MAX, "{section} has at most {COMMANDS_MAX} commands: {block}");
    block.clone()
}

/// Runs lines on a machine as if typed by root in its home folder.
#[track_caller]
fn types(machine: &Machine, lines: &str) -> String {
    // Background processes keep the terminal open, so use a file instead.
    let typed = format!("cd && exec bash -e >/root/typed 2>&1 <<'END'\n{lines}END\n");
    let output = machine.try_run(&["sh", "-c", &typed]);
    let told = machine.run(&["cat", "/root/typed"]);
    assert!(output.status.success(), "{}: {lines}{told}", machine.name);
    told
}

/// The page's network: the user's running machine, and three blank ones that are off.
struct Site {
    desk: Machine,
    machines: Vec<Machine>,
    // Dropped after the machines in it.
    network: Network,
}

fn three_blank(network: &Network) -> Vec<Machine> {
    (1..=3).map(|number| Machine::blank(network, number)).collect()
}

impl Site {
    fn new() -> Self {
        let network = Network::of_documents();
        let desk = Machine::blank(&network, 0);
        let machines = three_blank(&network);
        let root = tempfile::tempdir().unwrap();
        let programs = root.path().join("usr/local/bin");
        fs::create_dir_all(&programs).unwrap();
        fs::copy(binary(), programs.join("corediscover")).unwrap();
        let keys = root.path().join("root/.ssh");
        fs::create_dir_all(&keys).unwrap();
        write_atomic(&keys.join("id_rsa"), &vagrants_key(), 0o600).unwrap();
        desk.bring(root.path());
        desk.power_on();
        desk.until_running();
        Self { desk, machines, network }
    }

    /// Three other blank machines, for the same desk.
    fn with_new_machines(mut self) -> Self {
        // First, because the others get their names and addresses.
        self.machines.clear();
        self.machines = three_blank(&self.network);
        self
    }

    /// Checks what the page promises for every method.
    fn is_a_cluster(&self) {
        let machines: Vec<&Machine> = self.machines.iter().collect();
        until_agreed(&machines, &machines);
        let servers: Vec<&str> = machines.iter().map(|machine| machine.address.as_str()).collect();
        for machine in &machines {
            until_resolved(machine, "consul.service.consul", &servers);
            // The last step when a machine joins the cluster: it restarts dockerd while no container is running.
            until_resolver_is(machine, "active");
        }
        let blocks = commands("Checking the cluster");
        let [start, find] = &blocks[..] else { panic!("one machine starts, all find: {blocks:?}") };
        let [_, second, _] = machines[..] else { panic!("three machines") };
        give_image(second, "redis", 6379);
        types(second, start);
        for machine in &machines {
            until_resolved(machine, "redis.service.consul", &[&second.address]);
            let told = types(machine, find);
            assert!(told.contains(&second.address), "{told}");
        }
    }
}

#[test]
fn the_manuals_commands_make_a_cluster_of_blank_machines() {
    tell_failures_at_once();
    by_cloud_init();
    let site = by_ignition();
    // The etcd that runs on the desk has no part in this.
    let site = site.with_new_machines();
    by_ssh(&site);
    // These examples use the same addresses, so they cannot run in parallel with the others.
    by_getting_started(&site.with_new_machines());
}

fn by_cloud_init() {
    let site = Site::new();
    types(&site.desk, &way("Debian, Ubuntu"));
    let user_data = site.desk.run(&["cat", "/root/user-data"]);
    for machine in &site.machines {
        machine.user_data(&user_data);
        machine.power_on();
    }
    site.is_a_cluster();
}

fn by_ignition() -> Site {
    let site = Site::new();
    types(&site.desk, &way("Flatcar, Fedora CoreOS"));
    let work = tempfile::tempdir().unwrap();
    let root = apply(work.path(), &site.desk.run(&["cat", "/root/config.ign"]));
    // Makes systemd treat this as the first boot, when it enables the units from Ignition; Flatcar's image does the
    // same.
    write_atomic(&root.join("etc/machine-id"), b"uninitialized\n", MODE_PUBLIC).unwrap();
    for machine in &site.machines {
        machine.bring(&root);
        machine.power_on();
    }
    site.is_a_cluster();
    site
}

/// Boots the machines and waits until they accept SSH connections.
fn boot_plain_machines(site: &Site) {
    for machine in &site.machines {
        machine.power_on();
    }
    for machine in &site.machines {
        machine.until_running();
        eventually(PATIENCE, &format!("{}'s sshd listens", machine.name), || {
            machine.answer(&["systemctl", "is-active", "ssh.service"])
        });
    }
}

fn by_ssh(site: &Site) {
    boot_plain_machines(site);
    types(&site.desk, &way("Plain machines with SSH"));
    site.is_a_cluster();
}

/// Runs all commands of docs/getting-started.md in one shell, as a reader would.
fn by_getting_started(site: &Site) {
    boot_plain_machines(site);
    // The previous machines had the same addresses and other host keys.
    site.desk.run(&["rm", "/root/.ssh/known_hosts"]);
    for machine in &site.machines {
        import_busybox(machine, "busybox", &[]);
    }
    let page = include_str!("../../docs/getting-started.md");
    let output = types(&site.desk, &shell_blocks(page).concat());
    let lines = |start: &str| output.lines().filter(|line| line.starts_with(start)).count();
    assert_eq!(lines("Hello from the API"), 3, "one direct request and two through the proxy: {output}");
    assert_eq!(lines("served by "), 2, "{output}");
    for machine in &site.machines {
        assert_eq!(machine.answer(&["systemctl", "cat", "corediscover-agent.service"]), None, "{output}");
    }
}
