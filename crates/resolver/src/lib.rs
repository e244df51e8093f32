//! Manages the DNS settings of systemd-resolved and Docker.
//!
//! The crate configures systemd-resolved to forward queries for the cluster's domain to the agent, optionally for
//! containers too, and undoes that configuration.
//!
//! [`model`] is pure, and generates the settings for systemd-resolved, Docker and firewalls. The rest of the crate
//! applies them on this machine, through files, programs and sockets. Only settings that differ are changed, so a
//! repeated run does nothing, and the resolver restarts at most once.

mod changes;
mod docker;
mod firewall;
mod inside;
mod link;
pub mod model;
mod network;
mod podman;
mod probe;
mod state;
mod system;
mod unused;

use std::net::IpAddr;
use std::path::Path;

use anyhow::Context as _;
use corediscover_host::files::read_if_there;
use corediscover_host::hint::{WithHint as _, causes, fault};

use self::changes::Changes;
pub use self::docker::{Restart, check_bridge};
pub use self::firewall::{blocked_container_queries, firewall};
pub use self::inside::{ContainerQuery, ask_inside};
pub use self::probe::has_address;
pub use self::state::{Lookup, Status, status};
pub use self::unused::{ContainerProblem, container_problem};
use crate::model::docker::TOLD;
use crate::model::{
    CONTAINERS, CONTAINERS_SINCE, DELEGATE, DROP_IN, LINK, LINK_ADDRESS, Mode, Target, containers,
};

/// The desired configuration.
#[derive(Debug, Clone)]
pub struct DesiredSetup {
    /// How to configure the resolver; `None` for the best available mode.
    pub mode: Option<Mode>,
    /// The agent's DNS server and domain.
    pub target: Target,
    /// Settings for containers, if they are to be served.
    pub containers: Option<Containers>,
}

/// How containers are served.
#[derive(Debug, Clone, Copy)]
pub struct Containers {
    /// The address of Docker's bridge; `None` to detect it.
    pub bridge: Option<IpAddr>,
    /// Whether to restart dockerd after a change of its settings.
    pub restart: Restart,
}

/// The result of [`apply`].
#[derive(Debug)]
pub struct ApplyReport {
    /// How the resolver is now configured.
    pub mode: Mode,
    /// Descriptions of the changes.
    pub changes: Vec<String>,
    /// Notes for the user.
    pub notes: Vec<String>,
}

/// Configures the resolver to forward queries for the agent's domain to the agent.
///
/// # Errors
/// If this process is not root, the resolver is missing or too old, or a program fails.
pub fn apply(wanted: &DesiredSetup) -> anyhow::Result<ApplyReport> {
    system::must_be_root("resolved apply")?;
    let version = system::version()?;
    system::must_resolve()?;
    let target = &wanted.target;
    let chosen = Mode::choose(wanted.mode, version, target.agent.port())
        .map_err(|error| fault(&error, error.advice()))?;
    if wanted.containers.is_some() {
        must_serve_containers(version)?;
    }
    let mut changes = Changes::default();
    let mut mode = chosen;
    // Only fall back to another mode if the user did not choose one.
    let may_fall_back = wanted.mode.is_none();
    // A `dns-delegate` file inherits the global DNSSEC and TLS settings, and the agent supports neither.
    if may_fall_back && mode == Mode::Delegate && link::is_needed()? {
        mode = Mode::Link;
    }
    if mode == Mode::Link
        && let Err(error) = link::make(&mut changes)
    {
        mode = fall_back(may_fall_back, error, &mut changes)?;
    }
    let serve = match wanted.containers {
        Some(wanted) => Some(prepare_containers(wanted, &mut changes)?),
        None => read_if_there(Path::new(CONTAINERS))?
            .map(|text| {
                String::from_utf8(text)
                    .context("the resolver's configuration file for containers is not valid UTF-8")
            })
            .transpose()?,
    };
    set_files(mode, target, serve.as_deref(), &mut changes)?;
    changes.settle()?;
    if mode == Mode::Link
        && let Err(error) = link::set(target, &mut changes)
    {
        mode = fall_back(may_fall_back, error, &mut changes)?;
        set_files(mode, target, serve.as_deref(), &mut changes)?;
        changes.settle()?;
    }
    if mode != Mode::Link {
        link::unset(serve.is_some(), &mut changes)?;
    }
    check_names(target, version, &mut changes)?;
    if let Some(containers) = wanted.containers {
        must_answer_containers()?;
        firewall::must_allow_container_queries()?;
        docker::add(containers.restart, &mut changes)?;
    }
    let (changes, notes) = changes.into_parts();
    Ok(ApplyReport { mode, changes, notes })
}

/// Restores DNS for containers at boot, before dockerd starts. If Docker's settings contain the resolver's
/// address, makes the resolver listen there, so that containers that start with dockerd can use it. Otherwise
/// does nothing.
///
/// # Errors
/// If this process is not root, the resolver is missing or too old, or a program fails.
pub fn restore() -> anyhow::Result<(Vec<String>, Vec<String>)> {
    system::must_be_root("resolved restore")?;
    let mut changes = Changes::default();
    if docker::is_configured()? {
        let version = system::version()?;
        system::must_resolve()?;
        must_serve_containers(version)?;
        // An existing file may have a bridge address that the user chose.
        if read_if_there(Path::new(CONTAINERS))?.is_some() {
            link::make(&mut changes)?;
        } else {
            let serve =
                prepare_containers(Containers { bridge: None, restart: Restart::Never }, &mut changes)?;
            changes.file(CONTAINERS, Some(&serve))?;
        }
        changes.settle()?;
        must_answer_containers()?;
    }
    Ok(changes.into_parts())
}

/// Undoes [`apply`], whichever mode it used. The setup for containers is undone only if `containers` is set.
/// Without `wait`, a restart of the resolver is only requested; systemd units need that to avoid a deadlock
/// with the restart.
///
/// # Errors
/// If this process is not root, or a program fails.
pub fn remove(containers: bool, wait: bool) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    system::must_be_root("resolved remove")?;
    let mut changes = if wait { Changes::default() } else { Changes::without_waiting() };
    let podman_needs_it = containers && podman::remove(&mut changes)?;
    undo(containers, podman_needs_it, &mut changes)?;
    Ok(changes.into_parts())
}

/// Removes the settings of the resolver, and with `containers` those of Docker. The resolver keeps serving
/// containers while Docker or Podman needs it.
fn undo(containers: bool, podman_needs_it: bool, changes: &mut Changes) -> anyhow::Result<()> {
    let mut docker = Ok(());
    if containers {
        // Docker first, so that no new container gets an address at which nothing answers.
        let giving = docker::take(changes).unwrap_or_else(|error| {
            docker = Err(error);
            false
        });
        if giving {
            changes.note(format!(
                "the resolver still answers at {LINK_ADDRESS}, because dockerd gives that address to containers \
                 until it restarts. To finish, run `systemctl restart docker` and then `corediscover resolved remove \
                 --docker` again. The restart stops containers unless live-restore is on. Containers that keep \
                 running use {LINK_ADDRESS} until you restart them"
            ));
        } else if !podman_needs_it {
            changes.file(CONTAINERS, None)?;
        }
    }
    changes.file(DROP_IN, None)?;
    changes.file(DELEGATE, None)?;
    changes.settle()?;
    let serves = read_if_there(Path::new(CONTAINERS))?.is_some();
    link::unset(serves, changes)?;
    if serves && !containers {
        changes.note(format!(
            "containers still use the resolver at {LINK_ADDRESS}. To undo that too, run `corediscover resolved \
             remove --docker`"
        ));
    }
    // Report this last, so that an invalid `daemon.json` does not prevent the rest from being undone.
    docker
}

/// Like [`remove`] for the machine and its containers, but for uninstalling, after which this program cannot
/// run again. Returns the changes, and whether containers still use our address. If they do, the
/// resolver keeps answering there until the next boot, since all of that configuration is in `/run`.
///
/// # Errors
/// As [`remove`], and before any change if one of the operator's files makes Podman use the resolver.
pub fn withdraw() -> anyhow::Result<(Vec<String>, bool)> {
    let serves = || Ok::<_, anyhow::Error>(read_if_there(Path::new(CONTAINERS))?.is_some());
    system::must_be_root("uninstall")?;
    podman::check_removable()?;
    let mut changes = Changes::default();
    let podman_needs_it = podman::remove(&mut changes)?;
    undo(true, podman_needs_it, &mut changes)?;
    if serves()? && Path::new(TOLD).exists() && docker::restart_if_idle(&mut changes)? {
        undo(true, podman_needs_it, &mut changes)?;
    }
    Ok((changes.into_parts().0, serves()?))
}

/// Tests that programs can resolve a name in the domain. The name encodes its own address, so the agent can
/// answer before the cluster has formed, and it differs each time to bypass caches. The test is skipped if
/// the agent does not answer.
fn check_names(target: &Target, version: u32, changes: &mut Changes) -> anyhow::Result<()> {
    let name = format!("7f{:06x}.addr.{}", std::process::id() & 0x00ff_ffff, target.domain);
    if let Some(why) = reason(state::query(target.agent, &name)) {
        changes.note(format!(
            "did not test name resolution in {}, because the agent does not answer for that domain yet: {why}. \
             Run `corediscover resolved status` to test it",
            target.domain
        ));
        return Ok(());
    }
    let Some(why) = reason(state::query_resolver(&name, version)?) else { return Ok(()) };
    Err(fault(
        format!(
            "the agent resolves {name}, but systemd-resolved does not, although it is configured to query the agent: {why}"
        ),
        "check with `resolvectl status` that DNSSEC and DNSOverTLS are off for the agent, and that no other DNS \
         server is configured for this domain. To undo the setup, run `corediscover resolved remove`",
    ))
}

/// Why a name was not found; `None` if it was.
fn reason(lookup: Lookup) -> Option<String> {
    match lookup {
        Lookup::Found => None,
        Lookup::Unknown => Some("there is no such name".to_owned()),
        Lookup::Failed(why) | Lookup::Silent(why) => Some(why),
    }
}

fn fall_back(may: bool, error: anyhow::Error, changes: &mut Changes) -> anyhow::Result<Mode> {
    if !may {
        return Err(error);
    }
    changes
        .note(format!("using a drop-in, because the network link could not be set up: {}", causes(&error)));
    Ok(Mode::DropIn)
}

/// Writes the resolver's files for this mode, and removes those of other modes.
fn set_files(mode: Mode, target: &Target, serve: Option<&str>, changes: &mut Changes) -> anyhow::Result<()> {
    let drop_in = matches!(mode, Mode::DropIn | Mode::Plain).then(|| target.drop_in());
    let delegate = (mode == Mode::Delegate).then(|| target.delegate());
    changes.file(DROP_IN, drop_in.as_deref())?;
    changes.file(DELEGATE, delegate.as_deref())?;
    changes.file(CONTAINERS, serve)
}

/// Checks the requirements for serving containers before anything is changed.
fn must_serve_containers(version: u32) -> anyhow::Result<()> {
    if version < CONTAINERS_SINCE {
        return Err(fault(
            format!("--docker needs systemd {CONTAINERS_SINCE}, this machine has {version}"),
            "let the agent serve DNS to containers: `--client \"127.0.0.1 172.17.0.1\" --dns-port 53 --recursor ADDRESS`",
        ));
    }
    docker::must_take_servers()
}

/// Creates the link whose address containers use, and returns the configuration that makes the resolver
/// listen there.
fn prepare_containers(wanted: Containers, changes: &mut Changes) -> anyhow::Result<String> {
    link::make(changes).context("cannot set up the address at which containers reach the resolver")?;
    let mut addresses = vec![IpAddr::V4(LINK_ADDRESS)];
    addresses.extend(docker::bridges(wanted.bridge, changes)?);
    addresses.dedup();
    Ok(containers(&addresses))
}

/// Checks that the resolver answers before Docker is configured to use it; otherwise containers could not resolve any
/// name. [`firewall()`] checks whether containers can reach it.
fn must_answer_containers() -> anyhow::Result<()> {
    probe::query((LINK_ADDRESS, 53).into(), "localhost")
        .with_context(|| format!("the resolver does not answer at {LINK_ADDRESS}:53, on {LINK}"))
        .hint("`ss -lnptu` shows which program uses the port, `journalctl -u systemd-resolved` shows the resolver's log")
        .map(drop)
}
