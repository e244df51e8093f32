//! `corediscover uninstall`: takes this machine out of its cluster, and everything away that was installed on it.
//!
//! The order matters: what could keep the machine in its cluster, or its containers from resolving names, is an error before
//! anything is deleted. Every step can be repeated.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use super::connection::{ConnectionArgs, USUAL_ADDRESS, explain};
use super::{EXIT_FINE, Output, block_on, settings_file, status};
use crate::agent::consensus::FOLDER as RAFT_FOLDER;
use crate::agent::reset_data;
use crate::client::{Address, Client};
use crate::fleet::cluster_key::KEY_FILE;
use crate::hint::{WithHint as _, causes, fault};
use crate::host::names;
use crate::host::{interfaces, machine_id, program, unit_files};
use crate::model::doctor::cluster::Disagreement;
use crate::model::doctor::command_line::variable;
use crate::model::election::INCARNATION_FILE;
use crate::model::fleet::departure::{Departure, departure};
use crate::model::fleet::formation::flag_in_unit;
use crate::model::fleet::shell::quote;
use crate::model::fleet::survey as fleet;
use crate::model::provision::binary::{BINARY_PATH, LINK_PATH};
use crate::model::provision::in_force::{DROP_IN, FILE, InForce, NEW_FILE, READERS, VARIABLE};
use crate::model::provision::units::{AGENT, INSTALLED, REGISTRATOR};
use crate::model::resolved::LINK_ADDRESS;
use crate::resolved::withdraw;

/// The folder of units that were installed on this machine, not by a package.
const UNITS: &str = "/etc/systemd/system";
/// What `corediscover fleet` keeps on a machine.
const FLEET_DATA: &str = "/var/lib/corediscover-fleet";
/// The agent's data. With a dynamic user, the first is a link to the second, which systemd makes.
const DATA: &str = "/var/lib/corediscover";
const PRIVATE_DATA: &str = "/var/lib/private/corediscover";
const PRIVATE_LINKS: [&str; 2] = ["private/corediscover", PRIVATE_DATA];
/// The configuration.
const CONFIGURATION: &str = "/etc/corediscover";
/// Timeout of one call of systemctl. An agent that stops may hand over its place first.
const SYSTEMD_WAIT: Duration = Duration::from_mins(2);

/// Arguments of `uninstall`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Delete the agent's data and configuration too. Without it they stay, and the machine can join a cluster as a new one.
    #[arg(long)]
    purge: bool,
    /// Go on if the agent does not answer, or if the other servers have no majority without this one.
    #[arg(long)]
    force: bool,
}

/// Runs the command.
pub(crate) fn run(mut args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if !rustix::process::geteuid().is_root() {
        return Err(fault("only root can uninstall corediscover", "run this with sudo"));
    }
    if !unit_files::systemd_runs() {
        let advice = "a container is removed with `docker rm`; an agent that was started by hand ends with `corediscover leave`";
        return Err(fault("systemd does not run here, so nothing was installed as a service", advice));
    }
    let units: Vec<&str> = INSTALLED.into_iter().filter(|unit| unit_files::find(unit).is_some()).collect();
    if let Some(unit) = units
        .iter()
        .filter_map(|unit| unit_files::find(unit))
        .find(|unit| unit.path.starts_with(unit_files::FLEET_FOLDER))
    {
        return Err(fault(
            format!("fleet runs {}, and would start it again", unit.path.display()),
            "`fleetctl destroy` with the names of these units takes them off all machines",
        ));
    }
    if args.connection.http_addr == USUAL_ADDRESS {
        args.connection.http_addr = agent_address().unwrap_or(args.connection.http_addr);
    }
    let leaving = prepare(&args, output)?;
    let (changes, is_given) =
        withdraw().context("nothing was uninstalled: containers may need what cannot be taken back")?;
    for change in changes {
        output.data(&format!("{change}\n"))?;
    }
    if is_given {
        output.note(&format!(
            "containers that run now go on asking the resolver at {LINK_ADDRESS}, which answers until the next boot; \
             those that are started after `systemctl restart docker` ask the machine's own servers"
        ));
    }
    let (mut purge, has_stopped) = (args.purge, leaving.is_none());
    if let Some(Leaving { client, is_only }) = leaving {
        // Otherwise it would register the containers again.
        if units.contains(&REGISTRATOR) {
            systemctl(&["stop", REGISTRATOR])?;
        }
        // A server lets a client take its place first.
        match explain(block_on(async { Ok(client.leave().await) })?, "Error leaving") {
            Ok(()) => output.data("left the cluster\n")?,
            Err(error) if args.force => output.note(&causes(&error)),
            Err(error) => return Err(error),
        }
        if purge && is_only {
            purge = false;
            output.note(
                "this was the only server, so its data is not deleted: do that when `corediscover status` on another \
                 member shows a leader",
            );
        }
    }
    let data = data_dir();
    if purge && has_stopped && !args.force && data.join(RAFT_FOLDER).exists() {
        purge = false;
        output.note(
            "the agent of this server did not run, and others may not have all of its data, so that is not deleted",
        );
    }
    remove_units(&units, args.purge, output)?;
    remove_data(&data, purge, output)?;
    if args.purge {
        remove(Path::new(CONFIGURATION), output)?;
    }
    for folder in [fleet::UNITS, fleet::LOADED, FLEET_DATA] {
        // Fails while it has units of the user, which stay.
        drop(std::fs::remove_dir(folder));
    }
    remove_program(output)?;
    Ok(EXIT_FINE)
}

/// An agent that can leave its cluster.
struct Leaving {
    client: Client,
    /// It is the only server of a cluster that goes on: nobody else has all of the data yet.
    is_only: bool,
}

/// Makes sure that the others can do without this machine. `None` if its agent does not run.
fn prepare(args: &Args, output: &mut Output) -> anyhow::Result<Option<Leaving>> {
    let state = systemctl(&["show", "--property=ActiveState", AGENT])?;
    let runs = ["active", "activating", "reloading"];
    if !state.lines().filter_map(|line| line.strip_prefix("ActiveState=")).any(|state| runs.contains(&state))
    {
        if Path::new(DATA).join(INCARNATION_FILE).exists() {
            tell_to_forget(output);
        }
        return Ok(None);
    }
    let client = args.connection.client()?;
    if !is_here(client.address()) {
        return Err(fault(
            format!(
                "the agent at {} is not this machine's, and would leave the cluster instead",
                client.address()
            ),
            "name this machine's own agent with --http-addr, or unset CONSUL_HTTP_ADDR",
        ));
    }
    let own = match block_on(async { Ok(client.agent_self().await) })? {
        Ok(own) => own["Config"]["NodeName"].as_str().unwrap_or_default().to_owned(),
        Err(_) if args.force => {
            tell_to_forget(output);
            return Ok(None);
        }
        Err(error) if error.is_forbidden() => {
            return explain(Err(error), "nothing was uninstalled: the agent refuses");
        }
        Err(error) => {
            return Err(fault(
                format!("the agent runs and does not answer, so it cannot leave its cluster: {error}"),
                "name its address with --http-addr, or go on without leaving with --force",
            ));
        }
    };
    let found = match block_on(async { Ok(status::read(&client).await) })? {
        Ok(found) => found,
        Err(error) if error.is_unreachable() && !args.force => {
            return explain(Err(error), "nothing was uninstalled, because the cluster's state is unknown");
        }
        // An agent whose cluster has not formed has nobody who needs it.
        Err(_) => return Ok(Some(Leaving { client, is_only: false })),
    };
    if !args.force {
        check_sight(&found.disagreements)?;
    }
    let is_only = match departure(&own, &found.voters, &found.peers) {
        Departure::Replaced { is_only } => is_only,
        Departure::Harmful { servers, left } if !args.force => {
            return Err(fault(
                format!(
                    "nothing was uninstalled: of {servers} servers only {left} would answer without this one, and the \
                     cluster could not be changed any more"
                ),
                "start the servers that are down, or add a machine that can take this one's place; --force goes on all the same",
            ));
        }
        Departure::AtOnce | Departure::Harmful { .. } => false,
    };
    Ok(Some(Leaving { client, is_only }))
}

/// Refuses to judge by a part of the members: this machine could be the only one with the keys of the others.
fn check_sight(found: &[Disagreement]) -> anyhow::Result<()> {
    if !found.contains(&Disagreement::Hidden) {
        return Ok(());
    }
    Err(fault(
        "nothing was uninstalled: the token may not read all machines, so nobody knows whether they can do without this one",
        "name a file with a token that has `node` read for all machines, with -token-file; --force goes on all the same",
    ))
}

/// Where this machine's agent listens, according to its unit and the settings of `fleet apply`.
fn agent_address() -> Option<String> {
    let unit = unit_files::find(AGENT)?;
    let file = variable(&unit.texts(), VARIABLE).and_then(|path| settings_file::read(Path::new(&path)).ok());
    let settings = InForce::of(&unit.text).ok()?.under(&file.unwrap_or_default());
    Some(settings.spec().agent_http().to_string())
}

/// Whether an agent's address is one of this machine's.
fn is_here(address: &Address) -> bool {
    let (Address::Http { host, port } | Address::Https { host, port }) = address else { return true };
    let Ok(found) = names::resolve_blocking(host, *port) else { return false };
    let own = interfaces::addresses().unwrap_or_default();
    found
        .iter()
        .all(|found| found.ip().is_loopback() || own.iter().any(|(_, address)| *address == found.ip()))
}

fn tell_to_forget(output: &mut Output) {
    output.note(&format!(
        "this machine's agent cannot say goodbye. If the others still list it, `corediscover force-leave {}` on one of them \
         makes all forget it",
        quote(&node_name())
    ));
}

/// The name of this machine's agent in its cluster, according to its unit.
fn node_name() -> String {
    let said = unit_files::find(AGENT).and_then(|unit| flag_in_unit(&unit.text, "node"));
    let is_id = said.as_deref() == Some("%m");
    let id = || machine_id::read(Path::new(machine_id::MACHINE_ID_FILE)).ok().map(|id| id.to_string());
    let said = if is_id { id() } else { said };
    said.unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned())
}

/// The agent's data directory, according to its unit.
fn data_dir() -> PathBuf {
    let said = unit_files::find(AGENT).and_then(|unit| flag_in_unit(&unit.text, "data-dir"));
    said.map_or_else(|| DATA.into(), PathBuf::from)
}

fn remove_units(units: &[&str], purge: bool, output: &mut Output) -> anyhow::Result<()> {
    if !units.is_empty() {
        systemctl(&[&["disable", "--now"], units].concat())?;
    }
    // Also without units: an earlier run may have been interrupted after it had removed them.
    remove_settings(output)?;
    for unit in INSTALLED {
        remove(&Path::new(UNITS).join(unit), output)?;
        if purge {
            remove(&Path::new(UNITS).join(format!("{unit}.d")), output)?;
        }
    }
    systemctl(&["daemon-reload"])?;
    if !units.is_empty() {
        // Fails for units that have not failed, which does not matter.
        drop(systemctl(&[&["reset-failed"], units].concat()));
    }
    Ok(())
}

/// Removes the settings that `fleet` has written. They would take precedence over the flags of units that are installed later.
fn remove_settings(output: &mut Output) -> anyhow::Result<()> {
    let folders = READERS.map(|unit| Path::new(UNITS).join(format!("{unit}.d")));
    remove(Path::new(NEW_FILE), output)?;
    // Without a drop-in that names it, the file is the user's own.
    if folders.iter().any(|folder| folder.join(DROP_IN).exists()) {
        remove(Path::new(FILE), output)?;
        remove(Path::new(KEY_FILE), output)?;
        drop(std::fs::remove_dir(CONFIGURATION));
    }
    for folder in folders {
        remove(&folder.join(DROP_IN), output)?;
        // Fails while it has files of the user, which stay.
        drop(std::fs::remove_dir(folder));
    }
    Ok(())
}

fn remove_data(data: &Path, purge: bool, output: &mut Output) -> anyhow::Result<()> {
    if data != Path::new(DATA) && data.exists() {
        output.note(&format!("the agent's data stays in {}, which its unit names", data.display()));
        return Ok(());
    }
    if purge {
        let elsewhere = std::fs::read_link(DATA).ok();
        let elsewhere = elsewhere.filter(|place| !PRIVATE_LINKS.iter().any(|link| place == Path::new(link)));
        if let Some(place) = elsewhere {
            output.note(&format!("the agent's data stays in {}, to which {DATA} led", place.display()));
        }
        return [DATA, PRIVATE_DATA].iter().try_for_each(|path| remove(Path::new(path), output));
    }
    if data.join(INCARNATION_FILE).exists() {
        let aside = reset_data(data, false, &[], None)?;
        output.note(&format!(
            "the agent's data is kept in {}; remove that folder when you no longer need it",
            aside.display()
        ));
    }
    Ok(())
}

/// Removes the program and the link to it. On Fedora CoreOS the program itself is where the link is elsewhere.
fn remove_program(output: &mut Output) -> anyhow::Result<()> {
    let own = std::env::current_exe().context("cannot find this program's own file")?;
    let is_link = std::fs::read_link(LINK_PATH).is_ok_and(|target| target == Path::new(BINARY_PATH));
    if is_link || std::fs::canonicalize(LINK_PATH).is_ok_and(|path| path == own) {
        remove(Path::new(LINK_PATH), output)?;
    }
    remove(Path::new(BINARY_PATH), output)?;
    if own.starts_with("/usr") && own.exists() {
        output.note(&format!("{} belongs to a package: remove that with the package manager", own.display()));
    }
    Ok(())
}

/// Removes a file, a link or a folder, if it is there. Where a link leads, everything stays.
fn remove(path: &Path, output: &mut Output) -> anyhow::Result<()> {
    let Ok(found) = std::fs::symlink_metadata(path) else { return Ok(()) };
    let removed = if found.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    // A folder on which a disk is mounted can only be emptied.
    let is_empty = || std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
    removed
        .or_else(|error| if found.is_dir() && is_empty() { Ok(()) } else { Err(error) })
        .with_context(|| format!("cannot remove {}", path.display()))
        .hint("check that the file system is writable, then run this again")?;
    output.data(&format!("removed {}\n", path.display()))
}

fn systemctl(arguments: &[&str]) -> anyhow::Result<String> {
    block_on(program::run("systemctl", arguments, SYSTEMD_WAIT))
}

#[cfg(test)]
mod tests {
    use super::{Disagreement, Output, causes, check_sight, is_here, remove};

    #[test]
    fn no_server_leaves_machines_that_the_token_may_not_read() {
        let refused = causes(&check_sight(&[Disagreement::Hidden]).unwrap_err());
        assert!(refused.starts_with("nothing was uninstalled"), "{refused}");
        check_sight(&[Disagreement::NoLeader]).unwrap();
    }

    #[test]
    fn only_this_machines_own_agent_may_leave() {
        for (address, here) in [
            ("127.0.0.1:8500", true),
            ("https://[::1]:8501", true),
            ("unix:///run/agent.sock", true),
            ("192.0.2.1:8500", false),
        ] {
            assert_eq!(is_here(&address.parse().unwrap()), here, "{address}");
        }
    }

    #[test]
    fn what_a_link_leads_to_stays() {
        let folder = tempfile::tempdir().unwrap();
        let (place, link) = (folder.path().join("place"), folder.path().join("link"));
        std::fs::create_dir_all(place.join("inside")).unwrap();
        std::os::unix::fs::symlink("place", &link).unwrap();
        let mut output = Output::standard();
        remove(&link, &mut output).unwrap();
        assert!(std::fs::symlink_metadata(&link).is_err() && place.join("inside").exists());
        remove(&place, &mut output).unwrap();
        assert!(!place.exists());
        remove(&place, &mut output).unwrap();
    }
}
