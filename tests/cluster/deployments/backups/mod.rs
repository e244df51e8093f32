//! The backups of a database survive the loss of its machine.

mod bank;
mod by_default;
mod engines;
mod faults;
mod figures;
mod ledger;
mod rebuild;
mod unlisted;
mod virtual_machine;
mod webhook;

use std::collections::BTreeSet;

use serde_json::Value;

use self::bank::{Bank, DATABASE};
use self::webhook::Webhook;
use super::postgres::database::import_image;
use super::project::{Project, inspect, workloads};
use super::{assert_has, boot, others};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::manual;
use crate::wait::until_ok;

const REPOSITORIES: &str = "/var/lib/corediscover-backups/repositories";
/// Docker's directory is a separate disk on these machines.
const STAGING: &str = "/var/lib/docker/.corediscover-staging";
/// The pause is as long as it may be, so that a busy host cannot cause an overrun.
const BY_REQUEST: &str = "{every: 24h, pause: 1m}";

impl Project {
    /// Takes a backup of `db`, and returns its row.
    #[track_caller]
    fn back_up(&self) -> Value {
        let listing: Value = serde_json::from_str(&self.run("corediscover app backup --json db")).unwrap();
        listing["backups"][0].clone()
    }

    #[track_caller]
    fn backups(&self) -> Vec<Value> {
        let listing: Value = serde_json::from_str(&self.run("corediscover app backups --json")).unwrap();
        listing["backups"].as_array().unwrap().clone()
    }
}

/// The machines that have a copy of a backup.
fn holders(backup: &Value) -> BTreeSet<&str> {
    backup["copies"]
        .as_array()
        .unwrap()
        .iter()
        .map(|copy| copy["machine"].as_str().unwrap_or("bucket"))
        .collect()
}

fn names<'a>(machines: &[&'a Machine]) -> BTreeSet<&'a str> {
    machines.iter().map(|machine| machine.name.as_str()).collect()
}

fn deploy_bank(machines: &[Machine], backup: &str) -> Project {
    machines.iter().for_each(import_image);
    let project = Project::new(machines);
    project.form_cluster();
    project.deploy(&bank::compose(backup));
    Bank(&machines[0]).open();
    project
}

/// Drops or admits the packets of the other machines. The workstation does not notice that.
fn set_cut_off(machine: &Machine, others: &[&Machine], is_cut_off: bool) {
    let action = if is_cut_off { "-I" } else { "-D" };
    for Machine { address, .. } in others {
        machine.shell(&format!(
            "iptables -w -t raw {action} PREROUTING -s {address} -j DROP && iptables -w -t raw {action} OUTPUT -d {address} -j DROP"
        ));
    }
}

/// The gate runs this scenario, so it stays short, and uses only the default node image.
#[test]
fn database_keeps_its_rows_through_an_update_and_a_restore() {
    let network = Network::new(26);
    let machines = boot(&network, [1, 3, 4]);
    let project = deploy_bank(&machines, BY_REQUEST);
    project.run("fleetctl grace 10s");
    let webhook = Webhook::set(&network, &project);
    let home = project.home("db", &machines);
    let survivors = others(&machines, home);
    let bank = Bank(survivors[0]);

    let (acknowledged, container) = (bank.transfer(), inspect(home, DATABASE, "Id"));
    project.deploy(
        &bank::compose(BY_REQUEST).replace("    x-backup:", "    environment: {VERSION: '2'}\n    x-backup:"),
    );
    assert_ne!(inspect(home, DATABASE, "Id"), container, "the update replaces the container");
    bank.audit(acknowledged);

    let acknowledged = bank.transfer();
    assert_eq!(holders(&project.back_up()), names(&survivors));
    home.power_off();
    webhook.wait_for(&format!("started the data of shop/db on {} is unavailable", home.name));
    let [restore] = manual::lines("Restoring after the loss of a machine");
    project.run(&format!("COREDISCOVER_MACHINES={} {restore}", survivors[0].name));
    assert_eq!(bank.audit(acknowledged), acknowledged);
    assert!(bank.transfer() > acknowledged, "the restored database accepts writes");
}

#[test]
fn database_is_restored_elsewhere_after_its_machine_is_cut_off_or_destroyed() {
    let network = Network::new(127);
    let machines = boot(&network, [1, 2, 3]);
    let project = deploy_bank(&machines, BY_REQUEST);
    let webhook = Webhook::set(&network, &project);
    let first = project.home("db", &machines);
    let survivors = others(&machines, first);
    let bank = Bank(survivors[0]);

    let [take, list] = manual::lines("Defaults and settings");
    let acknowledged = bank.under_load(|| {
        project.run(&take);
        let acknowledged = bank.transfers();
        assert_eq!(holders(&project.back_up()), names(&survivors));
        acknowledged
    });
    assert_has(&project.run(&list), &survivors[0].name);
    assert_eq!(webhook.events(), [""; 0], "a healthy cluster sends nothing");
    only_the_machines_reach_the_backups(first, &survivors, &project.backups()[0]);

    // This leaves a unit on the database's machine.
    project.run_until_ready_and_kill(
        "env corediscover app --timeout 1m run db sh -c 'echo ready; read line'",
        "KILL",
    );
    set_cut_off(first, &survivors, true);
    assert_has(
        &webhook.wait_for(&format!("started the data of shop/db on {} is unavailable", first.name)),
        "newest backup",
    );
    let [restore] = manual::lines("Restoring after the loss of a machine");
    project.run(&format!("COREDISCOVER_MACHINES={} {restore}", survivors[0].name));
    bank.audit(acknowledged);
    let warnings = project
        .run(&format!("COREDISCOVER_MACHINES={} corediscover fleet list-unit-files 2>&1", survivors[0].name));
    assert_has(&warnings, "left over from `corediscover app");
    // The machine that is cut off still runs the old database, which takes writes that the new one never sees.
    first.run(&["docker", "exec", DATABASE, "psql", "-c", "CREATE TABLE only_on_the_old_machine ()"]);
    let acknowledged = bank.transfer();
    set_cut_off(first, &survivors, false);
    returned_machine_keeps_its_copy_stopped(first, bank);
    assert_eq!(Bank(first).audit(acknowledged), acknowledged);
    webhook.wait_for(&format!("resolved the data of shop/db on {} is unavailable", first.name));
    assert_has(&project.run("corediscover deploy"), "shop is up to date");
    project.run("corediscover fleet destroy $(corediscover fleet list-unit-files | grep -o 'app.shop.db@run-.*service')");

    let second = project.home("db", &machines);
    let (survivors, bank) = (others(&machines, second), Bank(first));
    let acknowledged = bank.under_load(|| {
        let acknowledged = bank.transfers();
        assert_eq!(holders(&project.back_up()), names(&survivors));
        acknowledged
    });
    second.power_off();
    webhook.wait_for(&format!("started the data of shop/db on {} is unavailable", second.name));
    assert_has(&project.run("corediscover app ps 2>&1"), "app -p shop restore db`");
    assert_has(&project.refusal("corediscover deploy"), "app -p shop restore db`");
    assert!(
        webhook.events().iter().all(|event| !event.contains("fleet unpin")),
        "that would start an empty database"
    );
    let output = project.run(&format!("corediscover app restore db {} 2>&1", first.name));
    assert_has(&output, &format!("the data that {} had before is now in", first.name));
    bank.audit(acknowledged);
    assert_eq!(bank.query("SELECT to_regclass('only_on_the_old_machine')"), "");
}

/// No client elsewhere may reach the old database while its machine comes back.
fn returned_machine_keeps_its_copy_stopped(returned: &Machine, elsewhere: Bank<'_>) {
    until_ok(TIMEOUT, || {
        assert_eq!(elsewhere.query("SELECT to_regclass('only_on_the_old_machine')"), "");
        let containers = workloads(returned);
        if containers.contains(&DATABASE.to_owned()) { Err(format!("{containers:?}")) } else { Ok(()) }
    });
    returned.shell_until("journalctl -u app-backups", &|log| {
        log.contains("the data on this machine is outdated")
    });
    returned.shell("test -s /var/lib/docker/volumes/shop_data/_data/PG_VERSION");
}

fn only_the_machines_reach_the_backups(owner: &Machine, holders: &[&Machine], backup: &Value) {
    let repository = backup["copies"][0]["repository"].as_str().unwrap();
    let snapshot = holders[0].shell(&format!("ls {REPOSITORIES}/{repository}/snapshots | head -n 1"));
    let url = format!("https://{}:8304/{repository}", holders[0].address);
    let status = |machine: &Machine, arguments: &str| {
        machine.shell(&format!("curl -sk -o /dev/null -w '%{{http_code}}' {arguments} || true"))
    };
    let member = "--cert /run/corediscover-backups/identity.pem";
    let empty_digest = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    for (machine, arguments, wanted) in [
        (owner, format!("{url}/config"), "000"),
        (owner, format!("{member} {url}/config"), "200"),
        (owner, format!("{member} -X DELETE {url}/snapshots/{snapshot}"), "403"),
        (owner, format!("{member} -d other {url}/snapshots/{snapshot}"), "400"),
        (owner, format!("{member} -d '' {url}/keys/{empty_digest}"), "403"),
        (holders[1], format!("{member} -d '' {url}/snapshots/{empty_digest}"), "403"),
        (owner, "127.0.0.1:8500/v1/operator/volume-backups".to_owned(), "403"),
        (owner, "127.0.0.1:8500/v1/operator/volume-backups/access?set=shop/db".to_owned(), "403"),
        (
            owner,
            r#"-X PUT -d '{"Change": {"Set": "shop/db", "Change": "Delete"}}' 127.0.0.1:8500/v1/operator/volume-backups"#.to_owned(),
            "403",
        ),
    ] {
        assert_eq!(status(machine, &arguments), wanted, "{arguments}");
    }
    holders[0]
        .shell(&format!("! sudo -u core ls {REPOSITORIES} && ! sudo -u core ls /run/corediscover-backups"));
}
