//! Runs the steps of an uninstallation in order.

use std::path::Path;

use anyhow::Context as _;
use corediscover_base::shell::quote;
use corediscover_catalog::schedule::{MACHINE_PATH, METADATA_FILE, SIGNERS_FILE, STATE_DIRECTORY};
use corediscover_catalog::volume_backups::STATE_DIRECTORY as BACKUPS;
use corediscover_client::Client;
use corediscover_fleet::cluster_key::KEY_FILE;
use corediscover_host::console::Console;
use corediscover_host::hint::{causes, fault};
use corediscover_host::runtime::block_on;
use corediscover_provision::model::scheduler::SCHEDULER;
use corediscover_provision::model::units::REGISTRATOR;
use corediscover_raft::consensus::FOLDER as RAFT_DIRECTORY;
use corediscover_resolver::model::LINK_ADDRESS;
use corediscover_resolver::withdraw;
use corediscover_scheduler::unmanaged;

use crate::checks::{Leaving, check_data, prepare, save_snapshot};
use crate::installation::{CONFIGURATION, FLEET_DATA, data_dir, installed_units, node_name, systemctl};
use crate::leave;
use crate::network::{self, ReleasedNetwork};
use crate::options::UninstallOptions;
use crate::removal::{remove, remove_binary, remove_data, remove_units};

/// Uninstalls corediscover from this machine. Must be called outside a runtime.
pub fn run(options: &UninstallOptions<'_>, console: &mut dyn Console) -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Err(fault("only root can uninstall corediscover", "run this with sudo"));
    }
    let units = installed_units()?;
    let leaving = prepare(options, console)?;
    if !options.force {
        check_data(leaving.as_ref(), options.explain).context("nothing was uninstalled")?;
        network::check_removable().context("nothing was uninstalled")?;
    }
    if let Some((last, directory)) =
        leaving.as_ref().filter(|one| one.is_last && options.purge).zip(options.snapshot_directory)
    {
        let saved = save_snapshot(&last.client, directory);
        console.note(
            &saved
                .context("nothing was uninstalled: this machine has the last copy of its cluster's data")?,
        );
    }
    let (changes, is_given) = withdraw()
        .context("nothing was uninstalled: cannot undo the DNS settings that containers may rely on")?;
    for change in changes {
        console.data(&format!("{change}\n"))?;
    }
    if is_given {
        console.note(&format!(
            "running containers keep using the resolver at {LINK_ADDRESS}, which works until the next reboot; \
             containers use the machine's own DNS servers once they are restarted (with Docker, run `systemctl \
             restart docker` first)"
        ));
    }
    if Path::new(STATE_DIRECTORY).exists() {
        leave_scheduler(leaving.as_ref().map(|leaving| &leaving.client), &units, console)?;
    }
    // Stop the registrator before the agent leaves, or it would register the containers again.
    if leaving.is_some() && units.contains(&REGISTRATOR) {
        systemctl(&["stop", REGISTRATOR])?;
    }
    let network = ReleasedNetwork::release(leaving.as_ref().map(|leaving| &leaving.client), &units, console)?;
    let (mut purge, has_stopped) = (options.purge, leaving.is_none());
    if let Some(Leaving { client, is_only, .. }) = leaving {
        match leave::request(&client, options.force, options.explain, console) {
            Ok(()) => console.data("left the cluster\n")?,
            Err(error) if options.force => console.note(&causes(&error)),
            Err(error) => {
                console.note("the DNS settings were removed, and the registrator and the scheduler were stopped; a reboot restores them");
                if network.is_some() {
                    ReleasedNetwork::rejoin(console);
                }
                return Err(error);
            }
        }
        if purge && is_only {
            purge = false;
            console.note(
                "the data was kept, because this was the cluster's only server. Delete the data once `corediscover \
                 status` on another member shows a new leader",
            );
        }
    }
    if let Some(network) = network {
        network.remove(options.force, console)?;
    }
    // These files are kept until the machine has left, so that pinned units can return after a refusal.
    if Path::new(STATE_DIRECTORY).exists() {
        corediscover_scheduler::remove_markers()?;
        for path in [SIGNERS_FILE, METADATA_FILE, STATE_DIRECTORY] {
            remove(Path::new(path), console)?;
        }
    }
    let data = data_dir();
    if has_stopped && !options.force && data.join(RAFT_DIRECTORY).exists() {
        purge = false;
        console.note(
            "this server's data was kept: its agent was not running, so the other servers may not have all of it",
        );
    }
    remove_units(&units, options.purge, console)?;
    remove_data(&data, purge, console)?;
    if options.purge {
        remove(Path::new(CONFIGURATION), console)?;
    } else if Path::new(KEY_FILE).exists() {
        console.note(&format!(
            "the cluster key is kept in {KEY_FILE}; delete that file if you retire this machine"
        ));
    }
    if Path::new(BACKUPS).exists() {
        corediscover_volumes::remove_staged_copies()?;
        console.note(&format!(
            "the backups of volumes are kept in {BACKUPS}; delete that directory if you retire this machine"
        ));
    }
    for dir in [unmanaged::UNITS, unmanaged::LOADED, FLEET_DATA] {
        // This fails if the directory still contains the user's units, which are kept.
        drop(std::fs::remove_dir(dir));
    }
    remove_binary(console)
}

/// Stops the scheduler's units here, so that they can start elsewhere without a grace period.
fn leave_scheduler(client: Option<&Client>, units: &[&str], console: &mut dyn Console) -> anyhow::Result<()> {
    if units.contains(&SCHEDULER) {
        systemctl(&["stop", SCHEDULER])?;
    }
    for name in block_on(corediscover_scheduler::remove_units())? {
        console.data(&format!("stopped {name}\n"))?;
    }
    let leave = |client: &Client| block_on(async { Ok(client.delete(MACHINE_PATH, &[]).await?.accepted()?) });
    if client.is_none_or(|client| leave(client).is_err()) {
        console.note(&format!(
            "the scheduler could not be notified. If the cluster remains, run `corediscover fleet drain {}` to start \
             this machine's units elsewhere",
            quote(&node_name())
        ));
    }
    Ok(())
}
