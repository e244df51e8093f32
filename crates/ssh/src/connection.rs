//! Opens an SSH connection to a machine: resolves the route, checks the host key and logs in.

use std::net::IpAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::secret::Secret;
use corediscover_host::hint::{WithHint as _, advise, fault};
use parking_lot::Mutex;
use ssh2::{ErrorCode, Session};

use super::host_key::KnownFiles;
use super::keepalive::Keepalive;
use super::login::log_in;
use super::login_key::LoginKey;
use super::offers;
use super::runner::Runner;
use super::settings::Settings;
use super::transport::{JumpHost, LastHop, Transport};
use crate::model::machines::Target;
use crate::model::route::{HostKeys, Route, Via};

/// Timeout of a read-only command, as a multiple of the connection timeout. Such a command may start several
/// processes per unit.
const QUERY_TIMEOUT_FACTOR: u32 = 6;
/// Maximum length of a chain of jump hosts.
const JUMPS_MAX: usize = 8;
/// libssh2's error if client and server have no algorithm in common (`LIBSSH2_ERROR_KEX_FAILURE`).
const NOTHING_IN_COMMON: i32 = -5;

/// Limits the number of concurrent logins at jump hosts. Every machine has its own connection through the
/// jump host, and sshd starts dropping connections when more than ten are unauthenticated (`MaxStartups`).
static JUMP_LOGINS: [Mutex<()>; 4] = [const { Mutex::new(()) }; 4];
/// Selects the lock for the next login.
static NEXT_LOGIN: AtomicUsize = AtomicUsize::new(0);

/// An authenticated SSH connection.
pub struct Connection {
    // The first fields have handles of the session, which must be closed while its transport still exists.
    pub(super) runner: Runner,
    pub(super) keepalive: Keepalive,
    pub(super) session: Session,
    /// The underlying transport.
    pub(super) transport: Transport,
    /// The machine's address, if the connection is direct or the host was given as an IP address.
    pub address: Option<IpAddr>,
    /// The user on the machine.
    pub user: String,
    /// Timeout of a read-only command.
    pub(super) query_timeout: Duration,
    /// Whether the user is root or has sudo without a password, once that has been checked.
    may_be_root: OnceLock<bool>,
    /// See [`Settings::token`].
    pub(super) token: Secret,
    login_key: Option<LoginKey>,
}

impl Connection {
    /// Connects and logs in.
    ///
    /// # Errors
    /// If a step fails; the error has a hint.
    pub fn open(target: &Target, settings: &Settings) -> anyhow::Result<Self> {
        let tunnel = settings.config.tunnel.clone().filter(|tunnel| tunnel.name != target.name);
        Self::open_after(tunnel.as_slice(), target, settings, 0)
    }

    /// The timeout of a read-only command.
    pub fn query_timeout(&self) -> Duration {
        self.query_timeout
    }

    /// The key that the machine has accepted; `None` if it requires no authentication.
    pub fn login_key(&self) -> Option<&LoginKey> {
        self.login_key.as_ref()
    }

    /// Whether the user is root or has sudo without a password. `check` runs at most once for each connection.
    pub fn may_be_root(&self, check: impl FnOnce() -> bool) -> bool {
        *self.may_be_root.get_or_init(check)
    }

    /// Connects through the jump hosts `before` or, if there are none, as the SSH configuration specifies.
    /// `depth` is the number of hops between this machine and the destination.
    fn open_after(
        before: &[Target],
        target: &Target,
        settings: &Settings,
        depth: usize,
    ) -> anyhow::Result<Self> {
        if depth > JUMPS_MAX {
            return Err(fault(
                "the SSH configuration makes this host its own jump host",
                format!("under `Host {}`, add `ProxyJump none`", target.host),
            ));
        }
        // As in `ssh`, flags apply to the destination and not to jump hosts. As in fleetctl, they apply to the tunnel.
        let user = settings.user.as_deref().filter(|_| depth == 0 || settings.config.is_tunnel(&target.name));
        let mut route = settings.config.route(target, user)?;
        if !before.is_empty() {
            route.via = Via::Jumps(before.to_vec());
        }
        let opened = Self::open_by(&route, &target.name, settings, depth);
        opened.map_err(|error| match route.unread.as_slice() {
            [] => error,
            unread => advise(
                error,
                format!("`fleet` ignores these settings, which `ssh` would apply: {}", unread.join(", ")),
            ),
        })
    }

    fn open_by(route: &Route, name: &str, settings: &Settings, depth: usize) -> anyhow::Result<Self> {
        let hop = last_hop(route, settings, depth)?;
        let turn = (depth > 0).then(|| {
            let number = NEXT_LOGIN.fetch_add(1, Ordering::Relaxed);
            JUMP_LOGINS[number % JUMP_LOGINS.len()].lock()
        });
        let transport = hop.connect(route, settings.timeout)?;
        corediscover_host::openssl::init()?;
        let mut session = Session::new().context("cannot initialise the SSH library")?;
        // A timeout of 0 would mean none.
        session.set_timeout(u32::try_from(settings.timeout.as_millis()).unwrap_or(u32::MAX).max(1));
        session.set_tcp_stream(transport.socket.try_clone().context("cannot duplicate the socket")?);
        let known = KnownFiles::read(name, route, settings)?;
        if route.host_keys != HostKeys::Unchecked {
            known.prefer_known_kind(&session)?;
        }
        if let Err(error) = session.handshake() {
            // Release the lock, because the second connection below may need it.
            drop(turn);
            if error.code() == ErrorCode::Session(NOTHING_IN_COMMON) {
                let again = last_hop(route, settings, depth)?.connect(route, settings.timeout)?;
                offers::explain(&session, &again, settings.timeout)?;
            }
            return Err(error).with_context(|| format!("the SSH handshake with {} failed", transport.peer)).hint(
                "check that sshd listens there; for a machine that is still booting, use a longer --timeout",
            );
        }
        if route.host_keys != HostKeys::Unchecked {
            known.check(&session)?;
        }
        let login_key =
            log_in(&session, route, &settings.keys, depth > 0 && !settings.config.is_tunnel(name))?;
        drop(turn);
        let query_timeout = settings.timeout.saturating_mul(QUERY_TIMEOUT_FACTOR);
        let address = transport.address.or_else(|| route.host.parse().ok());
        let (user, token) = (route.user.clone(), settings.token.clone());
        let keepalive = Keepalive::start(&session)?;
        Ok(Self {
            runner: Runner::default(),
            keepalive,
            session,
            transport,
            address,
            user,
            query_timeout,
            may_be_root: OnceLock::new(),
            token,
            login_key,
        })
    }
}

/// Logs in to the route's last jump host, if there is one.
fn last_hop<'a>(route: &'a Route, settings: &Settings, depth: usize) -> anyhow::Result<LastHop<'a>> {
    match &route.via {
        Via::Direct => Ok(LastHop::Direct),
        Via::Command(command) => Ok(LastHop::Command(command)),
        Via::Jumps(jumps) => {
            let Some((last, before)) = jumps.split_last() else { return Ok(LastHop::Direct) };
            let Connection { session, transport, .. } =
                Connection::open_after(before, last, settings, depth + 1)
                    .with_context(|| format!("cannot use the jump host {}", last.name))?;
            Ok(LastHop::Through(JumpHost { session, transport }, &last.name))
        }
    }
}
