//! `corediscover uninstall`: removes this machine from its cluster and deletes everything that was installed
//! on it.
//!
//! The order of the steps matters. The steps whose failure would leave the machine in its cluster, or break
//! name resolution in its containers, run before anything is deleted. Every step is idempotent.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use super::connection::{ConnectionArgs, USUAL_ADDRESS, explain};
use super::{EXIT_SUCCESS, Output, block_on, leave, settings_file, status};
use crate::agent::consensus::FOLDER as RAFT_FOLDER;
use crate::agent::{PEERS_FILE, reset_data};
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
use crate::model::provision::in_force::{DROP_IN, FILE, InForce, NEW_FILE, READING_UNITS, VARIABLE};
use crate::model::provision::scheduler::SCHEDULER;
use crate::model::provision::units::{AGENT, KNOWN, REGISTRATOR};
use crate::model::provision::wan;
use crate::model::resolved::LINK_ADDRESS;
use crate::model::scheduler::{MACHINE_PATH, METADATA_FILE, SIGNERS_FILE, STATE_DIRECTORY};
use crate::resolved::withdraw;

/// Directory of locally installed (not packaged) units.
const UNITS: &str = "/etc/systemd/system";
/// State directory of `corediscover fleet` on a machine.
const FLEET_DATA: &str = "/var/lib/corediscover-fleet";
/// The agent's data directory. With a dynamic user, systemd makes `DATA` a symlink to `PRIVATE_DATA`.
const DATA: &str = "/var/lib/corediscover";
const PRIVATE_DATA: &str = "/var/lib/private/corediscover";
const PRIVATE_LINKS: [&str; 2] = ["private/corediscover", PRIVATE_DATA];
/// The configuration directory.
const CONFIGURATION: &str = "/etc/corediscover";
/// Timeout for one call of systemctl. A stopping server may first hand over its role.
const SYSTEMD_WAIT: Duration = Duration::from_mins(2);

/// Arguments of `uninstall`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Also delete the agent's data and configuration. By default they are kept, and the machine can join a
    /// cluster as a new member.
    #[arg(long)]
    purge: bool,
    /// Continue even if the agent does not respond, this server cannot be replaced, the remaining servers would
    /// lose quorum, or the scheduler's units keep data here.
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(mut args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if !rustix::process::geteuid().is_root() {
        return Err(fault("only root can uninstall corediscover", "run this with sudo"));
    }
    if !unit_files::systemd_runs() {
        let advice =
            "remove a container with `docker rm`, or stop a manually started agent with `corediscover leave`";
        return Err(fault("systemd is not running, so nothing was installed as a service", advice));
    }
    let units: Vec<&str> = KNOWN.iter().copied().filter(|unit| unit_files::find(unit).is_some()).collect();
    if let Some(unit) = units
        .iter()
        .filter_map(|unit| unit_files::find(unit))
        .find(|unit| unit.path.starts_with(unit_files::FLEET_FOLDER))
    {
        return Err(fault(
            format!("{} is managed by fleet, which would start it again", unit.path.display()),
            "run `fleetctl destroy` on these units to remove them from all machines",
        ));
    }
    if args.connection.http_addr == USUAL_ADDRESS {
        args.connection.http_addr = agent_address().unwrap_or(args.connection.http_addr);
    }
    let leaving = prepare(&args, output)?;
    if !args.force {
        check_data(leaving.as_ref()).context("nothing was uninstalled")?;
    }
    let (changes, is_given) = withdraw()
        .context("nothing was uninstalled: cannot undo the DNS settings that containers may rely on")?;
    for change in changes {
        output.data(&format!("{change}\n"))?;
    }
    if is_given {
        output.note(&format!(
            "running containers keep using the resolver at {LINK_ADDRESS}, which works until the next reboot; \
             containers use the machine's own DNS servers once they are restarted (with Docker, run `systemctl \
             restart docker` first)"
        ));
    }
    if Path::new(STATE_DIRECTORY).exists() {
        leave_scheduler(leaving.as_ref().map(|leaving| &leaving.client), &units, output)?;
    }
    let (mut purge, has_stopped) = (args.purge, leaving.is_none());
    if let Some(Leaving { client, is_only }) = leaving {
        // Stop the registrator first, or it would register the containers again.
        if units.contains(&REGISTRATOR) {
            systemctl(&["stop", REGISTRATOR])?;
        }
        match leave::request(&client, args.force, output) {
            Ok(()) => output.data("left the cluster\n")?,
            Err(error) if args.force => output.note(&causes(&error)),
            Err(error) => {
                output.note("the DNS settings were removed, and the registrator and the scheduler were stopped; a reboot restores them");
                return Err(error);
            }
        }
        if purge && is_only {
            purge = false;
            output.note(
                "the data was kept, because this was the cluster's only server. Delete the data once `corediscover \
                 status` on another member shows a new leader",
            );
        }
    }
    // These files are kept until the machine has left, so that pinned units can return after a refusal.
    if Path::new(STATE_DIRECTORY).exists() {
        crate::scheduler::remove_markers()?;
        for path in [SIGNERS_FILE, METADATA_FILE, STATE_DIRECTORY] {
            remove(Path::new(path), output)?;
        }
    }
    let data = data_dir();
    if has_stopped && !args.force && data.join(RAFT_FOLDER).exists() {
        purge = false;
        output.note(
            "this server's data was kept: its agent was not running, so the other servers may not have all of it",
        );
    }
    remove_units(&units, args.purge, output)?;
    remove_data(&data, purge, output)?;
    if args.purge {
        remove(Path::new(CONFIGURATION), output)?;
    } else if Path::new(KEY_FILE).exists() {
        output.note(&format!(
            "the cluster key is kept in {KEY_FILE}; delete that file if you retire this machine"
        ));
    }
    for dir in [fleet::UNITS, fleet::LOADED, FLEET_DATA] {
        // This fails if the directory still contains the user's units, which are kept.
        drop(std::fs::remove_dir(dir));
    }
    remove_program(output)?;
    Ok(EXIT_SUCCESS)
}

/// Fails if the machine has data that the rest of the cluster needs. A running server is replaced.
fn check_data(leaving: Option<&Leaving>) -> anyhow::Result<()> {
    let units = crate::scheduler::units_with_local_data()?;
    if !units.is_empty() {
        return Err(fault(
            format!("these units keep data on this machine: {}", units.join(", ")),
            "move or destroy them first (see docs/scheduler.md); with --force, they wait if they are pinned, and \
             otherwise start elsewhere without their data",
        ));
    }
    match leaving {
        Some(leaving) => leave::prepare(&leaving.client),
        // Only an agent that has seen other members has a file of peers.
        None if [RAFT_FOLDER, PEERS_FILE].iter().all(|name| data_dir().join(name).exists()) => Err(fault(
            "this server's agent is not running, so it is unknown whether other servers have its data",
            "run `systemctl start corediscover-agent` first, or add --force if `corediscover status` on another \
             member shows a leader",
        )),
        None => Ok(()),
    }
}

/// Stops the scheduler's units here, so that they can start elsewhere without a grace period.
fn leave_scheduler(client: Option<&Client>, units: &[&str], output: &mut Output) -> anyhow::Result<()> {
    if units.contains(&SCHEDULER) {
        systemctl(&["stop", SCHEDULER])?;
    }
    for name in block_on(crate::scheduler::remove_units())? {
        output.data(&format!("stopped {name}\n"))?;
    }
    let leave = |client: &Client| block_on(async { Ok(client.delete(MACHINE_PATH, &[]).await?.accepted()?) });
    if client.is_none_or(|client| leave(client).is_err()) {
        output.note(&format!(
            "the scheduler could not be notified. If the cluster remains, run `corediscover fleet drain {}` to start \
             this machine's units elsewhere",
            quote(&node_name())
        ));
    }
    Ok(())
}

/// An agent that can leave its cluster.
struct Leaving {
    client: Client,
    /// Whether this is the only server of a cluster that has other members. If so, no other machine has a
    /// full copy of the data yet.
    is_only: bool,
}

/// Checks that the cluster can spare this machine. Returns `None` if its agent is not running.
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
    let client = args.connection.local_client()?;
    if !is_here(client.address()) {
        return Err(fault(
            format!(
                "the agent at {} is on another machine, so the wrong machine would leave the cluster",
                client.address()
            ),
            "select the local agent with --http-addr, or unset CONSUL_HTTP_ADDR",
        ));
    }
    let own = match block_on(async { Ok(client.agent_self().await) })? {
        Ok(own) => own["Config"]["NodeName"].as_str().unwrap_or_default().to_owned(),
        Err(_) if args.force => {
            tell_to_forget(output);
            return Ok(None);
        }
        Err(error) if error.is_forbidden() => {
            return explain(Err(error), "nothing was uninstalled: the agent rejected the request");
        }
        Err(error) => {
            return Err(fault(
                format!("the agent is running but does not respond, so it cannot leave its cluster: {error}"),
                "set its address with --http-addr, or use --force to uninstall without leaving",
            ));
        }
    };
    let found = match block_on(async { Ok(status::read(&client).await) })? {
        Ok(found) => found,
        Err(error) if error.is_unreachable() && !args.force => {
            return explain(Err(error), "nothing was uninstalled, because the cluster's state is unknown");
        }
        // If the cluster has not formed, no other machine depends on this agent.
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
                    "nothing was uninstalled: without this machine only {left} of {servers} servers would be \
                     available, and the cluster would lose quorum"
                ),
                "start the servers that are down, or add a machine to replace this one; --force uninstalls anyway",
            ));
        }
        Departure::AtOnce | Departure::Harmful { .. } => false,
    };
    Ok(Some(Leaving { client, is_only }))
}

/// Fails if ACLs hide some members. Without the full list, it is unknown whether this machine holds the only
/// copy of KV entries that other members still need.
fn check_sight(found: &[Disagreement]) -> anyhow::Result<()> {
    if !found.contains(&Disagreement::Hidden) {
        return Ok(());
    }
    Err(fault(
        "nothing was uninstalled: the token cannot read all nodes, so it is unknown whether the cluster needs this one",
        "pass a token with `node` read permission for all nodes with -token-file; --force uninstalls anyway",
    ))
}

/// Returns the local agent's HTTP address, according to its unit and the settings file.
pub(super) fn agent_address() -> Option<String> {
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
        "this machine's agent cannot leave the cluster gracefully. If other members still list it, run \
         `corediscover force-leave {}` on one of them",
        quote(&node_name())
    ));
}

/// Returns the local agent's node name, according to its unit.
fn node_name() -> String {
    let said = unit_files::find(AGENT).and_then(|unit| flag_in_unit(&unit.text, "node"));
    let is_id = said.as_deref() == Some("%m");
    let id = || machine_id::read(Path::new(machine_id::MACHINE_ID_FILE)).ok().map(|id| id.to_string());
    let said = if is_id { id() } else { said };
    said.unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned())
}

/// Returns the agent's data directory, according to its unit.
fn data_dir() -> PathBuf {
    let said = unit_files::find(AGENT).and_then(|unit| flag_in_unit(&unit.text, "data-dir"));
    said.map_or_else(|| DATA.into(), PathBuf::from)
}

fn remove_units(units: &[&str], purge: bool, output: &mut Output) -> anyhow::Result<()> {
    if !units.is_empty() {
        systemctl(&[&["disable", "--now"], units].concat())?;
    }
    // Do this even if no units remain: an earlier run may have been interrupted after removing them.
    remove_settings(output)?;
    for unit in KNOWN {
        remove(&Path::new(UNITS).join(unit), output)?;
        if purge {
            remove(&Path::new(UNITS).join(format!("{unit}.d")), output)?;
        }
    }
    systemctl(&["daemon-reload"])?;
    if !units.is_empty() {
        // systemctl may report an error for units that are not in the failed state; ignore it.
        drop(systemctl(&[&["reset-failed"], units].concat()));
    }
    Ok(())
}

/// Removes the settings that `fleet` wrote, which would otherwise override the flags of units that are
/// installed later.
fn remove_settings(output: &mut Output) -> anyhow::Result<()> {
    let dirs: Vec<PathBuf> =
        READING_UNITS.iter().map(|unit| Path::new(UNITS).join(format!("{unit}.d"))).collect();
    remove(Path::new(NEW_FILE), output)?;
    if dirs.iter().any(|dir| dir.join(wan::DROP_IN).exists()) {
        remove(Path::new(wan::NEW_FILE), output)?;
        remove(Path::new(wan::FILE), output)?;
    }
    // If no drop-in refers to the file, it belongs to the user.
    if dirs.iter().any(|dir| dir.join(DROP_IN).exists()) {
        remove(Path::new(FILE), output)?;
        remove(Path::new(KEY_FILE), output)?;
        drop(std::fs::remove_dir(CONFIGURATION));
    }
    for dir in dirs {
        remove(&dir.join(DROP_IN), output)?;
        remove(&dir.join(wan::DROP_IN), output)?;
        // This fails if the directory still contains the user's files, which are kept.
        drop(std::fs::remove_dir(dir));
    }
    Ok(())
}

fn remove_data(data: &Path, purge: bool, output: &mut Output) -> anyhow::Result<()> {
    if data != Path::new(DATA) && data.exists() {
        output.note(&format!(
            "the agent's data is kept in {}, the custom data directory set in its unit",
            data.display()
        ));
        return Ok(());
    }
    if purge {
        let elsewhere = std::fs::read_link(DATA).ok();
        let elsewhere = elsewhere.filter(|place| !PRIVATE_LINKS.iter().any(|link| place == Path::new(link)));
        if let Some(place) = elsewhere {
            output.note(&format!(
                "the agent's data is kept in {}, the target of the symlink {DATA}",
                place.display()
            ));
        }
        return [DATA, PRIVATE_DATA].iter().try_for_each(|path| remove(Path::new(path), output));
    }
    if data.join(INCARNATION_FILE).exists() {
        let aside = reset_data(data, false, &[], None)?;
        output.note(&format!(
            "the agent's data is kept in {}; remove that directory when you no longer need it",
            aside.display()
        ));
    }
    Ok(())
}

/// Removes the binary and its symlink. On Fedora CoreOS, the binary itself is at the symlink's path.
fn remove_program(output: &mut Output) -> anyhow::Result<()> {
    let own = std::env::current_exe().context("cannot find the path of this binary")?;
    let is_link = std::fs::read_link(LINK_PATH).is_ok_and(|target| target == Path::new(BINARY_PATH));
    if is_link || std::fs::canonicalize(LINK_PATH).is_ok_and(|path| path == own) {
        remove(Path::new(LINK_PATH), output)?;
    }
    remove(Path::new(BINARY_PATH), output)?;
    if own.starts_with("/usr") && own.exists() {
        output.note(&format!("{} belongs to a package: remove it with the package manager", own.display()));
    }
    Ok(())
}

/// Removes a file, symlink or directory if it exists. Does not follow symlinks.
fn remove(path: &Path, output: &mut Output) -> anyhow::Result<()> {
    let Ok(found) = std::fs::symlink_metadata(path) else { return Ok(()) };
    let removed = if found.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    // A mount point can only be emptied, not removed.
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
    fn fails_if_the_token_cannot_read_all_members() {
        let refused = causes(&check_sight(&[Disagreement::Hidden]).unwrap_err());
        assert!(refused.starts_with("nothing was uninstalled"), "{refused}");
        check_sight(&[Disagreement::NoLeader]).unwrap();
    }

    #[test]
    fn only_local_addresses_count_as_this_machines_agent() {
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
    fn remove_does_not_follow_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let (place, link) = (dir.path().join("place"), dir.path().join("link"));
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
