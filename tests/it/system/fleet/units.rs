//! Submitting, starting, stopping and destroying units, and their distribution over machines.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use super::machine::{Machine, User};
use super::terminal::at_prompt;
use crate::support::binary;

/// Three machines, two of them with metadata, and the file that lists them.
struct Site {
    user: User,
    machines: Vec<Machine>,
    file: String,
}

impl Site {
    fn new() -> Self {
        let user = User::new();
        let start = |name: &&str| Machine::new(name).authorize(&user.key()).start();
        // The machine-ids are derived from these names, and break ties in unit placement.
        let machines: Vec<Machine> = ["alpha", "bravo", "charlie"].iter().map(start).collect();
        let lines: Vec<String> = machines.iter().map(Machine::target).collect();
        let text = format!("{} role=web,disk=ssd\n{} role=db\n{}\n", lines[0], lines[1], lines[2]);
        let file = user.home.path().join("machines");
        corediscover_host::files::write_atomic(&file, text.as_bytes(), 0o600).unwrap();
        Self { machines, file: file.display().to_string(), user }
    }

    /// Writes a unit file and returns its path.
    fn unit(&self, name: &str, text: &str) -> String {
        let path: PathBuf = self.user.home.path().join(name);
        corediscover_host::files::write_atomic(&path, text.as_bytes(), 0o644).unwrap();
        path.display().to_string()
    }

    fn fleet(&self, words: &[&str]) -> (i32, String, String) {
        self.user.fleet(&[&["--accept-new", "--machines", &self.file], words].concat())
    }

    #[track_caller]
    fn run_ok(&self, words: &[&str]) -> String {
        let (code, stdout, stderr) = self.fleet(words);
        assert_eq!(code, 0, "{words:?}: {stdout}{stderr}");
        stdout
    }

    /// The machine's name in tables.
    fn place(&self, number: usize) -> String {
        let machine = &self.machines[number];
        format!("{}.../{}", &machine.read("machine-id")[..8], machine.address.ip())
    }
}

const SLEEPS: &str = "[Service]\nExecStart=/bin/sleep 1000\n";

#[test]
fn a_unit_can_be_submitted_started_stopped_and_destroyed() {
    let site = Site::new();
    let file = site.unit("hello.service", SLEEPS);
    let first = site.place(0);
    assert_eq!(site.run_ok(&["submit", &file]), "Unit hello.service inactive\n");
    let files = |state: &str| format!("hello.service\t2d432f4\t{state}\n");
    let list = || site.run_ok(&["list-unit-files", "--no-legend"]);
    assert_eq!(list(), files("inactive\tinactive\t-"));
    assert_eq!(site.run_ok(&["list-units"]), "UNIT\tMACHINE\tACTIVE\tSUB\n");
    assert_eq!(site.run_ok(&["start", "hello.service"]), format!("Unit hello.service launched on {first}\n"));
    assert_eq!(list(), files(&format!("launched\tlaunched\t{first}")));
    let running = format!("hello.service\t{first}\tactive\trunning\n");
    assert_eq!(site.run_ok(&["list-units", "--no-legend"]), running);
    assert_eq!(site.run_ok(&["cat", "hello.service"]), SLEEPS);
    for name in ["hello.service", "hello"] {
        assert!(site.run_ok(&["status", name]).contains("* hello.service - active"));
    }
    let status = site.run_ok(&["status", "--json", "hello.service"]);
    let rows: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert_eq!((&rows[0]["desired"], &rows[0]["active"]), (&"launched".into(), &"active".into()));
    let journal = site.run_ok(&["journal", "--lines", "3", "hello"]);
    assert_eq!(journal, "journal: --no-pager --unit hello.service --lines 3\n");
    // It is enabled at boot.
    let wants = site.machines[0].path("system/multi-user.target.wants/hello.service");
    assert!(wants.is_symlink());
    assert_eq!(
        site.run_ok(&["restart", "hello.service"]),
        format!("Unit hello.service launched on {first}\n")
    );
    assert_eq!(site.run_ok(&["stop", "hello"]), format!("Unit hello.service loaded on {first}\n"));
    assert!(!wants.is_symlink());
    assert_eq!(list(), files(&format!("loaded\tloaded\t{first}")));
    assert_eq!(site.run_ok(&["destroy", "hello.service"]), "Destroyed hello.service\n");
    assert_eq!(list(), "");
    assert!(!site.machines[0].path("system/hello.service").exists());
    let (code, _, stderr) = site.fleet(&["start", "hello.service"]);
    assert!(code == 1 && stderr.contains("error: hello.service: no machine has this unit"), "{stderr}");
    let (code, _, stderr) = site.fleet(&["stop", "hello.service"]);
    assert!(code == 1 && stderr.contains("no reachable machine has this unit"), "{stderr}");
}

#[test]
fn units_are_placed_by_their_requirements_and_otherwise_distributed() {
    let site = Site::new();
    let section = |asks: &str| format!("{SLEEPS}[X-Fleet]\n{asks}\n");
    let every = site.unit("every.service", &section("Global=true"));
    let web = site.unit("web.service", &section("MachineMetadata=role=web"));
    let beside = site.unit("beside.service", &section("MachineOf=web.service"));
    let lone = site.unit("lone@.service", &section("Conflicts=lone@*.service"));
    let stdout = site.run_ok(&["start", &every, &beside, &web]);
    let first = site.place(0);
    for line in [
        "Triggered global unit every.service start".to_owned(),
        format!("Unit beside.service launched on {first}"),
        format!("Unit web.service launched on {first}"),
    ] {
        assert_eq!(stdout.matches(&line).count(), 1, "{stdout}");
    }
    site.run_ok(&["submit", &lone]);
    let (code, stdout, stderr) =
        site.fleet(&["start", "lone@1.service", "lone@2.service", "lone@3.service", "lone@4.service"]);
    assert_eq!(code, 1, "{stdout}{stderr}");
    assert_eq!(stdout.lines().count(), 3, "{stdout}");
    assert!(stderr.contains("error: lone@4.service: no machine can run it: "), "{stderr}");
    assert!(stderr.contains("the unit conflicts with lone@"), "{stderr}");
    let units = site.run_ok(&["list-units", "--no-legend", "--fields", "unit,machine"]);
    for machine in &site.machines {
        let ip = format!("/{}\n", machine.address.ip());
        let of = |unit: &str| {
            units.lines().filter(|line| line.starts_with(unit) && format!("{line}\n").ends_with(&ip)).count()
        };
        assert_eq!((of("every"), of("lone@")), (1, 1), "{units}");
    }
    let (code, _, stderr) =
        site.fleet(&["start", &site.unit("no.service", &section("MachineMetadata=role=none"))]);
    assert!(code == 1 && stderr.contains("it does not have the metadata role=none"), "{stderr}");
    let (code, _, stderr) =
        site.fleet(&["start", &site.unit("no.service", &section("Global=true\nMachineOf=a"))]);
    assert!(code == 1 && stderr.contains("Global cannot be used with Peers"), "{stderr}");
}

#[test]
fn changed_unit_file_is_applied_only_with_the_replace_flag() {
    let site = Site::new();
    let file = site.unit("hello.service", SLEEPS);
    site.run_ok(&["start", &file]);
    let installed = site.machines[0].path("system/hello.service");
    let before = std::fs::metadata(&installed).unwrap().ino();
    site.run_ok(&["start", &file]);
    // An identical file is not written again.
    assert_eq!(std::fs::metadata(&installed).unwrap().ino(), before);
    let changed = SLEEPS.replace("1000", "2000");
    let file = site.unit("hello.service", &changed);
    let (code, _, stderr) = site.fleet(&["start", &file]);
    let warning = "WARNING: Unit hello.service in registry differs from local unit file hello.service. Add --replace to override.";
    assert!(code == 0 && stderr.contains(warning), "{stderr}");
    assert_eq!(site.run_ok(&["cat", "hello.service"]), SLEEPS);
    site.run_ok(&["submit", "--replace", &file]);
    assert_eq!(std::fs::read_to_string(&installed).unwrap(), SLEEPS);
    let log = site.machines[0].read("lib/systemctl.log").len();
    // The running unit still uses the old unit file.
    site.run_ok(&["start", "hello.service"]);
    assert_eq!(site.run_ok(&["cat", "hello.service"]), changed);
    assert_eq!(std::fs::read_to_string(installed).unwrap(), changed);
    let log = site.machines[0].read("lib/systemctl.log")[log..].to_owned();
    assert!(log.contains("restart -- hello.service"), "{log}");
}

#[test]
fn replaces_directive_warns_and_leaves_both_units_running() {
    let site = Site::new();
    site.run_ok(&["start", &site.unit("old.service", SLEEPS)]);
    let new = site.unit("new.service", &format!("{SLEEPS}[X-Fleet]\nReplaces=old.service\n"));
    let (code, _, stderr) = site.fleet(&["start", &new]);
    let warning = "warning: new.service: Replaces= has no effect, so old.service keeps running. \
                   To stop it, run `corediscover fleet stop --machines ";
    assert!(code == 0 && stderr.contains(warning) && stderr.contains(" old.service`"), "{stderr}");
    let units = site.run_ok(&["list-units", "--no-legend", "--fields", "unit,active"]);
    for unit in ["new", "old"] {
        assert!(units.contains(&format!("{unit}.service\tactive\n")), "{units}");
    }
}

#[test]
fn next_start_completes_a_start_interrupted_before_the_restart() {
    let site = Site::new();
    site.run_ok(&["start", &site.unit("hello.service", SLEEPS)]);
    let file = site.unit("hello.service", &SLEEPS.replace("1000", "2000"));
    let machine = &site.machines[0];
    machine.put("lib/reload-fails", "", 0o644);
    let (code, _, stderr) = site.fleet(&["start", "--replace", &file]);
    assert!(code == 1 && stderr.contains("Failed to reload daemon"), "{stderr}");
    std::fs::remove_file(machine.path("lib/reload-fails")).unwrap();
    for verb in ["restart", "start"] {
        let before = machine.read("lib/systemctl.log").len();
        site.run_ok(&["start", "hello.service"]);
        let log = machine.read("lib/systemctl.log")[before..].to_owned();
        assert!(log.lines().any(|line| line == format!("{verb} -- hello.service")), "{log}");
    }
}

#[test]
fn failing_unit_is_reported_with_its_log_and_others_start() {
    let site = Site::new();
    let bad =
        site.unit("bad.service", "[Service]\nExecStart=/bin/false\n[X-Fleet]\nMachineMetadata=role=db\n");
    let good = site.unit("good.service", &format!("{SLEEPS}[X-Fleet]\nMachineMetadata=role=web\n"));
    let (code, stdout, stderr) = site.fleet(&["start", &bad, &good]);
    assert_eq!((code, stdout), (1, format!("Unit good.service launched on {}\n", site.place(0))), "{stderr}");
    let name = site.machines[1].address;
    assert!(stderr.contains(&format!("error: {name}: bad.service: journal: ")), "{stderr}");
    assert!(stderr.contains("failed with code 1: Job for bad.service failed"), "{stderr}");
}

#[test]
fn start_fails_for_a_unit_that_crashes_or_detaches_although_systemctl_succeeds() {
    let site = Site::new();
    let crash = site.unit("crash.service", "[Service]\nExecStart=/bin/crash\n");
    let web = site.unit("web.service", "[Service]\nExecStart=/usr/bin/docker run -d web\n");
    let (code, stdout, stderr) = site.fleet(&["start", &crash, &web]);
    assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
    assert!(stderr.contains("crash.service: journal: ") && stderr.contains("runs detached"), "{stderr}");
    site.run_ok(&["start", "--no-block", &crash]);
}

#[test]
fn invalid_unit_file_is_rejected_and_others_are_submitted() {
    let site = Site::new();
    let bad = site.unit("bad.service", "[Service]\nExecStart /bin/true\n");
    let good = site.unit("good.service", SLEEPS);
    let (code, stdout, stderr) = site.fleet(&["submit", &bad, &good]);
    assert_eq!((code, stdout.as_str()), (1, "Unit good.service inactive\n"), "{stderr}");
    assert!(stderr.contains("error: bad.service: line 2: ") && stderr.contains("hint: "), "{stderr}");
    assert_eq!(site.run_ok(&["list-unit-files", "--no-legend", "--fields", "unit"]), "good.service\n");
}

#[test]
fn a_unit_on_an_unreachable_machine_is_not_started_elsewhere() {
    let mut site = Site::new();
    let file = site.unit("hello.service", SLEEPS);
    site.run_ok(&["start", &file]);
    site.machines[0].power_off();
    let (code, stdout, stderr) = site.fleet(&["start", &file]);
    assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
    let name = site.machines[0].address;
    assert!(stderr.contains(&format!("but it may be on {name}: repair those machines")), "{stderr}");
    // Units on the other machines can be managed.
    let (code, stdout, stderr) = site.fleet(&["list-machines", "--no-legend"]);
    assert_eq!((code, stdout.lines().count()), (1, 2), "{stderr}");
    site.machines[0].power_on();
    assert!(site.run_ok(&["list-units"]).contains("hello.service"));
}

#[test]
fn units_not_created_by_fleet_are_never_changed() {
    let site = Site::new();
    let own = "[Service]\nExecStart=/bin/sleep 7\n";
    for machine in &site.machines {
        machine.put("system/hello.service", own, 0o644);
    }
    let file = site.unit("hello.service", SLEEPS);
    for verb in ["submit", "start"] {
        let (code, stdout, stderr) = site.fleet(&[verb, &file]);
        assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
        let expected = "/etc/systemd/system/hello.service exists already and was not created by fleet";
        assert!(stderr.contains(expected) && stderr.contains("hint: give the unit another name"), "{stderr}");
    }
    assert_eq!(site.run_ok(&["list-unit-files", "--no-legend"]), "");
    // The file appeared after a unit with the same name was submitted.
    let later = site.unit("later.service", SLEEPS);
    site.run_ok(&["submit", &later]);
    site.machines[0].put("system/later.service", own, 0o644);
    assert_eq!(site.run_ok(&["list-units", "--no-legend"]), "");
    assert_eq!(site.run_ok(&["stop", "later.service"]), "Unit later.service inactive\n");
    let (code, _, stderr) = site.fleet(&["restart", "later.service"]);
    assert!(code == 1 && stderr.contains("later.service is submitted but not started"), "{stderr}");
    site.run_ok(&["destroy", "later.service"]);
    for name in ["hello", "later"] {
        assert_eq!(site.machines[0].read(&format!("system/{name}.service")), own);
    }
    let log = site.machines[0].read("lib/systemctl.log");
    assert!(!log.lines().any(|line| !line.starts_with("show")), "{log}");
}

#[test]
fn a_failing_unit_does_not_stop_others_on_its_machine() {
    let site = Site::new();
    let section = "[X-Fleet]\nMachineMetadata=role=web\n";
    let bad = site.unit("bad.service", &format!("[Service]\nExecStart=/bin/false\n{section}"));
    let good = site.unit("good.service", &format!("{SLEEPS}{section}"));
    let (code, stdout, stderr) = site.fleet(&["start", &bad, &good]);
    assert_eq!((code, stdout), (1, format!("Unit good.service launched on {}\n", site.place(0))), "{stderr}");
    assert!(stderr.contains("bad.service: journal: "), "{stderr}");
}

#[test]
fn unreadable_journal_does_not_hide_the_other_journals() {
    let site = Site::new();
    let every = site.unit("every.service", &format!("{SLEEPS}[X-Fleet]\nGlobal=true\n"));
    site.run_ok(&["start", &every]);
    site.machines[0].put("journalctl", "#!/bin/sh\nexit 4\n", 0o755);
    let mut site = site;
    // The file is mounted when the machine starts.
    site.machines[0].power_off();
    site.machines[0].power_on();
    let (code, stdout, stderr) = site.fleet(&["journal", "every.service"]);
    assert_eq!((code, stdout.matches("journal: ").count()), (1, 2), "{stderr}");
    let expected = format!("error: {}: journalctl exited with status 4\n", site.machines[0].address);
    assert!(stderr.contains(&expected), "{stderr}");
}

#[test]
fn journals_of_instances_are_merged_by_time_despite_an_unreachable_machine() {
    let mut site = Site::new();
    for (machine, times) in site.machines.iter_mut().zip(["1 4", "2 3 5", "6"]) {
        let entry = r#"{"__REALTIME_TIMESTAMP":"%s","UNIT":"web@1.service","MESSAGE":"%s"}\n"#;
        let script = format!("#!/bin/sh\nfor time in {times}; do printf '{entry}' $time $time; done\n");
        machine.put("journalctl", &script, 0o755);
        machine.power_off();
        machine.power_on();
    }
    assert_eq!(site.run_ok(&["journal", "web@", "-n", "4", "-o", "cat"]), "3\n4\n5\n6\n");
    site.machines[2].power_off();
    let (code, stdout, stderr) = site.fleet(&["journal", "web@", "--since", "@0.000002", "-o", "cat"]);
    assert_eq!((code, stdout.as_str()), (1, "2\n3\n4\n5\n"), "{stderr}");
}

#[test]
fn exec_passes_exact_arguments_to_the_container_of_the_unit() {
    let site = Site::new();
    for machine in &site.machines {
        let script = "#!/bin/sh\n[ $1 = inspect ] && exec echo true\nprintf '%s|' \"$@\"\nexit 7\n";
        machine.put("opt/podman", script, 0o755);
    }
    site.run_ok(&["start", &site.unit("db.service", "[Service]\nExecStart=/opt/podman run --name %p app\n")]);
    let (code, stdout, stderr) = site.fleet(&["exec", "db", "cli", "-i", "$a b", "--", "--user"]);
    assert_eq!((code, stdout.as_str()), (7, "exec|--interactive|--|db|cli|-i|$a b|--|--user|"), "{stderr}");
    let (code, _, stderr) = site.fleet(&["exec", "-it", "db", "sh"]);
    assert!(code == 2 && stderr.contains("Docker's -i and -t"), "{stderr}");
}

#[test]
fn corediscover_units_are_listed_but_read_only() {
    let site = Site::new();
    let text = "[Service]\nExecStart=/bin/sleep 7\n";
    site.machines[1].put("system/corediscover-registrator.service", text, 0o644);
    let row = format!("corediscover-registrator.service\t{}\tinactive\tdead\n", site.place(1));
    assert_eq!(site.run_ok(&["list-units", "--no-legend"]), row);
    assert_eq!(site.run_ok(&["list-unit-files", "--no-legend"]), "");
    assert_eq!(site.run_ok(&["cat", "corediscover-registrator"]), text);
    assert!(
        site.run_ok(&["journal", "corediscover-registrator"])
            .contains("--unit corediscover-registrator.service")
    );
    let (code, _, stderr) = site.fleet(&["destroy", "corediscover-registrator"]);
    assert!(code == 1 && stderr.contains("this unit belongs to corediscover"), "{stderr}");
    assert_eq!(site.machines[1].read("system/corediscover-registrator.service"), text);
}

#[test]
fn only_a_terminal_gets_host_names_and_the_users_units_first() {
    let site = Site::new();
    site.machines[1].put("system/corediscover-registrator.service", SLEEPS, 0o644);
    site.run_ok(&["start", &site.unit("web.service", SLEEPS)]);
    let rows = |table: &str| -> Vec<String> {
        let rows = table.lines().filter(|line| line.contains(".service"));
        rows.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    };
    let ours = format!("corediscover-registrator.service {} inactive dead", site.place(1));
    let web = format!("web.service {} active running", site.place(0));
    let line = format!("{} fleet --machines {} list-units", binary().display(), site.file);
    let (_, shown) = at_prompt(&site.user, &line, "UNIT", |_, _| {});
    assert_eq!(rows(&shown), [format!("{web} alpha"), format!("{ours} bravo")], "{shown}");
    assert_eq!(rows(&site.run_ok(&["list-units"])), [ours, web]);
    assert_eq!(site.run_ok(&["list-units", "--fields", "hostname"]), "HOSTNAME\nbravo\nalpha\n");
}
