//! Tests which cluster a command uses if the environment names two. No SSH server runs, so a command that is not refused
//! reports the machines that it has tried to reach.

use std::fs;
use std::path::PathBuf;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::json;
use tempfile::TempDir;

use crate::support::{decode_output, loopback, shell};

const CONFLICT: &str = "COREDISCOVER_CLUSTER names";

struct Workstation {
    home: TempDir,
    production: String,
    staging: String,
}

impl Workstation {
    fn new() -> Self {
        let home = TempDir::new().unwrap();
        let [production, staging] = [(); 2].map(|()| format!("{}:2222", loopback()));
        let clusters = json!({"format": 1, "Clusters": {
            "production": {"ID": "p", "Machines": {"p1": format!("core@{production}")}},
            "staging": {"ID": "s", "Machines": {"s1": format!("core@{staging}")}},
        }});
        let directory = home.path().join(".config/corediscover");
        fs::create_dir_all(&directory).unwrap();
        let write = |path: PathBuf, text: &str| write_atomic(&path, text.as_bytes(), MODE_PRIVATE).unwrap();
        write(directory.join("clusters.json"), &clusters.to_string());
        write(home.path().join("production.txt"), &format!("{production} role=web\n"));
        write(home.path().join("web.service"), "[Service]\nExecStart=/bin/true\n");
        Self { home, production, staging }
    }

    /// Runs a line with `COREDISCOVER_CLUSTER=staging`, and returns its error output. `$P` and `$S` are the two machines.
    fn errors(&self, line: &str) -> String {
        let mut command = shell(self.home.path(), line);
        command.env("HOME", self.home.path()).env("USER", "core").env("COREDISCOVER_CLUSTER", "staging");
        let output = command.env("P", &self.production).env("S", &self.staging).output().unwrap();
        let (code, _, errors) = decode_output(&output);
        assert_ne!(code, 0, "{line}");
        errors
    }

    #[track_caller]
    fn assert_refused(&self, line: &str) {
        let errors = self.errors(line);
        assert!(errors.contains(CONFLICT) && !errors.contains("Connection refused"), "{line}\n{errors}");
    }

    #[track_caller]
    fn assert_reaches(&self, machine: &str, line: &str) {
        let errors = self.errors(line);
        let has_tried = errors.contains(machine) && errors.contains("Connection refused");
        assert!(has_tried && !errors.contains(CONFLICT), "{line}\n{errors}");
    }
}

#[test]
fn every_command_refuses_variables_that_name_different_clusters() {
    let workstation = Workstation::new();
    for command in [
        "deploy",
        "app list",
        "app rm shop",
        "fleet up",
        "fleet down $P",
        "fleet down $S",
        "fleet apply --set dns-port=53",
        "fleet backup file",
        "fleet secure",
        "fleet ui-token",
        "fleet list-machines",
        "fleet list-units",
        "fleet list-unit-files",
        "fleet submit web.service",
        "fleet load web.service",
        "fleet start web.service",
        "fleet rollback web",
        "fleet stop web",
        "fleet restart web",
        "fleet destroy web",
        "fleet unload web",
        "fleet adopt web",
        "fleet drain a",
        "fleet undrain a",
        "fleet move web a",
        "fleet unpin web",
        "fleet grace",
        "fleet signers list",
        "fleet status",
        "fleet doctor",
        "fleet cat web",
        "fleet journal web",
        "fleet exec web true",
        "fleet ssh a true",
    ] {
        workstation.assert_refused(&format!("COREDISCOVER_MACHINES=$P corediscover {command}"));
    }
}

#[test]
fn other_routes_to_another_cluster_are_refused() {
    let workstation = Workstation::new();
    for line in [
        "COREDISCOVER_MACHINES=production.txt corediscover fleet destroy web",
        "COREDISCOVER_MACHINES=$S,$P corediscover fleet destroy web",
        "COREDISCOVER_MACHINES=$P COREDISCOVER_CLUSTER=misspelt corediscover fleet destroy web",
        "COREDISCOVER_MACHINES=$P COREDISCOVER_CLUSTER=new corediscover fleet up",
        "ln -s \"$(command -v corediscover)\" fleetctl; COREDISCOVER_MACHINES=$P ./fleetctl destroy web",
        "FLEETCTL_TUNNEL=$P corediscover fleet destroy web",
        "corediscover fleet down --purge $P",
        "corediscover fleet apply --set dns-port=53 $P",
    ] {
        workstation.assert_refused(line);
    }
}

#[test]
fn variables_that_agree_and_explicit_flags_select_the_cluster() {
    let workstation = Workstation::new();
    for line in [
        "corediscover app list",
        "corediscover fleet down $S",
        "COREDISCOVER_MACHINES=$S corediscover app list",
        "COREDISCOVER_MACHINES=admin@$S corediscover fleet destroy web",
        "COREDISCOVER_MACHINES=$S corediscover fleet up",
        "COREDISCOVER_MACHINES=$P corediscover app list --cluster staging",
        "COREDISCOVER_MACHINES=$P corediscover app --cluster staging list",
        "COREDISCOVER_MACHINES=$P corediscover fleet backup --cluster staging file",
        "COREDISCOVER_MACHINES=$P corediscover fleet up $S",
    ] {
        workstation.assert_reaches(&workstation.staging, line);
    }
    for line in [
        "COREDISCOVER_MACHINES=$P corediscover app list --machines $P",
        "COREDISCOVER_MACHINES=$P corediscover fleet --machines $P destroy web",
        "COREDISCOVER_MACHINES=$P corediscover fleet backup --machines $P file",
        "COREDISCOVER_MACHINES=$P corediscover fleet up --cluster production",
        "COREDISCOVER_MACHINES=$P COREDISCOVER_CLUSTER= corediscover fleet destroy web",
        "corediscover fleet --tunnel $P destroy web",
        "corediscover fleet doctor $P",
    ] {
        workstation.assert_reaches(&workstation.production, line);
    }
    let blank = format!("{}:2222", loopback());
    let line = format!("COREDISCOVER_MACHINES={blank} COREDISCOVER_CLUSTER=new corediscover fleet up");
    workstation.assert_reaches(&blank, &line);
}

#[test]
fn every_fleet_command_uses_the_remembered_cluster() {
    let workstation = Workstation::new();
    for command in [
        "up",
        "status",
        "doctor",
        "ssh a true",
        "ui-token",
        "secure",
        "signers list",
        "destroy web",
        "backup file",
    ] {
        workstation.assert_reaches(&workstation.staging, &format!("corediscover fleet {command}"));
        let line = format!("FLEETCTL_TUNNEL=$S corediscover fleet --cluster production {command}");
        workstation.assert_reaches(&workstation.production, &line);
    }
}

#[test]
fn flags_that_name_different_clusters_are_refused() {
    let workstation = Workstation::new();
    for command in
        ["app list --machines $S", "fleet destroy web --machines $S", "fleet up $S", "fleet down $S"]
    {
        let errors = workstation.errors(&format!("corediscover {command} --cluster production"));
        assert!(errors.contains("--cluster names `production`, but"), "{command}\n{errors}");
    }
}

#[test]
fn commands_of_compose_suggest_those_of_app() {
    let errors = Workstation::new().errors("corediscover logs -f web");
    assert!(errors.contains("hint: run `corediscover app logs -f web`"), "{errors}");
}

#[test]
fn host_of_two_clusters_needs_the_name_of_one() {
    let workstation = Workstation::new();
    let share = "sed -i \"s/$P/$S/\" .config/corediscover/clusters.json";
    let errors = workstation.errors(&format!("{share}; COREDISCOVER_CLUSTER= corediscover fleet down $S"));
    assert!(errors.contains("is remembered for several clusters: production, staging"), "{errors}");
    workstation.assert_reaches(&workstation.staging, "corediscover fleet down --cluster staging $S");
}
