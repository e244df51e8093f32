//! Server settings: how the cluster is bootstrapped, how dead servers are replaced, and when an agent leaves.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::bail;
use corediscover_catalog::sync::servers::{Mode, SERVERS_MAX};
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::tasks::StopRequest;
use corediscover_host::{interfaces, names};

use super::Settings;

/// How long a server must be dead before it is replaced; long enough for a reboot.
const REPLACE_AFTER: Duration = Duration::from_secs(30);
/// Minimum of `replace_after`. A shorter time would replace servers that are only restarting.
const REPLACE_AFTER_MIN: Duration = Duration::from_secs(1);

impl Settings {
    /// Whether the agent leaves the cluster when it is asked to stop, given its current role.
    pub fn leaves_on(&self, request: StopRequest, server: bool) -> bool {
        let configured = match request {
            StopRequest::Interrupt => self.leave_on_interrupt,
            StopRequest::Terminate => self.leave_on_terminate,
        };
        configured.unwrap_or(!server)
    }
}

/// Whether an entry of `named` (`-server-at`) is one of this machine's addresses or its host name.
///
/// # Errors
///
/// Fails if a name cannot be resolved and this machine has never been in a cluster (`is_new`). The name might
/// refer to this machine, which would then start as a client and wait forever for a cluster that needs it as
/// a server.
pub(super) fn is_named(
    named: &[String],
    server: Option<bool>,
    advertise: IpAddr,
    hostname: &str,
    is_new: bool,
    warnings: &mut Vec<String>,
) -> anyhow::Result<bool> {
    if server.is_some() {
        return Err(fault(
            "--server and --server-at cannot be used together",
            "remove one of the two flags; with --server-at, all machines can use the same flags",
        ));
    }
    let own: Vec<IpAddr> = interfaces::addresses()?.into_iter().map(|(_, address)| address).collect();
    let is_own = |address: IpAddr| address == advertise || own.contains(&address);
    let mut found = false;
    let mut unknown = Vec::new();
    for name in named {
        if name.parse::<IpAddr>().is_ok_and(is_own) || name.eq_ignore_ascii_case(hostname) {
            found = true;
        } else if name.parse::<IpAddr>().is_err() {
            match names::resolve_blocking(name, 0) {
                // Debian's /etc/hosts maps the machine's own name to an address like 127.0.1.1, which no interface
                // has.
                Ok(addresses) => {
                    found |=
                        addresses.iter().any(|address| is_own(address.ip()) || address.ip().is_loopback());
                }
                Err(error) => unknown.push((name, error)),
            }
        }
    }
    for (name, error) in unknown.iter().filter(|_| !found) {
        if is_new {
            return Err(fault(
                format!(
                    "--server-at {name}: cannot resolve this name to check whether it is this machine: {error}"
                ),
                "correct the name, or start the agent again once DNS works (the systemd unit retries automatically)",
            ));
        }
        warnings.push(format!(
            "--server-at {name}: cannot resolve this name; assuming that it is another machine: {error}"
        ));
    }
    Ok(found)
}

pub(super) fn bootstrap_settings(
    bootstrap: Option<bool>,
    expect: Option<i64>,
    server: bool,
    dev: bool,
    warnings: &mut Vec<String>,
) -> anyhow::Result<(bool, Option<usize>)> {
    let bootstrap = bootstrap.unwrap_or(dev);
    let expect = expect.unwrap_or(0);
    if expect < 0 {
        bail!("bootstrap_expect cannot be {expect}. Must be greater than or equal to zero");
    }
    if expect > i64::from(SERVERS_MAX) {
        return Err(fault(
            format!("bootstrap_expect cannot be {expect}. Must be at most {SERVERS_MAX}"),
            "most clusters have 3 or 5 servers; all other machines join as clients",
        ));
    }
    if expect > 0 && dev {
        bail!("'bootstrap_expect > 0' not allowed in dev mode");
    }
    if expect > 0 && !server {
        return Err(fault("'bootstrap_expect > 0' requires 'server = true'", "add --server"));
    }
    if bootstrap && !server {
        return Err(fault("'bootstrap = true' requires 'server = true'", "add --server"));
    }
    // With one server, both settings mean the same.
    if expect > 1 && bootstrap {
        return Err(fault(
            "'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive",
            "remove --bootstrap, which makes this server form a cluster alone",
        ));
    }
    match expect {
        0 => Ok((bootstrap, None)),
        1 => {
            warnings.push("BootstrapExpect is set to 1; this is the same as Bootstrap mode.".to_owned());
            Ok((true, None))
        }
        2 => {
            warnings.push(
                "bootstrap_expect = 2: A cluster with 2 servers will provide no failure tolerance. See https://www.consul.io/docs/internals/consensus.html#deployment-table".to_owned(),
            );
            Ok((false, Some(2)))
        }
        even if even % 2 == 0 => {
            warnings.push(
                "bootstrap_expect is even number: A cluster with an even number of servers does not achieve optimum fault tolerance. See https://www.consul.io/docs/internals/consensus.html#deployment-table".to_owned(),
            );
            Ok((false, usize::try_from(even).ok()))
        }
        odd => Ok((false, usize::try_from(odd).ok())),
    }
}

pub(super) fn replace_mode(text: Option<&str>) -> anyhow::Result<Mode> {
    text.unwrap_or("auto")
        .parse::<Mode>()
        .map_err(|error| anyhow::anyhow!("replace: {error}"))
        .hint("use auto (replace dead servers), propose (only suggest replacements) or off")
}

pub(super) fn replace_after(duration: Option<Duration>) -> anyhow::Result<Duration> {
    let duration = duration.unwrap_or(REPLACE_AFTER);
    if duration < REPLACE_AFTER_MIN {
        return Err(fault(
            format!("replace_after cannot be {duration:?}"),
            format!(
                "use at least {REPLACE_AFTER_MIN:?}, so that a restart or a short pause does not get a server replaced"
            ),
        ));
    }
    Ok(duration)
}
