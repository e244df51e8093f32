//! Keeps an agent's ACL enforcement in line with the cluster-wide ACL policy and security mode.
//!
//! A stricter policy applies as soon as the agent sees it. A weaker policy, and the first policy that a new
//! member sees, apply only after a read barrier, because a replica that is still catching up may contain an
//! old policy or none.

use std::time::Duration;

use corediscover_catalog::acl::{Announcement, Enforcement, SecurityMode, TAG_ACL_POLICY, TAG_SECURE};
use corediscover_catalog::state::Listed as _;
use corediscover_catalog::state::tables::acl::{AclEnforcement, AclSecurity};
use corediscover_gossip::{MemberList, MemberStatus};
use corediscover_host::runtime;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::policy_file::{PolicyFile, Remembered};
use super::{Acl, Denied, Inner};
use crate::cluster::{ReadMode, Topic};

/// How long a request waits for the policy: as long as it would wait for a leader (Consul's `rpc_hold_timeout`).
const HOLD: Duration = Duration::from_secs(7);
/// Delay after a failed read barrier.
const BARRIER_RETRY: Duration = Duration::from_millis(128);
/// Delay before retrying a failed write of the policy file.
const SAVE_RETRY: Duration = Duration::from_secs(30);

/// The inputs that decide what this agent enforces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct State {
    /// The agent's own configuration.
    pub(super) own: Enforcement,
    /// The cluster's policy; only a lower bound while `is_known` is false.
    pub(super) cluster: Enforcement,
    pub(super) is_known: bool,
    /// Whether the agent runs with `-secure`.
    pub(super) is_secure: bool,
    /// The cluster's security mode; only a lower bound while `is_known` is false.
    pub(super) cluster_mode: SecurityMode,
    /// See [`Acl::has_unchecked_registrations`].
    pub(super) has_unchecked_registrations: bool,
}

/// The cluster's policy and mode according to this agent's replica and gossip.
#[derive(Clone, Copy)]
struct Observed {
    policy: Enforcement,
    mode: SecurityMode,
}

impl Observed {
    fn tighten(self, state: &mut State) {
        state.cluster = state.cluster.stricter(self.policy);
        state.cluster_mode = state.cluster_mode.max(self.mode);
    }

    fn covers(self, state: State) -> bool {
        self.policy.covers(state.cluster) && self.mode >= state.cluster_mode
    }
}

impl State {
    pub(super) fn mode(self) -> SecurityMode {
        if self.is_secure { SecurityMode::On } else { self.cluster_mode }
    }

    pub(super) fn enforced(self) -> Enforcement {
        self.configured().stricter(self.mode().enforcement())
    }

    /// The policy that would apply without the security mode.
    pub(super) fn configured(self) -> Enforcement {
        self.cluster.stricter(self.own)
    }
}

impl Acl {
    /// The security mode that this agent enforces.
    pub fn security_mode(&self) -> SecurityMode {
        self.0.as_ref().map_or_default(|acl| acl.state().mode())
    }

    /// The security mode of the cluster; `None` until this agent has learned it.
    pub fn cluster_mode(&self) -> Option<SecurityMode> {
        let state = self.0.as_ref()?.state();
        state.is_known.then_some(state.cluster_mode)
    }

    /// Whether this agent may have services or checks that it accepted before it knew the cluster's policy.
    pub fn has_unchecked_registrations(&self) -> bool {
        self.0.as_ref().is_some_and(|acl| acl.state().has_unchecked_registrations)
    }

    pub fn mark_registrations_checked(&self) {
        if let Some(acl) = &self.0 {
            acl.update(|state| state.has_unchecked_registrations = false);
        }
    }

    /// The cluster's policy; `None` on a new member that has not reached a server yet.
    pub fn cluster_policy(&self) -> Option<Enforcement> {
        let state = self.0.as_ref().map(|acl| acl.state());
        state.map_or(Some(Enforcement::default()), |state| state.is_known.then_some(state.cluster))
    }

    /// Waits until this agent knows the cluster's policy.
    ///
    /// # Errors
    /// If no server is reached in time.
    pub async fn await_cluster_policy(&self) -> Result<(), Denied> {
        let Some(acl) = self.0.as_ref().filter(|acl| !acl.state().is_known) else { return Ok(()) };
        let mut states = acl.state.subscribe();
        let known = timeout(HOLD, states.wait_for(|state| state.is_known)).await.is_ok();
        if known { Ok(()) } else { Err(Denied::PolicyUnknown) }
    }

    /// Completes when this agent enforces ACLs.
    pub async fn await_in_force(&self) {
        let Some(acl) = &self.0 else { return std::future::pending().await };
        // The sender lives as long as `self`, so this cannot fail.
        drop(acl.state.subscribe().wait_for(|state| state.enforced().is_on()).await);
    }

    /// Tracks the cluster's policy and persists it in `file` until `stop` is cancelled.
    ///
    /// # Errors
    /// Never.
    pub async fn follow_cluster_policy(
        self,
        file: PolicyFile,
        members: watch::Receiver<MemberList>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let Some(acl) = &self.0 else {
            stop.cancelled().await;
            return Ok(());
        };
        let (outdated, notified) = watch::channel(());
        tokio::select! {
            () = stop.cancelled() => Ok(()),
            never = acl.tighten(members.clone(), outdated) => never,
            never = acl.confirm(members, notified) => never,
            never = acl.persist(file) => never,
        }
    }
}

impl Inner {
    /// The policy in the replica, or the one that all servers announce if that is stricter. The announcements cover the time before
    /// the leader has written the policy.
    fn observed(&self, members: &MemberList) -> Observed {
        let servers = || members.servers().filter(|server| server.status != MemberStatus::Left);
        let announced: Vec<_> =
            servers().map(|server| Announcement::in_effect(server.tags.get(TAG_ACL_POLICY), false)).collect();
        let all_secure =
            !announced.is_empty() && servers().all(|server| server.tags.get(TAG_SECURE).is_some());
        let catalog = self.replica.load();
        let logged = catalog.table::<AclEnforcement>().policy;
        Observed {
            policy: logged.stricter(logged.agreed(&announced)),
            mode: if all_secure { SecurityMode::On } else { catalog.table::<AclSecurity>().mode },
        }
    }

    /// Applies a stricter policy immediately. If the observed policy is weaker, notifies [`Inner::confirm`]
    /// through `outdated`.
    async fn tighten(&self, mut members: watch::Receiver<MemberList>, outdated: watch::Sender<()>) -> ! {
        let mut table = self.replica.watch(Topic::Table(AclEnforcement::NAME));
        let mut mode = self.replica.watch(Topic::Table(AclSecurity::NAME));
        loop {
            let observed = self.observed(&members.borrow_and_update());
            self.update(|state| observed.tighten(state));
            if !observed.covers(self.state()) {
                outdated.send_replace(());
            }
            tokio::select! {
                () = table.changed() => {}
                () = mode.changed() => {}
                Ok(()) = members.changed() => {}
            }
        }
    }

    /// Applies the first policy and every weaker one, once the replica is up to date.
    async fn confirm(&self, members: watch::Receiver<MemberList>, mut outdated: watch::Receiver<()>) -> ! {
        loop {
            let state = self.state();
            if state.is_known && self.observed(&members.borrow()).covers(state) {
                // The sender lives as long as this future.
                drop(outdated.changed().await);
            } else if self.consensus.barrier(ReadMode::Default).await.is_ok() {
                let Observed { policy, mode } = self.observed(&members.borrow());
                self.update(|state| {
                    (state.cluster, state.cluster_mode, state.is_known) = (policy, mode, true);
                });
            } else {
                // Barriers fail without a leader, but DNS must keep working, so use the replica's policy: it
                // is the latest available.
                if self.replica.load().cluster().is_some() && !self.consensus.freshness().known_leader {
                    let observed = self.observed(&members.borrow());
                    self.update(|state| {
                        observed.tighten(state);
                        state.is_known = true;
                    });
                }
                sleep(BARRIER_RETRY).await;
            }
        }
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let before = self.state();
        self.state.send_if_modified(|state| {
            let old = *state;
            change(state);
            if state.mode() == SecurityMode::Audit && old.mode() != SecurityMode::Audit {
                self.audit.clear();
            }
            *state != old
        });
        let state = self.state();
        let cluster = state.cluster;
        if state.mode() != before.mode() {
            tracing::info!("this agent enforces the security mode `{}` from now on", state.mode());
        } else if state.enforced() != before.enforced() {
            tracing::info!(
                "the cluster's ACL policy is `{cluster}`; this agent enforces `{}` from now on",
                state.enforced()
            );
        }
    }

    async fn persist(&self, file: PolicyFile) -> ! {
        let mut states = self.state.subscribe();
        let mut saved = file.at_start;
        loop {
            let state = *states.borrow_and_update();
            let policy = Remembered {
                policy: state.is_known.then_some(state.cluster),
                mode: state.cluster_mode,
                has_unchecked_registrations: state.has_unchecked_registrations,
            };
            if policy != saved {
                let file = file.clone();
                if !runtime::spawn_blocking(move || file.save(policy)).await.unwrap_or(false) {
                    sleep(SAVE_RETRY).await;
                    continue;
                }
                saved = policy;
            }
            // The sender lives as long as `self`.
            drop(states.changed().await);
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl Acl {
    pub fn force_mode(&self, mode: SecurityMode) {
        self.0.as_ref().expect("the agent has ACLs").update(|state| state.cluster_mode = mode);
    }
}
