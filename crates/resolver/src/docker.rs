//! Configures the DNS server that Docker gives to containers by default, and restarts dockerd if needed.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::files::read_if_there;
use corediscover_host::hint::{WithHint as _, causes, fault};
use corediscover_host::{self as host, interfaces};

use super::changes::{self, Changes};
use super::system;
use crate::model::docker::{
    BRIDGE_ADDRESS, DAEMON_FILE, START_FLAG, TOLD, UNREAD, bridge, is_all_ours, start_of, with_server,
    without_server,
};
use crate::model::{LINK_ADDRESS, bridge as chosen};

/// The systemd unit of Docker.
const DOCKER: &str = "docker.service";
/// The interface of Docker's default bridge.
pub(super) const BRIDGE: &str = "docker0";
/// Timeout for listing containers, which never completes while dockerd is hung.
pub(super) const LIST_WAIT: Duration = Duration::from_secs(20);
/// Hint for a settings file that dockerd could not read.
const FILE_ADVICE: &str =
    "correct the file and check it with `dockerd --validate`; dockerd cannot start with it either";

/// Whether to restart dockerd after changing its settings. dockerd reads `dns` only at startup, not on SIGHUP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// Never; the new setting takes effect when the user or the next boot restarts dockerd.
    Never,
    /// Only if no container is running.
    WhenIdle,
    /// Even if that stops running containers.
    Always,
}

fn address() -> IpAddr {
    IpAddr::V4(LINK_ADDRESS)
}

fn read() -> anyhow::Result<String> {
    let bytes = system::read_configuration(DAEMON_FILE)?;
    String::from_utf8(bytes).with_context(|| format!("{DAEMON_FILE} is not valid UTF-8")).hint(FILE_ADVICE)
}

/// Checks, before anything is changed, that dockerd will start with our setting. dockerd rejects a setting
/// that is both in its flags and in its file, and a file with invalid JSON.
pub(super) fn must_take_servers() -> anyhow::Result<()> {
    if system::runs_with_flag("dockerd", "--dns")? {
        return Err(fault(
            format!("dockerd runs with --dns and would not start if {DAEMON_FILE} had `dns` too"),
            "remove --dns from dockerd's flags and put its addresses into `dns` in that file. corediscover will add \
             its own address before them",
        ));
    }
    if let Some(file) = system::value_of_flag("dockerd", "--config-file")?
        && file != DAEMON_FILE
    {
        return Err(fault(
            format!("dockerd runs with --config-file {file} and does not read {DAEMON_FILE}"),
            format!(
                "move that file to {DAEMON_FILE} and remove --config-file from dockerd's flags, or leave out --docker"
            ),
        ));
    }
    with_server(&read()?, address())
        .with_context(|| format!("cannot add the DNS server to {DAEMON_FILE}"))
        .hint(FILE_ADVICE)
        .map(drop)
}

/// Rejects an address that other machines can reach, because the resolver would be open to them.
///
/// # Errors
/// If the address is not that of a container bridge, or the machine's addresses cannot be read.
pub fn check_bridge(address: IpAddr) -> anyhow::Result<()> {
    chosen::check(address, &host::address::facts()?)
        .hint("specify the address of a container bridge (`ip address show docker0`), or omit --bridge")
}

/// Returns the bridge's current address and its address after dockerd's next start. Containers with an
/// explicit `--dns` may use either. Addresses that other machines can reach are excluded.
pub(super) fn bridges(requested: Option<IpAddr>, changes: &mut Changes) -> anyhow::Result<Vec<IpAddr>> {
    if let Some(address) = requested {
        return Ok(vec![address]);
    }
    let configured =
        bridge(&read()?).with_context(|| format!("cannot read {DAEMON_FILE}")).hint(FILE_ADVICE)?;
    let present = interfaces::addresses()?
        .into_iter()
        .find_map(|(name, address)| (name == BRIDGE && address.is_ipv4()).then_some(address));
    let mut found: Vec<IpAddr> = configured.into_iter().chain(present).collect();
    found.dedup();
    if found.is_empty() {
        found.push(BRIDGE_ADDRESS);
    }
    let facts = host::address::facts()?;
    found.retain(|address| match chosen::check(*address, &facts) {
        Ok(()) => true,
        Err(error) => {
            changes.note(format!("the resolver will not listen on the bridge's address: {error}"));
            false
        }
    });
    Ok(found)
}

/// Returns an id for the current run of dockerd, or `None` if dockerd is not running under systemd.
pub(super) fn started() -> anyhow::Result<Option<String>> {
    if !system::succeeds("systemctl", &["--quiet", "is-active", DOCKER])? {
        return Ok(None);
    }
    let shown = system::run("systemctl", &["show", START_FLAG, DOCKER])?;
    Ok(Some(start_of(&shown).to_owned()))
}

/// Whether the dockerd run with this id started before our setting was written.
pub(super) fn is_unread_by(started: &str) -> anyhow::Result<bool> {
    Ok(read_if_there(Path::new(UNREAD))?.is_some_and(|late| late == started.as_bytes()))
}

/// Makes containers use the resolver after dockerd's next start.
pub(super) fn add(restart: Restart, changes: &mut Changes) -> anyhow::Result<()> {
    let text = with_server(&read()?, address())
        .with_context(|| format!("cannot add the DNS server to {DAEMON_FILE}"))
        .hint(FILE_ADVICE)?;
    let mut late = None;
    if let Some(started) = started()? {
        // An earlier run may have left the restart to the user.
        let is_news = text.is_some() && !still_gives(&started)?;
        if is_news || is_unread_by(&started)? {
            // Record this first, so that after an interruption the next run still handles the restart.
            changes::set(UNREAD, Some(&started))?;
            late = Some(started);
        }
    }
    if let Some(text) = &text {
        changes::set(DAEMON_FILE, Some(text))?;
        changes.made(format!("put {LINK_ADDRESS} first in `dns` of {DAEMON_FILE}"));
    }
    changes::set(TOLD, None)?;
    if late.is_none() {
        return changes::set(UNREAD, None).map(drop);
    }
    let restarts = match restart {
        Restart::Never => false,
        Restart::WhenIdle => is_idle(changes),
        Restart::Always => true,
    };
    if restarts {
        restart_dockerd().hint(
            "see `journalctl -u docker`. To undo the setup, run `corediscover resolved remove --docker`",
        )?;
        changes::set(UNREAD, None)?;
        changes.made("restarted dockerd");
    } else {
        changes.note(
            "dockerd only reads this setting when it starts: run `systemctl restart docker`, which stops \
             containers unless live-restore is on. Until then, new containers use the old DNS servers",
        );
    }
    Ok(())
}

/// Restarts dockerd if no container is running. Returns whether it was restarted.
pub(super) fn restart_if_idle(changes: &mut Changes) -> anyhow::Result<bool> {
    if !is_idle(changes) {
        return Ok(false);
    }
    restart_dockerd().hint("see `journalctl -u docker`")?;
    changes.made("restarted dockerd");
    Ok(true)
}

/// Restarts dockerd, resetting its start counter first. Docker's unit allows three starts per minute, and
/// systemd would leave dockerd stopped at the fourth.
fn restart_dockerd() -> anyhow::Result<()> {
    system::run("systemctl", &["reset-failed", DOCKER])?;
    system::run("systemctl", &["try-restart", DOCKER]).context("dockerd failed to restart").map(drop)
}

/// Whether no container is running; false if that cannot be determined.
fn is_idle(changes: &mut Changes) -> bool {
    match system::run_within(LIST_WAIT, "docker", &["ps", "--quiet"]) {
        Ok(containers) => containers.trim().is_empty(),
        Err(error) => {
            changes.note(format!("not restarting dockerd: {}", causes(&error)));
            false
        }
    }
}

/// Whether Docker's `daemon.json` lists the resolver's address as a DNS server.
pub(super) fn is_configured() -> anyhow::Result<bool> {
    let text = read()?;
    // dockerd cannot use an invalid file.
    Ok(without_server(&text, address()).is_ok_and(|left| left.is_some()))
}

/// Whether the running dockerd still gives our address to containers, although it was removed from the file.
pub(super) fn still_gives(started: &str) -> anyhow::Result<bool> {
    Ok(read_if_there(Path::new(TOLD))?.is_some_and(|marker| marker == started.as_bytes()))
}

/// Removes the setting of [`add`]. Returns true if a running dockerd still uses it: Docker keeps the old DNS address
/// until it restarts.
pub(super) fn take(changes: &mut Changes) -> anyhow::Result<bool> {
    let text = read()?;
    let left = without_server(&text, address())
        .with_context(|| format!("cannot remove our DNS server from {DAEMON_FILE}"))
        .hint(FILE_ADVICE)?;
    let giving = match started()? {
        Some(started) if still_gives(&started)? => Some(started),
        Some(started) if left.is_some() && !is_unread_by(&started)? => Some(started),
        _ => None,
    };
    changes::set(TOLD, giving.as_deref())?;
    changes::set(UNREAD, None)?;
    if let Some(left) = left {
        let is_link = Path::new(DAEMON_FILE).is_symlink();
        let ours = is_all_ours(&text, address()) && !is_link;
        changes::set(DAEMON_FILE, if ours { None } else { Some(&left) })?;
        changes.made(format!("removed {LINK_ADDRESS} from `dns` in {DAEMON_FILE}"));
    }
    Ok(giving.is_some())
}
