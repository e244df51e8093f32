//! PostgreSQL, which an earlier release has deployed, keeps every acknowledged row through an upgrade and ordinary accidents.

pub(super) mod database;
mod release_0_4;

use std::path::Path;

use self::database::{Database, IMAGE, import_image};
use super::project::{
    Project, VOLUME_HOLDER, WAITS_FOR_DATA, add_disk, configure_docker, inspect, prune_without,
    restart_docker, until_held, until_reported, workloads,
};
use super::{assert_has, boot, image_store, main_pid};
use crate::host::Host as _;
use crate::machines::{Machine, Network};
use crate::released::{binary, old_binary};

const DISK: &str = "/mnt/disk";
const VOLUME: &str = "shop_data";

#[test]
fn acknowledged_rows_survive_an_upgrade_and_ordinary_accidents() {
    let network = Network::new(43);
    scenario(&boot(&network, [1]));
}

#[test]
fn acknowledged_rows_survive_with_the_image_store_of_containerd() {
    let network = Network::new(44);
    scenario(&image_store::boot(&network, [1]));
}

/// The service `name` has its data in a volume, and `archive` has its data on a disk.
fn compose(name: &str) -> String {
    format!(
        "name: shop
x-postgres: &postgres
  image: {IMAGE}
  stop_grace_period: 10m
  healthcheck: {{test: [CMD, pg_isready], interval: 2s, timeout: 1m, start_period: 4m}}
services:
  {name}: {{<<: *postgres, volumes: ['data:/data']}}
  archive: {{<<: *postgres, volumes: ['{DISK}/archive:/data']}}
volumes: {{data: {{}}}}
"
    )
}

struct Shop<'a> {
    machine: &'a Machine,
    project: Project,
    in_volume: Database<'a>,
    on_disk: Database<'a>,
}

fn scenario(machines: &[Machine; 1]) {
    let mut shop = Shop::deploy_with(machines, &old_binary(), "0.5");
    let containers = [shop.inspect("Id"), shop.inspect("State.Pid")];
    shop.upgrade(&binary());
    assert_has(&shop.project.deploy(&compose("db")), "every 15m");
    shop.check("the deployment with the new release");
    assert_eq!(
        [shop.inspect("Id"), shop.inspect("State.Pid")],
        containers,
        "the deployment restarts nothing"
    );
    shop.prune_during_a_crash_loop();
    shop.lose_the_disk();
    shop.interrupt_a_rename();
    shop.restart_docker_without_live_restore();
    shop.stop_docker();
    shop.restart_docker_with_live_restore();
    shop.terminate_the_volume_holder();
    shop.reboot();
    shop.print_memory("this release");
    shop.add_a_backup();
}

impl<'a> Shop<'a> {
    /// Sets up the cluster and deploys the databases with the binary of an earlier release.
    fn deploy_with(machines: &'a [Machine; 1], binary: &Path, release: &str) -> Self {
        let [machine] = machines;
        add_disk(machine, DISK);
        import_image(machine);
        let project = Project::new(machines);
        project.use_binary(binary);
        assert_has(&project.run("command corediscover version"), &format!("corediscover {release}."));
        project.form_cluster();
        project.deploy(&compose("db"));
        let mut shop = Self {
            machine,
            project,
            in_volume: Database::new(machine, "db"),
            on_disk: Database::new(machine, "archive"),
        };
        shop.check("the first deployment");
        shop.print_memory(&format!("release {release}"));
        shop
    }

    /// Asserts that both databases have all their rows, and waits until they are reported as healthy.
    #[track_caller]
    fn check(&mut self, event: &str) {
        self.in_volume.check_and_insert(event);
        self.on_disk.check_and_insert(event);
        self.project.until_state("", "healthy");
    }

    /// Returns a field of both containers.
    #[track_caller]
    fn inspect(&self, field: &str) -> [String; 2] {
        [&self.in_volume, &self.on_disk].map(|database| inspect(self.machine, &database.container(), field))
    }

    fn volume_directory(&self) -> String {
        self.machine.run(&["docker", "volume", "inspect", "--format", "{{.Mountpoint}}", VOLUME])
    }

    #[allow(clippy::print_stderr, reason = "the figure depends on the build, so it is not asserted")]
    fn print_memory(&self, release: &str) {
        let pid = main_pid(self.machine, &self.in_volume.unit()).unwrap();
        let memory = self.machine.shell(&format!("grep -E '^Pss(_Anon)?:' /proc/{pid}/smaps_rollup | xargs"));
        eprintln!("the main process of a replica's unit in {release}: {memory}");
    }

    fn upgrade(&mut self, binary: &Path) {
        let processes = self.inspect("State.Pid");
        self.project.upgrade(binary, std::slice::from_ref(self.machine));
        self.check("the upgrade");
        assert_eq!(self.inspect("State.Pid"), processes, "the upgrade leaves the containers running");
        // The unit files must let the resolver listen, and let HAProxy outlive the proxy.
        self.machine.shell_until("ss -lnup 'sport = 53'", &|sockets| sockets.contains("169.254.53.1%"));
        assert_has(&self.machine.shell("systemctl cat corediscover-network"), "CAP_NET_BIND_SERVICE");
        let until_proxy_logs = |text: &str| {
            let log = "journalctl _SYSTEMD_INVOCATION_ID=$(systemctl show --value -p InvocationID corediscover-proxy)";
            self.machine.shell_until(log, &|log| log.contains(text));
        };
        until_proxy_logs("HAProxy serves");
        self.machine.shell("systemctl restart corediscover-proxy");
        until_proxy_logs("HAProxy still serves");
    }

    fn add_a_backup(&self) {
        let name = self.in_volume.service;
        self.project.deploy(&compose(name).replace("['data:/data']", "['data:/data'], x-backup: true"));
        self.project.run(&format!("corediscover app backup {name}"));
    }

    fn prune_during_a_crash_loop(&mut self) {
        until_held(self.machine, VOLUME);
        let (directory, [id, _]) = (self.volume_directory(), self.inspect("Id"));
        self.machine.shell(&format!("touch {directory}/crash && docker kill {id}"));
        self.project.until("db", |row| row["state"] != "healthy");
        prune_without(self.machine, &id);
        self.machine.shell(&format!("rm -f {directory}/crash"));
        self.check("a prune during a crash loop");
    }

    fn lose_the_disk(&mut self) {
        self.machine.shell(&format!("umount {DISK} && docker kill {}", self.on_disk.container()));
        self.project.until_waiting_for_data("archive");
        until_reported(self.machine, WAITS_FOR_DATA);
        assert_eq!(workloads(self.machine), [self.in_volume.container()]);
        assert_eq!(self.machine.run(&["ls", "-A", DISK]), "", "nothing is written below the mount point");
        self.machine.run(&["mount", DISK]);
        self.check("the return of the disk");
    }

    fn interrupt_a_rename(&mut self) {
        let directory = self.volume_directory();
        self.machine.shell(&format!("cd {directory} && rm -f stopping && touch delay-stop"));
        self.project.write(&compose("store"));
        let ssh = format!("fleetctl ssh {} sudo", self.machine.name);
        // The line is printed before the order is sent, so the command runs until the container gets its signal.
        self.project.run(&format!(
            "trap 'cat first' EXIT
            ./corediscover deploy --timeout 1m >first 2>&1 &
            until grep -qs 'removing db' first && {ssh} test -e {directory}/stopping; do kill -0 $!; sleep 0.2; done
            kill -KILL $!"
        ));
        assert_has(
            &self.project.run("corediscover app ps 2>&1"),
            "db-1 was removed, but it is still stopping",
        );
        // The old container stops only after the second command has had to wait for a replica, or has ended.
        self.project.run(&format!(
            "trap 'cat second' EXIT
            ./corediscover deploy --timeout 1m >second 2>&1 &
            until grep -qsE 'waiting for (db|store)' second || ! kill -0 $!; do sleep 0.2; done
            {ssh} rm {directory}/delay-stop
            wait $!"
        ));
        self.in_volume.service = "store";
        self.check("an interrupted rename");
        let overlap = self.machine.try_run(&["test", "-e", &format!("{directory}/second-writer")]);
        assert!(!overlap.status.success(), "the new container started while the old one was running");
    }

    fn restart_docker_without_live_restore(&mut self) {
        let ids = self.inspect("Id");
        restart_docker(self.machine);
        self.check("a restart of Docker");
        assert_eq!(self.inspect("Id"), ids);
    }

    fn stop_docker(&mut self) {
        let ids = self.inspect("Id");
        self.machine
            .shell("systemctl reset-failed docker.service && systemctl stop docker.socket docker.service");
        let assert_stopped = || {
            let states = self.machine.shell("systemctl is-active docker.socket docker.service || true");
            assert_eq!(states, "inactive\ninactive", "Docker stays stopped");
        };
        self.project.until("", |row| {
            assert_stopped();
            row["state"] != "healthy"
        });
        // A unit would start Docker as its dependency, so each pending restart must have happened.
        let pending = "systemctl list-units --plain --no-legend --state=auto-restart | cut -d ' ' -f 1";
        for unit in self.machine.shell(pending).lines() {
            let show = ["systemctl", "show", "--property=NRestarts,SubState", unit];
            let before = self.machine.run(&show);
            self.machine.until(&show, |now| now != before || !now.contains("auto-restart"));
        }
        assert_stopped();
        self.machine.shell("systemctl start docker.socket docker.service");
        self.check("a stop of Docker");
        assert_eq!(self.inspect("Id"), ids);
    }

    fn restart_docker_with_live_restore(&mut self) {
        configure_docker(self.machine, "live-restore", true.into());
        self.machine.shell("systemctl reload docker.service");
        self.machine
            .until(&["docker", "info", "--format", "{{.LiveRestoreEnabled}}"], |is_on| is_on == "true");
        let processes = self.inspect("State.Pid");
        restart_docker(self.machine);
        self.check("a restart of Docker with live-restore");
        assert_eq!(self.inspect("State.Pid"), processes);
    }

    /// With `live-restore`, systemd stops containers with SIGTERM at shutdown, and waits for each.
    fn terminate_the_volume_holder(&self) {
        let process = inspect(self.machine, VOLUME_HOLDER, "State.Pid");
        self.machine.shell(&format!("kill -TERM {process}"));
        self.machine.shell_until(&format!("! test -e /proc/{process}"), &|_| true);
        until_held(self.machine, VOLUME);
    }

    fn reboot(&mut self) {
        let ids = self.inspect("Id");
        self.machine.reboot();
        self.check("a reboot");
        assert_eq!(self.inspect("Id"), ids);
        assert_eq!(self.inspect("Config.Hostname"), ["shop-store-1", "shop-archive-1"]);
    }
}
