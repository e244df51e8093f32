//! Test steps for `corediscover fleet` on machines with real systemd, journald, Docker and sudo. The user
//! `core` logs in with a key.
//!
//! The steps need four running machines on which `core` has passwordless sudo. `growing` forms a cluster from
//! three of them, and the fourth joins here.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use corediscover_base::version::VERSION;
use corediscover_host::files::write_atomic;
use serde_json::Value;

use crate::growing::{CONTAINER, NAME, SERVICE};
use crate::machines::Machine;
use crate::story::RequestLoop;

/// The path of the binary on the machines.
pub(crate) const INSTALLED: &str = "/opt/bin/corediscover";
const REGISTRATOR: &str = "corediscover-registrator.service";
/// Shell command that lists any corediscover files and settings left on a machine.
const TRACES: &str = "ls -d /opt/bin/corediscover /usr/local/bin/corediscover /etc/systemd/system/corediscover-* \
                      /var/lib/corediscover /var/lib/private/corediscover /var/lib/corediscover-fleet || :; \
                      grep 169.254.53.1 /etc/docker/daemon.json || :";
/// Shell command that shows the link to which containers send DNS queries. The link is kept while a container
/// runs.
const LINK: &str = "ip -o link show cdns0 || :";

/// The machines and files for these tests.
pub(crate) struct Site<'a> {
    /// The release binary, which runs locally and is installed on the machines.
    pub(crate) binary: &'a Path,
    /// The private key for logging in as `core`, with mode 0600.
    pub(crate) key: &'a Path,
    /// An empty directory that serves as the local user's home.
    pub(crate) home: &'a Path,
    /// The machines' addresses; the last one joins later.
    pub(crate) addresses: Vec<String>,
    /// The machines' host names.
    pub(crate) names: Vec<String>,
    /// Runs a program as root on the machine with this index, bypassing SSH. Returns its stdout even if it
    /// fails.
    pub(crate) exec: &'a dyn Fn(usize, &[&str]) -> String,
    /// Waits until the probe returns true, and panics with the description on timeout.
    pub(crate) until: &'a dyn Fn(&str, &mut dyn FnMut() -> bool),
}

impl Site<'_> {
    /// Runs a program locally, without `USER` in its environment. Returns the exit code, stdout and stderr.
    fn run(&self, program: &Path, words: &[&str]) -> (i32, String, String) {
        let programs = self.binary.parent().unwrap().display();
        let mut command = Command::new(program);
        command.env_clear().env("HOME", self.home).env("PATH", format!("{programs}:/usr/bin:/bin"));
        let output = command.args(words).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
    }

    /// Runs a command line in a local shell.
    pub(crate) fn run_shell(&self, line: &str) -> (i32, String, String) {
        self.run(Path::new("/bin/sh"), &["-c", line])
    }

    /// Runs `fleet` with these arguments; returns exit code, stdout and stderr.
    pub(crate) fn fleet(&self, words: &[&str]) -> (i32, String, String) {
        let key = self.key.display().to_string();
        let login = ["fleet", "--accept-new", "--user", "core", "--identity", &key];
        self.run(self.binary, &[&login[..], words].concat())
    }

    /// Creates a binary with the same behaviour but a different hash, to simulate another release.
    pub(crate) fn other_binary(&self) -> PathBuf {
        let path = self.home.join("other");
        let bytes = [&std::fs::read(self.binary).unwrap()[..], b"other"].concat();
        write_atomic(&path, &bytes, 0o755).unwrap();
        path
    }

    #[track_caller]
    pub(crate) fn run_ok(&self, words: &[&str]) -> (String, String) {
        let (code, stdout, stderr) = self.fleet(words);
        assert_eq!(code, 0, "{words:?}: {stdout}{stderr}");
        (stdout, stderr)
    }

    /// Like [`Site::run_ok`], but targets all machines and returns only stdout.
    #[track_caller]
    fn all(&self, words: &[&str]) -> String {
        let machines = self.addresses.join(",");
        self.run_ok(&[&["--machines", &machines], words].concat()).0
    }

    /// Waits for sshd, which may start later than the rest of a machine.
    fn until_reached(&self) {
        let machines = self.addresses.join(",");
        (self.until)("all machines accept SSH logins", &mut || {
            self.fleet(&["--machines", &machines, "list-machines"]).0 == 0
        });
    }

    #[track_caller]
    pub(crate) fn up(&self, count: usize) -> (String, String) {
        let addresses: Vec<&str> = self.addresses[..count].iter().map(String::as_str).collect();
        self.run_ok(&[&["up"], &addresses[..]].concat())
    }
}

/// Repeating `fleet up` changes nothing, and a fourth machine joins as a client and resolves cluster names. A
/// rebooted machine rejoins. `reboot` restarts the machine with the given index.
pub(crate) fn adds_a_fourth_machine(site: &Site<'_>, reboot: &dyn Fn(usize)) {
    for number in 0..3 {
        for unit in ["corediscover-agent", "corediscover-registrator", "corediscover-resolved"] {
            (site.until)(&format!("{unit} runs on {}", site.names[number]), &mut || {
                (site.exec)(number, &["systemctl", "is-active", unit]).trim() == "active"
            });
        }
        assert_eq!((site.exec)(number, &["systemctl", "is-enabled", "corediscover-agent"]).trim(), "enabled");
        // The binary and the units belong to root and can only be changed by root.
        let modes = ["/opt/bin/corediscover", "/etc/systemd/system/corediscover-agent.service"];
        let modes = (site.exec)(number, &[&["stat", "-c", "%U %a"], &modes[..]].concat());
        assert_eq!(modes, "root 755\nroot 644\n");
    }
    let before =
        (site.exec)(0, &["systemctl", "show", "-p", "ExecMainStartTimestampMonotonic", "corediscover-agent"]);
    let (table, stderr) = site.up(3);
    assert_eq!(table.matches("  alive   server  ").count(), 3, "{table}{stderr}");
    assert!(table.lines().skip(1).all(|line| line.ends_with(&format!("  {VERSION}"))), "{table}");
    assert_eq!(stderr.matches(": nothing to change\n").count(), 3, "{stderr}");
    let after =
        (site.exec)(0, &["systemctl", "show", "-p", "ExecMainStartTimestampMonotonic", "corediscover-agent"]);
    assert_eq!(before, after);
    // Simulate a fourth machine on which Docker is only installed later.
    (site.exec)(3, &["sh", "-c", "systemctl stop docker.socket docker.service; rm -f /run/docker.sock"]);
    let (table, stderr) = site.up(4);
    assert_eq!(
        (table.matches("  server  ").count(), table.matches("  client  ").count()),
        (3, 1),
        "{table}{stderr}"
    );
    assert_eq!(stderr.matches(": nothing to change\n").count(), 3, "{stderr}");
    let fourth = &site.addresses[3];
    let lack = format!(
        "{fourth}: Docker is missing, so its containers are not registered; install it and run this again\n"
    );
    assert!(stderr.contains(&lack), "{stderr}");
    assert!(stderr.contains(&format!("{fourth}: installed the binary and 2 units\n")), "{stderr}");
    let unit = || (site.exec)(3, &["cat", "/etc/systemd/system/corediscover-agent.service"]);
    let agent = unit();
    (site.exec)(3, &["systemctl", "start", "docker.socket", "docker.service"]);
    let (again, stderr) = site.up(4);
    assert_eq!(again, table, "{stderr}");
    assert!(
        stderr.contains(&format!("{fourth}: installed 2 units\n")) && !stderr.contains("Docker is missing"),
        "{stderr}"
    );
    assert_eq!(unit(), agent);
    for name in ["corediscover-registrator", "corediscover-containers"] {
        (site.until)(&format!("{name} starts once Docker is available"), &mut || {
            (site.exec)(3, &["systemctl", "is-active", name]).trim() == "active"
        });
        assert_eq!((site.exec)(3, &["systemctl", "is-enabled", name]).trim(), "enabled");
    }
    // A stopped client agent is started with its existing data, which systemd keeps for its dynamic user.
    (site.exec)(3, &["systemctl", "stop", "corediscover-agent", "corediscover-registrator"]);
    let (again, stderr) = site.up(4);
    assert_eq!(again, table, "{stderr}");
    let line =
        format!("{}: started its agent, which was down; its units and data were kept\n", site.addresses[3]);
    assert!(stderr.contains(&line), "{stderr}");
    for unit in ["corediscover-agent", "corediscover-registrator", "corediscover-resolved"] {
        (site.until)(&format!("{unit} runs again"), &mut || {
            (site.exec)(3, &["systemctl", "is-active", unit]).trim() == "active"
        });
    }
    let name = format!("{}.node.consul", site.names[0]);
    (site.until)(&format!("the new machine resolves {name}"), &mut || {
        (site.exec)(3, &["getent", "ahostsv4", &name]).starts_with(&site.addresses[0])
    });
    reboot(1);
    (site.until)("the rebooted machine rejoins the cluster", &mut || {
        let status = (site.exec)(0, &["/opt/bin/corediscover", "status", "--json"]);
        let status: Value = serde_json::from_str(&status).unwrap_or_default();
        let members = status["members"].as_array().cloned().unwrap_or_default();
        members.len() == 4 && members.iter().all(|member| member["status"] == "alive")
    });
}

/// `fleet doctor` reports a stopped unit on two machines and clock skew on a third. The printed fix restarts
/// the unit on one machine, and `fleet up` restarts it on the other.
pub(crate) fn doctor_detects_faults(site: &Site<'_>) {
    let [first, second, third, _] = &site.addresses[..] else { panic!("four machines") };
    for number in [0, 1] {
        (site.exec)(number, &["systemctl", "stop", REGISTRATOR]);
    }
    // A container shares its host's clock, so fake the time by replacing `date`.
    let late = r#"printf '#!/bin/sh\nexec /bin/date -d "90 seconds" "$@"\n' >/usr/local/bin/date; chmod 0755 /usr/local/bin/date"#;
    (site.exec)(2, &["sh", "-c", late]);
    let machines = site.addresses.join(",");
    let doctor = ["--machines", &machines, "doctor"];
    let (code, found, stderr) = site.fleet(&doctor);
    (site.exec)(2, &["rm", "/usr/local/bin/date"]);
    let symptom = format!("error: {first}, {second}: {REGISTRATOR} is not running\n");
    assert!(code == 1 && found.contains(&symptom), "{code}: {found}{stderr}");
    assert!(found.contains(&format!("error: {third}: the clock is ")), "{found}");
    let (_, rest) = found.split_once(&symptom).unwrap();
    let fix = rest.lines().find_map(|line| line.strip_prefix("  fix: ")).unwrap();
    let (code, _, stderr) = site.run_shell(fix);
    assert_eq!(code, 0, "{fix}: {stderr}");
    let (_, stderr) = site.up(4);
    assert_eq!(stderr.matches(": nothing to change\n").count(), 3, "{stderr}");
    assert!(stderr.contains(&format!("{second}: started {REGISTRATOR}, which had stopped\n")), "{stderr}");
    let mut last = String::new();
    let healthy = format!("no problems found on {}\n", site.addresses.join(", "));
    let waited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        (site.until)("all machines are healthy", &mut || {
            last = site.fleet(&doctor).1;
            last == healthy
        });
    }));
    assert!(waited.is_ok(), "{last}");
}

/// Changes the DNS port of the given machines with `fleet apply`.
#[track_caller]
fn change_dns_port(site: &Site<'_>, addresses: &[String], old: &str, new: &str) {
    let setting = format!("dns-port={new}");
    let hosts: Vec<&str> = addresses.iter().map(String::as_str).collect();
    let (change, stderr) = site.run_ok(&[&["apply", "--set", &setting], &hosts[..]].concat());
    let line = format!(": dns_port: {old} -> {new}\n");
    assert_eq!(change.matches(&line).count(), hosts.len(), "{change}{stderr}");
}

/// Waits until all machines resolve names through this DNS port.
#[track_caller]
fn until_resolving_through(site: &Site<'_>, port: &str) {
    for number in 0..site.addresses.len() {
        (site.until)(&format!("{} resolves names through port {port}", site.names[number]), &mut || {
            let words = [INSTALLED, "resolved", "status", "--json", "--dns-port", port];
            let status: Value = serde_json::from_str(&(site.exec)(number, &words)).unwrap_or_default();
            status["Works"] == true
        });
    }
}

/// Changes the DNS port of all agents and resolvers, then changes it back. Lookups and KV writes on `first`,
/// the first machine, must keep working while the other machines are updated.
pub(crate) fn changes_dns_port_under_load(site: &Site<'_>, first: &Machine) {
    let (one, others) = site.addresses.split_at(1);
    let load = [RequestLoop::start(first, "consul.service.consul"), RequestLoop::start_writes(first)];
    change_dns_port(site, others, "8600", "8653");
    for asking in load {
        asking.assert_no_failures();
    }
    change_dns_port(site, one, "8600", "8653");
    until_resolving_through(site, "8653");
    change_dns_port(site, &site.addresses, "8653", "8600");
    until_resolving_through(site, "8600");
}

/// Installs a different binary on all machines but `first`, which restarts their corediscover units. Lookups
/// and KV writes on `first` must keep working meanwhile. Finally restores the original binary.
pub(crate) fn upgrades_binary_under_load(site: &Site<'_>, first: &Machine) {
    let unit = "corediscover-reboot.service";
    let install =
        format!("{INSTALLED} units --only {unit} --out /etc/systemd/system && systemctl start {unit}");
    (site.exec)(1, &["sh", "-c", &install]);
    let other = site.other_binary().display().to_string();
    let others: Vec<&str> = site.addresses[1..].iter().map(String::as_str).collect();
    let load = [RequestLoop::start(first, "consul.service.consul"), RequestLoop::start_writes(first)];
    let (_, stderr) = site.run_ok(&[&["up", "--binary", &other], &others[..]].concat());
    for asking in load {
        asking.assert_no_failures();
    }
    assert_eq!(stderr.matches(": restarted\n").count(), others.len(), "{stderr}");
    let saved = stderr
        .split_once("saved a snapshot before the upgrade in ")
        .expect(&stderr)
        .1
        .split(';')
        .next()
        .unwrap();
    corediscover_snapshot::snapshot_file::read(&std::fs::read(saved).unwrap()).unwrap();
    for unit in [REGISTRATOR, unit] {
        let check = format!(
            "[ /proc/$(systemctl show --property=MainPID --value {unit})/exe -ef {INSTALLED} ] && echo new"
        );
        (site.until)(&format!("{unit} runs the new binary"), &mut || {
            (site.exec)(1, &["sh", "-c", &check]) == "new\n"
        });
    }
    (site.exec)(1, &["sh", "-c", &format!("systemctl stop {unit}; rm /etc/systemd/system/{unit}")]);
    site.up(site.addresses.len());
}

/// `fleet up` does not merge a single-machine cluster into the main one. The command in its error message
/// moves the machine and preserves its KV entries. Finally the machine is removed. `as_root` runs a command
/// line on that machine.
pub(crate) fn moves_machine_between_clusters(
    site: &Site<'_>,
    address: &str,
    as_root: &dyn Fn(&str) -> String,
) {
    let login = format!("corediscover fleet --accept-new --identity {}", site.key.display());
    (site.until)("the new machine accepts SSH logins", &mut || {
        site.run_shell(&format!("{login} --machines core@{address} list-machines")).0 == 0
    });
    site.run_ok(&["up", address]);
    as_root("/opt/bin/corediscover kv put own kept");
    let mut all = vec!["up"];
    all.extend(site.addresses.iter().map(String::as_str));
    all.push(address);
    let (code, _, stderr) = site.fleet(&all);
    assert!(code == 1 && stderr.contains("clusters cannot be merged"), "{code}: {stderr}");
    let (_, command) =
        stderr.split_once(" by running this on it as root: ").unwrap_or_else(|| panic!("{stderr}"));
    as_root(command.lines().next().unwrap());
    let alive = |table: &str| table.matches("  alive  ").count();
    (site.until)("the machine joins the main cluster", &mut || {
        let (code, table, _) = site.fleet(&all);
        code == 0 && alive(&table) == site.addresses.len() + 1
    });
    as_root("/opt/bin/corediscover operator import ~/corediscover-*.json");
    assert_eq!((site.exec)(0, &["/opt/bin/corediscover", "kv", "get", "own"]).trim(), "kept");
    let (gone, stderr) = site.run_ok(&["down", "--purge", address]);
    assert_eq!(gone, format!("Removed {address}\n"), "{stderr}");
    assert_eq!(as_root(&format!("{TRACES}; {LINK}")), "");
}

/// Units start on the requested machines, are listed, run again after a reboot, and disappear when they are
/// destroyed. `reboot` restarts the machine with the given index.
pub(crate) fn runs_units(site: &Site<'_>, reboot: &dyn Fn(usize)) {
    site.until_reached();
    let unit = |name: &str, text: &str| {
        let path = site.home.join(name);
        std::fs::File::create(&path).unwrap().write_all(text.as_bytes()).unwrap();
        path.display().to_string()
    };
    let sleeps = "[Service]\nExecStart=/bin/sleep infinity\n";
    let lone = unit("lone@.service", &format!("{sleeps}[X-Fleet]\nConflicts=lone@*.service\n"));
    let every = unit("every.service", &format!("{sleeps}[X-Fleet]\nGlobal=true\n"));
    let says = unit(
        "says.service",
        "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/echo it says this\n",
    );
    site.all(&["submit", &lone]);
    site.all(&["start", &every, &says, "lone@1.service", "lone@2.service", "lone@3.service"]);
    let count = site.addresses.len();
    // Ignore corediscover's own units, which may still be starting after a reboot.
    let list = || {
        let table = site.all(&["list-units", "--no-legend"]);
        assert_eq!(table.matches("corediscover-agent.service").count(), count, "{table}");
        let lines = table.lines().filter(|line| !line.starts_with("corediscover-"));
        lines.map(|line| format!("{line}\n")).collect::<String>()
    };
    let table = list();
    assert_eq!(
        table
            .lines()
            .filter(|line| line.starts_with("every.service") && line.ends_with("active\trunning"))
            .count(),
        count,
        "{table}"
    );
    let places: std::collections::BTreeSet<&str> = table
        .lines()
        .filter(|line| line.starts_with("lone@"))
        .filter_map(|line| line.split('\t').filter(|cell| !cell.is_empty()).nth(1))
        .collect();
    assert_eq!(places.len(), 3, "{table}");
    assert!(site.all(&["journal", "says"]).contains("it says this"));
    assert!(site.all(&["status", "says"]).contains("Active: active (exited)"));
    // Rebooting a machine through its own sshd must be reported as a command with an unknown result, never as a
    // success.
    let name = site.addresses[0].as_str();
    let words = ["ssh", name, "sudo", "sh", "-c", "systemctl reboot; sleep 1000"];
    let (code, _, stderr) = site.fleet(&[&["--machines", name], &words[..]].concat());
    let is_lost = code == 255 && stderr.contains("the connection ended before the command's exit code");
    // Alternatively, sshd may have had time to report that SIGTERM killed the command.
    assert!(is_lost || code == 143, "{code}: {stderr}");
    reboot(0);
    (site.until)("launched units run again after a reboot", &mut || {
        (site.exec)(0, &["systemctl", "is-active", "every.service"]).trim() == "active"
    });
    site.until_reached();
    assert_eq!(list(), table);
    let broken = unit(
        "broken.service",
        "[Service]\nRestart=always\nExecStart=/bin/sh -c 'echo why it is broken; exit 3'\n",
    );
    let (code, _, stderr) = site.fleet(&["--machines", &site.addresses.join(","), "start", &broken]);
    assert!(code == 1 && stderr.contains("why it is broken"), "{stderr}");
    site.all(&["stop", "every.service"]);
    assert_eq!((site.exec)(2, &["systemctl", "is-active", "every.service"]).trim(), "inactive");
    site.all(&[
        "destroy",
        "every.service",
        "says.service",
        "broken.service",
        "lone@.service",
        "lone@1.service",
        "lone@2.service",
        "lone@3.service",
    ]);
    assert_eq!(site.all(&["list-unit-files", "--no-legend"]), "");
    for number in 0..count {
        let left =
            (site.exec)(number, &["sh", "-c", "ls /etc/systemd/system | grep -E 'every|says|lone|broken'"]);
        assert_eq!(left, "");
    }
}

/// `fleet down --purge` removes a server and leaves nothing on the machine, not even in Docker's settings. A
/// client is promoted, the server's services leave the catalog, and a container that keeps running there can
/// still resolve names.
pub(crate) fn removes_a_server(site: &Site<'_>) {
    site.until_reached();
    (site.until)("the container's service resolves", &mut || {
        (site.exec)(0, &["getent", "ahostsv4", NAME]).starts_with(&site.addresses[1])
    });
    let (stdout, stderr) = site.run_ok(&["down", "--purge", &site.addresses[1]]);
    assert_eq!(stdout, format!("Removed {}\n", site.addresses[1]), "{stderr}");
    assert_eq!((site.exec)(1, &["sh", "-c", TRACES]), "");
    let asked = (site.exec)(1, &["docker", "exec", CONTAINER, "/bin/nslookup", "any.localhost"]);
    assert!(asked.contains("127.0.0.1"), "{asked}");
    (site.until)("the removed machine's services leave the catalog", &mut || {
        let services = (site.exec)(0, &[INSTALLED, "catalog", "services"]);
        services.contains("consul") && services.lines().all(|name| name != SERVICE)
    });
    (site.until)("a client replaces the removed server", &mut || {
        site.run_ok(&["--machines", &site.addresses[0], "status"]).0.contains(" 3 voters, 1 may fail\n")
    });
}

/// If sudo requires a password, the user gets an error and nothing is changed. This step must run last,
/// because it revokes passwordless sudo on the last machine.
pub(crate) fn reports_that_sudo_needs_a_password(site: &Site<'_>) {
    site.until_reached();
    let last = site.addresses.len() - 1;
    (site.exec)(last, &["rm", "/etc/sudoers.d/core"]);
    let path = site.home.join("late.service");
    let text = "[Service]\nExecStart=/bin/sleep infinity\n";
    std::fs::File::create(&path).unwrap().write_all(text.as_bytes()).unwrap();
    let path = path.display().to_string();
    let (code, _, stderr) = site.fleet(&["--machines", &site.addresses[last], "start", &path]);
    assert_eq!(code, 1, "{stderr}");
    assert!(
        stderr.contains("core is not root, and sudo requires a password") && stderr.contains("NOPASSWD"),
        "{stderr}"
    );
    // Commands that do not need root still work.
    site.run_ok(&["--machines", &site.addresses[last], "list-units"]);
    assert_eq!((site.exec)(last, &["ls", "/var/lib/corediscover-fleet/units"]), "");
}
