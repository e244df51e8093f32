//! Handles requests to autopilot from operators and servers: replacing or removing a server, leaving, and
//! querying a server's membership status.

use std::time::Duration;

use corediscover_gossip::{Member, MemberStatus};

use super::autopilot::{Action, AutopilotState, View, nominate};
use super::candidate::{NoCandidate, Requirement};
use super::change::has_place;
use super::eligibility::ServerRequirements;
use super::{ConfiguredServer, Mode, ServerMember, can_spare};
use crate::state::{Departure, Nomination, Purpose, ServersCommand, Settlement};

/// The reason with which the log closes a nomination that an operator has cancelled.
pub const CANCELLED: &str = "an operator cancelled the change";
/// How long a server has to announce its leave, before another one may leave instead.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new leader waits for gossip about a departure that the previous leader has allowed.
const NEW_LEADER_DELAY: Duration = Duration::from_secs(1);

/// A server's membership status in the running cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MembershipStatus {
    /// It is in the Raft configuration.
    Configured,
    /// It is not in the Raft configuration yet, but the leader will add it.
    Expected,
    /// It has been retired.
    Retired,
    /// It is neither needed nor nominated as a server.
    Unknown,
}

/// Why a request cannot be executed now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[error("{0}")]
pub struct RequestRejected(pub String);

impl From<NoCandidate> for RequestRejected {
    fn from(none: NoCandidate) -> Self {
        Self(none.why)
    }
}

impl AutopilotState {
    /// Handles an operator command to replace the server `old` (by default the one that has been dead
    /// longest) with the client `new` (by default the best candidate). The rate limits and the configured
    /// mode do not apply, but the safety checks do.
    ///
    /// # Errors
    /// Returns the reason why the replacement is not possible now.
    pub fn order_replacement(
        &self,
        now: Duration,
        view: &View<'_>,
        old: Option<&str>,
        new: Option<&str>,
    ) -> Result<Action, RequestRejected> {
        check_free(view)?;
        let down = || {
            let down = view.voters().filter(|server| self.dead_for(now, server.id).is_some());
            down.max_by_key(|server| self.dead_for(now, server.id))
        };
        let server = match old {
            Some(name) => {
                let named = |server: &&ConfiguredServer| server.name == name || server.address == name;
                view.voters()
                    .find(named)
                    .ok_or_else(|| RequestRejected(format!("{name} is not a voting server")))?
            }
            None => match down() {
                Some(server) => server,
                None if view.voters().count() < view.wanted() => {
                    let candidate = self.candidate(now, view, new, Requirement::Alive)?;
                    return Ok(nominate(candidate, Purpose::Grow));
                }
                None => return Err(RequestRejected("no server is dead; name the one to replace".to_owned())),
            },
        };
        if server.leader {
            return Err(RequestRejected(format!(
                "{} is the leader: transfer the leadership first",
                server.name
            )));
        }
        let why = if view.is_up(server) { Departure::Ordered } else { Departure::Dead };
        let candidate = self.candidate(now, view, new, Requirement::Alive)?;
        Ok(nominate(candidate, Purpose::Replace { id: server.id, node: server.name.clone(), why }))
    }

    /// Handles a server's announcement that it is about to leave. Returns the nomination of the client that
    /// replaces it, or `None` if the server may leave immediately, for example because no client can replace
    /// it.
    ///
    /// # Errors
    /// Returns the reason if the server must wait before it leaves.
    pub fn order_departure(
        &self,
        now: Duration,
        view: &View<'_>,
        id: u64,
    ) -> Result<Option<Action>, RequestRejected> {
        let Some(server) = view.voters().find(|server| server.id == id) else { return Ok(None) };
        if view.catalog.servers().retired.contains(&id) && view.voters().count() > 1 {
            return Err(RequestRejected("its removal is in progress".to_owned()));
        }
        let wanted = view.catalog.servers().wanted.unwrap_or(0) as usize;
        if view.policy.mode == Mode::Off || (wanted > 0 && view.voters().count() > wanted) {
            return Ok(None);
        }
        if let Some(Nomination { purpose: Purpose::Replace { id: going, .. }, .. }) =
            &view.catalog.servers().nomination
            && *going == id
        {
            return Err(RequestRejected("its replacement is in progress".to_owned()));
        }
        check_free(view)?;
        let purpose = Purpose::Replace { id, node: server.name.clone(), why: Departure::Leaving };
        match self.candidate(now, view, None, Requirement::Alive) {
            Ok(candidate) => Ok(Some(nominate(candidate, purpose))),
            Err(_) if is_last(view, server) => Ok(None),
            Err(none) if none.is_temporary || view.voters().count() == 1 => Err(none.into()),
            Err(_) => check_spare(view, server).map(|()| None),
        }
    }

    /// Allows a server to leave without a replacement. Servers do so one at a time, because each of them would
    /// otherwise count on the others to stay. The only voter decides for itself whether it ends the cluster.
    ///
    /// # Errors
    /// Returns the reason if the server must wait before it leaves.
    pub fn admit_departure(
        &mut self,
        now: Duration,
        view: &View<'_>,
        id: u64,
    ) -> Result<(), RequestRejected> {
        let server = view.voters().find(|server| server.id == id);
        let Some(server) = server.filter(|_| view.voters().count() > 1) else { return Ok(()) };
        check_spare(view, server)?;
        let leading_since =
            view.voters().find(|voter| voter.leader).and_then(|leader| self.state.get(&leader.id));
        if server.leader
            || leading_since.is_none_or(|(_, since)| now.saturating_sub(*since) < NEW_LEADER_DELAY)
        {
            return Err(RequestRejected("no other server has taken over the leadership yet".to_owned()));
        }
        if let Some(other) = view.voters().find(|other| other.id != id && self.is_departing(now, view, other))
        {
            return Err(RequestRejected(format!(
                "{} is leaving; only one change can run at a time",
                other.name
            )));
        }
        self.departing = Some((id, now));
        Ok(())
    }

    fn is_departing(&self, now: Duration, view: &View<'_>, server: &ConfiguredServer) -> bool {
        let has_announced = |member: &Member| {
            member.name == server.name && matches!(member.status, MemberStatus::Leaving | MemberStatus::Left)
        };
        self.departing.is_some_and(|(id, at)| id == server.id && now.saturating_sub(at) < DEPARTURE_TIMEOUT)
            || view.catalog.servers().retired.contains(&server.id)
            || view.members.iter().any(has_announced)
    }

    /// Handles an operator command to cancel the open nomination. The nominee stays a client.
    ///
    /// # Errors
    /// Fails if there is no nomination, or if the nominee is already a voter.
    pub fn order_cancellation(&mut self, now: Duration, view: &View<'_>) -> Result<Action, RequestRejected> {
        let Some(nomination) = &view.catalog.servers().nomination else {
            return Err(RequestRejected("no server change is in progress".to_owned()));
        };
        let nominee = view.nominee(nomination).map(|nominee| nominee.id);
        if view.joint || view.voters().any(|voter| Some(voter.id) == nominee) {
            return Err(RequestRejected(format!("{} has already become a server", nomination.node)));
        }
        self.failed.record_cancellation(now, &nomination.incarnation, CANCELLED);
        Ok(Action::Write(ServersCommand::Settle {
            serial: nomination.serial,
            retire: nominee.into_iter().collect(),
            outcome: Settlement::Withdrawn { why: CANCELLED.to_owned() },
        }))
    }

    /// Handles an operator command to remove a server.
    ///
    /// # Errors
    /// Fails if the server is the leader, or if the others would lose quorum without it.
    pub fn order_retirement(
        &self,
        view: &View<'_>,
        server: &ConfiguredServer,
    ) -> Result<Action, RequestRejected> {
        if server.leader {
            return Err(RequestRejected(format!(
                "{} is the leader: transfer the leadership first",
                server.name
            )));
        }
        check_spare(view, server)?;
        Ok(Action::Write(ServersCommand::Retire { id: server.id }))
    }

    /// The membership status of the server with this Raft id.
    pub fn standing(&self, view: &View<'_>, id: u64, nomination: Option<u64>) -> MembershipStatus {
        let table = view.catalog.servers();
        if view.configured.iter().any(|server| server.id == id) {
            return MembershipStatus::Configured;
        }
        #[cfg(any(test, feature = "testing"))]
        if histories::mutants::is(histories::mutants::Mutant::RetiredTakenIn) {
            return MembershipStatus::Expected;
        }
        if table.retired.contains(&id) {
            return MembershipStatus::Retired;
        }
        match nomination {
            None => {
                let newcomer =
                    view.members.iter().filter_map(ServerMember::of).find(|server| server.id == id);
                let unwanted =
                    newcomer.is_some_and(|server| !has_place(&server, view.configured, view.members, table));
                if unwanted { MembershipStatus::Unknown } else { MembershipStatus::Expected }
            }
            Some(serial) if table.nomination.as_ref().is_some_and(|known| known.serial == serial) => {
                MembershipStatus::Expected
            }
            Some(_) => MembershipStatus::Unknown,
        }
    }
}

/// Whether no other machine is or could become a server, so that waiting for a replacement is pointless.
fn is_last(view: &View<'_>, server: &ConfiguredServer) -> bool {
    let requirements = ServerRequirements::new(view.members, view.catalog.protocol());
    let could_serve = |member: &Member| {
        member.name != server.name
            && member.status == MemberStatus::Alive
            && (member.is_server() || requirements.check(member).is_ok())
    };
    view.voters().count() == 1 && !view.members.iter().any(could_serve)
}

fn check_spare(view: &View<'_>, server: &ConfiguredServer) -> Result<(), RequestRejected> {
    if can_spare(server.id, view.configured, view.members) {
        return Ok(());
    }
    Err(RequestRejected(format!(
        "without {} a majority of the servers would be down: bring the others back or replace them first",
        server.name
    )))
}

fn check_free(view: &View<'_>) -> Result<(), RequestRejected> {
    if let Some(nomination) = &view.catalog.servers().nomination {
        return Err(RequestRejected(format!(
            "{} is becoming a server ({}); only one change can run at a time",
            nomination.node, nomination.purpose
        )));
    }
    if view.has_quorum() {
        Ok(())
    } else {
        Err(RequestRejected(
            "a majority of the servers is down; if they are permanently lost, see `operator recover`".into(),
        ))
    }
}
