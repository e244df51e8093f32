//! The autopilot state machine, which decides the leader's next action on the set of servers.
//!
//! State that must survive a change of leader is in the log ([`ServerTable`]). [`AutopilotState`] holds only what
//! this server has observed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_base::names::ClusterId;
use corediscover_gossip::{Member, MemberStatus, TAG_NODE_ID};

use super::candidate::{self, Candidate, Inputs, NoCandidate, Requirement};
use super::change::next_change;
use super::eligibility::{Obstacle, ServerSettings};
use super::failed_nominees::FailedNominees;
use super::holdings::Activity;
use super::replacement_limit::{Replacement, ReplacementLimit};
use super::{ConfiguredServer, Mode, Policy, ServerChange, ServerMember, TAG_DATACENTER};
use crate::state::{Catalog, Departure, Nomination, Purpose, ServerTable, ServersCommand, Settlement};

/// How long a nominated machine may take to appear as a server. It only has to bind a port and open an empty
/// log.
const APPEAR_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a nominated learner may take to respond to the leader for the first time. A longer silence means that
/// its port is blocked or its certificate is rejected.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a nominated learner may be silent later. It does not respond while it installs a snapshot.
const SILENCE_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a nominated machine may take to catch up. It may have to fetch gigabytes over a slow network.
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(10);

/// The inputs to the leader's decisions.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    /// The Raft configuration.
    pub configured: &'a [ConfiguredServer],
    /// Whether a joint change is in progress.
    pub joint: bool,
    /// The members that gossip reports.
    pub members: &'a [Member],
    /// The id of this cluster.
    pub cluster: &'a ClusterId,
    /// The catalog, which includes the server table.
    pub catalog: &'a Catalog,
    /// The leader's settings.
    pub policy: Policy,
    /// Wall-clock time in seconds since 1970.
    pub wall: u64,
}

/// The leader's next action.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Change the Raft configuration.
    Change(ServerChange),
    /// Write to the log.
    Write(ServersCommand),
    /// Raise the cluster's protocol version to this one.
    RaiseProtocol(u32),
}

/// Why the set of voters has to change.
pub(super) enum VoterChange {
    Replace(u64, String),
    Grow,
    Shrink(u64),
}

/// This server's autopilot state. Replacements are tracked for as long as it is a server, everything else
/// only while it is the leader.
#[derive(Debug, Default)]
pub struct AutopilotState {
    /// Whether each configured server is up, and since when; by Raft id.
    pub(super) state: BTreeMap<u64, (bool, Duration)>,
    alive: BTreeMap<String, Duration>,
    pub(super) failed: FailedNominees,
    /// The Raft id of the last server that was allowed to leave without a replacement, and the time of that.
    pub(super) departing: Option<(u64, Duration)>,
    nominated: Option<(u64, Duration)>,
    /// Whether the cluster was bootstrapped during this server's leadership.
    pub(super) newly_formed: bool,
    /// Since when every server has supported this release's protocol version.
    pub(super) all_upgraded: Option<Duration>,
    pub(super) replacement_limit: ReplacementLimit,
    pub(super) activity: Activity,
}

impl AutopilotState {
    /// Observes the server table as a follower. Discards what this server observed as leader, because it may
    /// be stale.
    pub fn follow(&mut self, now: Duration, table: &ServerTable) {
        *self = Self { replacement_limit: std::mem::take(&mut self.replacement_limit), ..Self::default() };
        self.replacement_limit.observe(now, table);
    }

    /// Adopts the replacement ages that a leader has just reported. Returns false if the local log lacks some
    /// of them.
    pub fn learn(&mut self, now: Duration, reported: &[Replacement]) -> bool {
        self.replacement_limit.learn(now, reported)
    }

    /// Records `view` and returns the next action, if there is one. Call it again after each action, and at regular
    /// intervals.
    pub fn step(&mut self, now: Duration, view: &View<'_>) -> Option<Action> {
        self.observe(now, view);
        let table = view.catalog.servers();
        if view.joint {
            return Some(Action::Change(ServerChange::Finish));
        }
        let voters = view.voters().count();
        if table.born == 0 && voters > 0 {
            self.newly_formed = true;
            return Some(Action::Write(ServersCommand::Born { servers: u32::try_from(voters).unwrap_or(1) }));
        }
        if let Some(number) = self.due_protocol(now, view) {
            return Some(Action::RaiseProtocol(number));
        }
        if let Some(nomination) = &table.nomination
            && let Some(command) = self.settle(now, view, nomination)
        {
            return Some(Action::Write(command));
        }
        if let Some(change) = next_change(view.configured, view.members, view.cluster, table) {
            return Some(Action::Change(change));
        }
        if table.nomination.is_some() || !view.has_quorum() {
            return None;
        }
        match self.need(now, view)? {
            VoterChange::Shrink(id) => Some(Action::Write(ServersCommand::Retire { id })),
            VoterChange::Replace(id, node) if self.may_replace(now, view) => {
                let candidate = self.candidate(now, view, None, Requirement::Stable).ok()?;
                let purpose = Purpose::Replace { id, node, why: Departure::Dead };
                Some(nominate(candidate, purpose))
            }
            VoterChange::Grow if table.wanted.is_some() || view.mode() == Mode::Auto => {
                Some(nominate(self.candidate(now, view, None, Requirement::Stable).ok()?, Purpose::Grow))
            }
            VoterChange::Replace(..) | VoterChange::Grow => None,
        }
    }

    fn observe(&mut self, now: Duration, view: &View<'_>) {
        self.replacement_limit.observe(now, view.catalog.servers());
        self.activity.observe(now, view.catalog);
        for server in view.configured {
            let up = view.is_up(server);
            let state = self.state.entry(server.id).or_insert((up, now));
            if state.0 != up {
                *state = (up, now);
            }
        }
        self.state.retain(|id, _| view.configured.iter().any(|server| server.id == *id));
        let alive: BTreeSet<&str> = view
            .members
            .iter()
            .filter(|member| member.status == MemberStatus::Alive)
            .filter_map(|member| member.tags.get(TAG_NODE_ID))
            .collect();
        self.alive.retain(|incarnation, _| alive.contains(incarnation.as_str()));
        for incarnation in alive {
            // Avoid allocating for existing entries, which are the majority: this runs several times a second.
            if !self.alive.contains_key(incarnation) {
                self.alive.insert(incarnation.to_owned(), now);
            }
        }
        let serial = view.catalog.servers().nomination.as_ref().map(|nomination| nomination.serial);
        if self.nominated.map(|(known, _)| known) != serial {
            self.nominated = serial.map(|serial| (serial, now));
        }
    }

    /// Closes a nomination that succeeded or failed.
    fn settle(&mut self, now: Duration, view: &View<'_>, nomination: &Nomination) -> Option<ServersCommand> {
        let serial = nomination.serial;
        let nominee = view.nominee(nomination);
        let configured = nominee
            .as_ref()
            .and_then(|nominee| view.configured.iter().find(|server| server.id == nominee.id));
        if configured.is_some_and(|server| server.voter) {
            // The nominee may have been a voter before it was nominated. That is the case if it does not
            // announce this nomination, and the server that it should replace is still a voter and not the
            // leader.
            let called = nominee.as_ref().is_some_and(|nominee| nominee.nomination == Some(serial));
            let stays = match &nomination.purpose {
                Purpose::Replace { why: Departure::Leaving, .. } | Purpose::Grow => false,
                Purpose::Replace { id, .. } => view.voters().any(|voter| voter.id == *id && !voter.leader),
            };
            if !called && stays {
                let why = "it is a server already".to_owned();
                let outcome = Settlement::Withdrawn { why };
                return Some(ServersCommand::Settle { serial, retire: Vec::new(), outcome });
            }
            let retire = match nomination.purpose {
                Purpose::Replace { id, .. } => vec![id],
                Purpose::Grow => Vec::new(),
            };
            self.failed.forget(&nomination.incarnation);
            let outcome = Settlement::Fulfilled { at: view.wall };
            return Some(ServersCommand::Settle { serial, retire, outcome });
        }
        let (why, failed) = self.void(now, view, nomination, nominee.as_ref(), configured)?;
        if failed {
            self.failed.record(now, &nomination.incarnation, &why);
        }
        let retire = nominee.map(|nominee| nominee.id).into_iter().collect();
        Some(ServersCommand::Settle { serial, retire, outcome: Settlement::Withdrawn { why } })
    }

    /// Checks whether a nomination has failed. Returns the reason, and whether the nominee is at fault, in
    /// which case it is not nominated again for a while.
    fn void(
        &self,
        now: Duration,
        view: &View<'_>,
        nomination: &Nomination,
        nominee: Option<&ServerMember>,
        configured: Option<&ConfiguredServer>,
    ) -> Option<(String, bool)> {
        let since = self.nominated.map_or(Duration::ZERO, |(_, at)| now.saturating_sub(at));
        let full = view.voters().count() >= view.wanted();
        match &nomination.purpose {
            Purpose::Replace { id, node, why } => match view.voters().find(|server| server.id == *id) {
                Some(old) if *why == Departure::Dead && view.is_up(old) => {
                    return Some((format!("{node} is back"), false));
                }
                None if full => return Some((format!("{node} is no longer a server"), false)),
                _ => {}
            },
            Purpose::Grow if full => return Some(("there are enough servers".to_owned(), false)),
            Purpose::Grow => {}
        }
        let member = view.members.iter().find(|member| {
            member.name == nomination.node
                && member.tags.get(TAG_NODE_ID) == Some(nomination.incarnation.as_str())
        });
        if nominee.is_some_and(|nominee| view.catalog.servers().retired.contains(&nominee.id)) {
            return Some(("it was removed before it became a voter".to_owned(), false));
        }
        let gone = match member.map(|member| member.status) {
            Some(MemberStatus::Alive) => false,
            // A machine that left may come back and succeed, so it is not to blame.
            Some(MemberStatus::Leaving | MemberStatus::Left) => {
                return Some(("it left".to_owned(), false));
            }
            Some(_) => true,
            None => since >= APPEAR_TIMEOUT,
        };
        if gone {
            return Some(("it became unreachable".to_owned(), true));
        }
        if let Some(obstacle) = member.and_then(Obstacle::of) {
            return Some((obstacle.to_string(), false));
        }
        if let Some(learner) = configured.filter(|learner| self.is_silent(now, learner)) {
            let address = &learner.address;
            let why = format!(
                "the leader cannot reach it at {address} (check its firewall and its server certificate)"
            );
            return Some((why, true));
        }
        if nominee.is_none() && since >= APPEAR_TIMEOUT {
            return Some((
                format!("it did not start as a server within {}s", APPEAR_TIMEOUT.as_secs()),
                true,
            ));
        }
        let behind = configured.is_none_or(|server| !server.caught_up);
        (behind && since >= CATCH_UP_TIMEOUT)
            .then(|| (format!("it did not catch up within {}s", CATCH_UP_TIMEOUT.as_secs()), true))
    }

    fn is_silent(&self, now: Duration, learner: &ConfiguredServer) -> bool {
        if let Some(silence) = learner.heard {
            return silence >= SILENCE_TIMEOUT;
        }
        let added = self.state.get(&learner.id).map_or(now, |(_, since)| *since);
        learner.last_index.is_none() && now.saturating_sub(added) >= FIRST_RESPONSE_TIMEOUT
    }

    fn is_dead(&self, now: Duration, view: &View<'_>, server: &ConfiguredServer) -> bool {
        self.dead_for(now, server.id).is_some_and(|dead| dead >= view.policy.replace_after)
    }

    pub(super) fn dead_for(&self, now: Duration, id: u64) -> Option<Duration> {
        self.state.get(&id).filter(|(up, _)| !up).map(|(_, since)| now.saturating_sub(*since))
    }

    /// The voter that has been dead longest, provided that it has been dead for at least `replace_after`.
    fn due<'a>(&self, now: Duration, view: &View<'a>) -> Option<&'a ConfiguredServer> {
        view.voters()
            .filter(|server| !server.leader && self.is_dead(now, view, server))
            .max_by_key(|server| (self.dead_for(now, server.id), std::cmp::Reverse(server.id)))
    }

    fn may_replace(&self, now: Duration, view: &View<'_>) -> bool {
        view.mode() == Mode::Auto && view.has_quorum() && self.replacement_limit.hold(now).is_none()
    }

    pub(super) fn need(&self, now: Duration, view: &View<'_>) -> Option<VoterChange> {
        let voters = view.voters().count();
        if let Some(wanted) = view.catalog.servers().wanted
            && voters > wanted as usize
        {
            return surplus(view).map(VoterChange::Shrink);
        }
        if let Some(dead) = self.due(now, view) {
            return Some(VoterChange::Replace(dead.id, dead.name.clone()));
        }
        (voters < view.wanted()).then_some(VoterChange::Grow)
    }

    pub(super) fn candidate(
        &self,
        now: Duration,
        view: &View<'_>,
        only: Option<&str>,
        proof: Requirement,
    ) -> Result<Candidate, NoCandidate> {
        let leader = view.configured.iter().find(|server| server.leader);
        let own = leader.and_then(|leader| view.members.iter().find(|member| member.name == leader.name));
        let facts = Inputs {
            configured: view.configured,
            members: view.members,
            catalog: view.catalog,
            cluster: view.cluster,
            datacenter: own.and_then(|member| member.tags.get(TAG_DATACENTER)),
            alive: &self.alive,
            failed: &self.failed,
            replace_after: view.policy.replace_after,
        };
        candidate::choose(now, &facts, only, proof)
    }
}

/// The voter to remove when there are too many: a dead one first, then one without `server = true`, then the
/// newest. It is never the leader.
fn surplus(view: &View<'_>) -> Option<u64> {
    let voters = view.voters().count();
    let up = view.voters().filter(|server| view.is_up(server)).count();
    let age = |server: &ConfiguredServer| {
        view.catalog.node(&server.name).map_or(u64::MAX, |row| row.node.create_index)
    };
    let is_preferred = |server: &ConfiguredServer| {
        view.members
            .iter()
            .any(|member| member.name == server.name && ServerSettings::of(member).is_preferred)
    };
    let going = view
        .voters()
        .filter(|server| !server.leader)
        .max_by_key(|server| (!view.is_up(server), !is_preferred(server), age(server), server.id))?;
    let left = up - usize::from(view.is_up(going));
    let minimum = usize::try_from(view.catalog.servers().autopilot.min_quorum).unwrap_or(usize::MAX);
    // A majority of the remaining voters must be up.
    (left * 2 > voters - 1 && voters > minimum).then_some(going.id)
}

pub(super) fn nominate(candidate: Candidate, purpose: Purpose) -> Action {
    Action::Write(ServersCommand::Nominate {
        node: candidate.node,
        incarnation: candidate.incarnation,
        purpose,
    })
}

impl<'a> View<'a> {
    pub(super) fn voters(&self) -> impl Iterator<Item = &'a ConfiguredServer> + use<'a> {
        self.configured.iter().filter(|server| server.voter)
    }

    /// Whether a majority of the voters is up. Without a majority, Raft would reject every change; this check
    /// detects that earlier.
    pub(super) fn has_quorum(&self) -> bool {
        let up = self.voters().filter(|server| self.is_up(server)).count();
        up * 2 > self.voters().count()
    }

    /// The target number of servers: the number that an operator set, or else the larger of the number at
    /// bootstrap and the current number.
    pub(super) fn wanted(&self) -> usize {
        let table = self.catalog.servers();
        match table.wanted {
            Some(wanted) => wanted as usize,
            None => self.voters().count().max(table.born as usize),
        }
    }

    /// The configured mode. Consul's switch `cleanup_dead_servers` turns automatic replacements into proposals.
    pub(super) fn mode(&self) -> Mode {
        match self.policy.mode {
            Mode::Auto if !self.catalog.servers().autopilot.cleanup_dead_servers => Mode::Propose,
            mode => mode,
        }
    }

    pub(super) fn is_up(&self, server: &ConfiguredServer) -> bool {
        super::is_up(server, self.members)
    }

    /// The nominated machine, once gossip reports it as a server. A restart makes it lose its nomination
    /// serial, so a voter with the nominated incarnation also matches.
    pub(super) fn nominee(&self, nomination: &Nomination) -> Option<ServerMember> {
        let ours = |server: &ServerMember| server.incarnation == nomination.incarnation;
        let votes = |server: &ServerMember| self.voters().any(|voter| voter.id == server.id);
        let servers = || self.members.iter().filter_map(ServerMember::of).filter(ours);
        servers()
            .find(|server| server.nomination == Some(nomination.serial))
            .or_else(|| servers().find(votes))
    }
}
