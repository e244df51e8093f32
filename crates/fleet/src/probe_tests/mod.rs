//! Runs each probe in a real shell, against a fake machine in a temporary directory, and parses its output.

use std::net::IpAddr;
use std::process::Command;

use corediscover_provision::model::template::TEMPLATE;
use corediscover_provision::model::units::AGENT;

use crate::model::{container_network, formation, securing, settings, survey};

const TOKEN: &str = "the-operators-token";

/// Runs `script` on the machine of `machine.sh`, after the commands `change` have modified that machine.
fn run(script: &str, change: &str) -> Vec<u8> {
    let root = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]).current_dir(root.path());
        command
    };
    assert!(shell(&[include_str!("machine.sh"), change].concat()).status().unwrap().success());
    // Every absolute path is redirected into the temporary directory.
    let mut script = script.to_owned();
    for directory in ["etc", "lib", "opt", "proc", "run", "sys", "usr", "var"] {
        for before in ['\n', ' ', '"', '=', '>'] {
            script = script.replace(&format!("{before}/{directory}"), &format!("{before}$ROOT/{directory}"));
        }
    }
    let output = shell(&script)
        .env("ROOT", root.path())
        .env("PATH", root.path().join("bin"))
        .env("SSH_CONNECTION", "10.0.0.9 5 10.0.0.1 22")
        .env("CONSUL_HTTP_TOKEN", TOKEN)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stdout).contains(TOKEN));
    output.stdout
}

/// Like [`run`], with text from login scripts around the output.
fn run_with_noise(script: &str, change: &str) -> String {
    format!("Welcome{}Bye\n", String::from_utf8(run(script, change)).unwrap())
}

#[test]
fn the_network_probe_reads_the_unit_and_finds_podman() {
    let change = r"put $units/corediscover-network.service 'Environment=COREDISCOVER_NETWORK_MTU=1300\n'
        ln -s ../corediscover-network.service $units/multi-user.target.wants/
        fake bin/modprobe </dev/null
        echo 'echo 10.0.0.0/8 dev eth0' | fake bin/ip";
    let facts =
        container_network::NetworkFacts::read("a", &run_with_noise(container_network::SCRIPT, change));
    assert_eq!((facts.is_installed, facts.is_enabled, facts.options.mtu), (true, true, Some(1300)));
    assert_eq!(facts.routes, ["10.0.0.0/8 dev eth0"]);
    assert!(facts.missing[0].contains("Podman"), "{facts:?}");
}

#[test]
fn the_survey_reads_units_with_any_content() {
    let survey = survey::parse(run(survey::SCRIPT, "")).unwrap();
    assert_eq!((&*survey.machine_id, survey.systemd, survey.has_scheduler), ("0123", true, false));
    assert_eq!(survey.reached_at, Some([10, 0, 0, 1].into()));
    let units: Vec<_> = survey.all_units().map(|unit| (&*unit.name, unit.state())).collect();
    assert_eq!(units, [("web.service", "inactive"), (AGENT, "launched")]);
    assert_eq!(survey.units[0].text, "\u{fffd}\n\x1eend\n");
}

#[test]
fn the_survey_rejects_text_from_login_scripts() {
    let error = survey::parse(run_with_noise(survey::SCRIPT, "rm -r var")).unwrap_err();
    assert_eq!(error.to_string(), "the machine sent an unexpected response: `Welcome`");
}

#[test]
fn the_facts_of_a_member_are_read() {
    let mut facts = formation::Facts::default();
    facts.read(&run_with_noise(formation::SCRIPT, ""));
    assert_eq!(
        (&*facts.boot_id, facts.systemd, facts.version.as_deref()),
        ("b007", Some(252), Some("0.3.0"))
    );
    assert!(facts.selinux && facts.haproxy && facts.resolved && facts.runs && facts.denies && facts.stale);
    assert!(!facts.docker && facts.podman && facts.podman_lacks_dns && facts.group_fix.is_some());
    assert_eq!(facts.advertised(), Some(facts.members[0].address));
    assert_eq!(facts.remembers, [IpAddr::from([10, 0, 0, 2])]);
    assert_eq!(facts.in_force().unwrap().dns_port.number(), 8601);
    assert_eq!([facts.units, facts.enabled, facts.starting, facts.restarting], [[AGENT]; 4]);
}

#[test]
fn missing_files_and_commands_leave_the_facts_empty() {
    let mut facts = formation::Facts::default();
    let blank = "rm -r etc opt proc sys var bin/haproxy bin/podman bin/systemctl";
    facts.read(&run_with_noise(formation::SCRIPT, blank));
    assert!(!(facts.selinux || facts.haproxy || facts.podman || facts.runs || facts.denies || facts.stale));
    assert!(facts.units.is_empty() && facts.enabled.is_empty() && facts.remembers.is_empty());
    assert_eq!([facts.unit, facts.version, facts.group_fix], [None, None, None]);
}

#[test]
fn a_resolver_counts_as_running_while_it_restarts() {
    for (job, is_running) in [("restart", true), ("start", true), ("stop", false)] {
        let change = format!(
            r#"echo 'case $1 in is-active) exit 3 ;; list-jobs) echo "7 $3 {job} running" ;; esac' | fake bin/systemctl"#
        );
        let mut facts = formation::Facts::default();
        facts.read(&run_with_noise(formation::SCRIPT, &change));
        assert_eq!(facts.resolved, is_running, "{job}");
    }
}

#[test]
fn the_settings_in_force_are_read() {
    let state = settings::State::read(&run_with_noise(settings::SCRIPT, "")).unwrap();
    assert_eq!((&*state.program, state.has_file, state.now.dns_port.number()), ("/x", true, 8601));
    assert_eq!(state.running, [TEMPLATE]);
}

#[test]
fn the_installation_is_read() {
    let installation = securing::Installation::read(&run_with_noise(securing::SCRIPT, ""));
    assert!(installation.passes_tokens && installation.template_needs_token);
    assert_eq!(installation.systemd, Some(252));
    assert_eq!(installation.settings_with(true).unwrap(), "dns_port: 8601\nsecure: true\n");
}

/// Runs the script on a machine whose only active unit is `updater`. Returns its output, its calls of systemctl, and `files`.
fn coordinate_reboots(updater: &str, change: &str, files: &str) -> String {
    let machine = format!(
        r#"for tool in mkdir install; do ln -s "$(command -v $tool)" bin/; done
        echo 'case $* in is-active*{updater}*) ;; is-active*) exit 3 ;; *) echo "systemctl $*" ;; esac' | fake bin/systemctl
        {change}"#
    );
    let script = format!("{}cat /dev/null {files}", include_str!("../scripts/coordinate-reboots.sh"));
    String::from_utf8(run(&script, &machine)).unwrap()
}

#[test]
fn updaters_take_the_reboot_lock_unless_the_operator_has_configured_them() {
    let output =
        coordinate_reboots("locksmithd", "", "/etc/systemd/system/locksmithd.service.d/corediscover.conf");
    assert!(
        output.contains("enable --quiet corediscover-reboot.service\nsystemctl stop locksmithd"),
        "{output}"
    );
    assert!(output.contains("ConditionPathExists=!"), "{output}");
    assert_eq!(coordinate_reboots("locksmithd", "put etc/flatcar/update.conf REBOOT_STRATEGY=off", ""), "");
    let window = "put etc/systemd/system/locksmithd.service.d/own.conf Environment=LOCKSMITHD_REBOOT_WINDOW_START=04:00";
    assert_eq!(coordinate_reboots("locksmithd", window, ""), "");

    let output = coordinate_reboots("zincati", "", "/run/zincati/config.d/50-corediscover.toml");
    assert!(
        output.contains("restart zincati.service") && output.contains("strategy = \"fleet_lock\""),
        "{output}"
    );
    assert_eq!(coordinate_reboots("zincati", "put etc/zincati/config.d/own.toml 'strategy = 1'", ""), "");
    assert_eq!(coordinate_reboots("nothing", "", ""), "");
}
