//! The task that owns the gossip state machine: feeds it inputs and executes its outputs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{Keys, RoundTrips, UserEvents};
use corediscover_agent_core::telemetry::{
    PROBE_NODE, SERF_EVENTS, SERF_FAILED, SERF_FLAP, SERF_JOIN, SERF_LEFT, SERF_UPDATE, SUSPECTED,
    UDP_RECEIVED, UDP_SENT,
};
use corediscover_base::pace;
use corediscover_gossip::{
    Change, DATAGRAM_BYTES_MAX, Event, Input, JoinFailure, Member, MemberList, Note, Output, Swim, Tags,
    UserEvent,
};
use corediscover_host::net::Datagrams;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::flaps::Failures;
use super::secured::GossipSecurity;
use super::streams::{Report, Streams};

/// Maximum number of datagrams read before other events are handled.
const DATAGRAMS_PER_TURN: usize = 128;
/// Minimum time between socket warnings, so that a broken network does not flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// Delay after publishing the member list, per member. Every publication wakes half a dozen tasks.
const PUBLISH_PACE: Duration = Duration::from_micros(200);
/// Maximum number of simultaneous joins that are logged by name. Beyond that only the count is logged.
const JOINED_NAMED_MAX: usize = 8;

/// Requests from [`super::Gossip`] handles to the driver.
#[derive(Debug)]
pub(super) enum Command {
    Join { to: SocketAddr, reply: oneshot::Sender<Result<(), JoinFailure>> },
    Leave { reply: oneshot::Sender<()> },
    ForceLeave { name: String, prune: bool, reply: oneshot::Sender<()> },
    SetTags { tags: Tags, reply: oneshot::Sender<()> },
    Fire { event: UserEvent, reply: oneshot::Sender<()> },
}

/// Evidence of whether gossip traffic passes in each direction.
#[derive(Debug)]
pub(super) struct Traffic {
    /// When a datagram or request last arrived at the gossip port.
    pub(super) received: Instant,
    /// See [`Swim::unanswered_since`].
    pub(super) unanswered_since: Option<Instant>,
}

/// The state machine and its sockets.
pub(super) struct Driver {
    swim: Swim,
    started: Instant,
    udp: Datagrams,
    streams: Streams,
    members: watch::Sender<MemberList>,
    round_trips: RoundTrips,
    traffic: Arc<Mutex<Traffic>>,
    user_events: UserEvents,
    notes: watch::Receiver<Note>,
    secured: GossipSecurity,
    keys: watch::Receiver<Keys>,
    joins: BTreeMap<u64, oneshot::Sender<Result<(), JoinFailure>>>,
    requests: BTreeMap<u64, oneshot::Sender<Option<Vec<u8>>>>,
    leavers: Vec<oneshot::Sender<()>>,
    /// Whether the member list has changed since it was last published.
    unpublished: bool,
    /// When changes may be published next, see [`PUBLISH_PACE`].
    publish_at: Instant,
    /// Members whose join has not been logged yet.
    joined: Vec<Member>,
    failures: Failures,
    last_number: u64,
    warned: Option<Instant>,
}

impl Driver {
    /// `started` is time 0 of the state machine.
    pub(super) fn new(
        (swim, started): (Swim, Instant),
        udp: Datagrams,
        streams: Streams,
        members: watch::Sender<MemberList>,
        round_trips: RoundTrips,
        user_events: UserEvents,
        traffic: Arc<Mutex<Traffic>>,
    ) -> Self {
        let secured = GossipSecurity::default();
        Self {
            swim,
            started,
            udp,
            streams,
            members,
            notes: round_trips.notes(),
            keys: secured.keys.changes(),
            secured,
            round_trips,
            traffic,
            user_events,
            joins: BTreeMap::new(),
            requests: BTreeMap::new(),
            leavers: Vec::new(),
            unpublished: false,
            publish_at: Instant::now(),
            joined: Vec::new(),
            failures: Failures::default(),
            last_number: 0,
            warned: None,
        }
    }

    /// Sets the encryption keys.
    pub(super) fn secured(self, secured: GossipSecurity) -> Self {
        Self { keys: secured.keys.changes(), secured, ..self }
    }

    /// Runs until `stop`. Does not leave the cluster; call [`super::Gossip::leave`] first for that.
    pub(super) async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command>,
        mut reports: mpsc::Receiver<Report>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        self.step(Input::SetSecrets(self.secured.secrets()));
        loop {
            self.traffic.lock().unanswered_since = self.swim.unanswered_since().map(|at| self.started + at);
            let deadline = self.started + self.swim.next_deadline();
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                Some(report) = reports.recv() => self.report(report),
                Some(command) = commands.recv() => self.command(command),
                Ok(()) = self.notes.changed() => {
                    let note = self.notes.borrow_and_update().clone();
                    self.step(Input::SetNote(note));
                }
                Ok(()) = self.keys.changed() => {
                    self.keys.mark_unchanged();
                    self.step(Input::SetSecrets(self.secured.secrets()));
                }
                () = sleep_until(self.publish_at), if self.unpublished => self.publish(),
                () = sleep_until(deadline) => {
                    // Process the responses that have already arrived, in case this task is running late.
                    self.read_datagrams();
                    while let Ok(report) = reports.try_recv() {
                        self.report(report);
                    }
                    self.step(Input::Tick);
                }
                // Last, so that a flood of datagrams does not delay the other events.
                ready = self.udp.readable() => match ready {
                    Ok(()) => self.read_datagrams(),
                    Err(error) => self.warn_socket("cannot poll the gossip socket", &error),
                },
            }
        }
    }

    fn read_datagrams(&mut self) {
        // One byte more than the limit, so that an oversized datagram is detected.
        let mut buffer = [0; DATAGRAM_BYTES_MAX + 1];
        for _ in 0..DATAGRAMS_PER_TURN {
            match self.udp.try_receive(&mut buffer) {
                Ok((length, from)) => {
                    self.traffic.lock().received = Instant::now();
                    UDP_RECEIVED.add(length as u64);
                    self.step(Input::Datagram { from, bytes: buffer[..length].to_vec() });
                }
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return,
                Err(error) => {
                    self.warn_socket("cannot read from the gossip socket", &error);
                    return;
                }
            }
        }
    }

    fn report(&mut self, report: Report) {
        match report {
            Report::Request { bytes, reply } => {
                self.traffic.lock().received = Instant::now();
                // The request's connection has timed out. An agent this busy would never catch up if it
                // handled such requests too.
                if reply.is_closed() {
                    return;
                }
                let stream = self.next_number();
                self.requests.insert(stream, reply);
                self.step(Input::StreamRequest { stream, bytes });
            }
            Report::Progress(input) => self.step(input),
        }
    }

    fn command(&mut self, command: Command) {
        match command {
            Command::Join { to, reply } => {
                let request = self.next_number();
                self.joins.insert(request, reply);
                self.step(Input::Join { request, to });
            }
            Command::Leave { reply } => {
                self.leavers.push(reply);
                self.step(Input::Leave);
            }
            Command::ForceLeave { name, prune, reply } => {
                self.step(Input::ForceLeave { name, prune });
                self.publish();
                respond(reply, ());
            }
            Command::SetTags { tags, reply } => {
                self.step(Input::SetTags(tags));
                self.publish();
                respond(reply, ());
            }
            Command::Fire { event, reply } => {
                self.step(Input::Fire(event));
                respond(reply, ());
            }
        }
    }

    fn step(&mut self, input: Input) {
        let outputs = self.swim.step(self.started.elapsed(), input);
        for output in outputs {
            match output {
                Output::Datagram { to, bytes } => self.send(to, &bytes),
                Output::Exchange { exchange, to, bytes, timeout } => {
                    self.streams.begin(exchange, to, bytes, timeout);
                }
                Output::Reply { stream, bytes } => {
                    if let Some(reply) = self.requests.remove(&stream) {
                        respond(reply, bytes);
                    }
                }
                Output::Event(event) => self.event(event),
            }
        }
        if self.unpublished && self.publish_at <= Instant::now() {
            self.publish();
        }
    }

    /// Publishes the members if they have changed, and logs the joins.
    fn publish(&mut self) {
        if std::mem::take(&mut self.unpublished) {
            self.log_joined();
            let members = self.swim.members();
            self.publish_at = Instant::now() + pace::pause(members.len(), PUBLISH_PACE);
            self.members.send_replace(members);
        }
    }

    fn event(&mut self, event: Event) {
        match event {
            Event::Member { change, member } => {
                count_change(change);
                if self.failures.is_flap(change, &member.name, Instant::now()) {
                    SERF_FLAP.count();
                }
                // Outside gossip, a suspect member still counts as alive.
                self.unpublished |= !matches!(change, Change::Suspected | Change::Cleared);
                if change == Change::Joined {
                    self.joined.push(member);
                } else {
                    if matches!(change, Change::Left | Change::Failed | Change::Reaped) {
                        // Log a member's join before its departure.
                        self.log_joined();
                    }
                    log_change(change, &member);
                }
            }
            Event::JoinEnded { request, result } => {
                // The caller must see the new members.
                self.publish();
                if let Some(reply) = self.joins.remove(&request) {
                    respond(reply, result);
                }
            }
            Event::LeaveEnded => {
                self.publish();
                self.leavers.drain(..).for_each(|reply| respond(reply, ()));
            }
            Event::Refused { name, address, refusal } => {
                warn!(member = name, %address, "rejected an agent as a member: {refusal}");
            }
            Event::RoundTrip(round_trip) => {
                PROBE_NODE.record(round_trip.time);
                self.round_trips.publish(round_trip);
            }
            Event::User(event) => {
                SERF_EVENTS.count();
                self.user_events.hear(event);
            }
            Event::Ring(ring) => self.secured.keys.offer(ring),
            Event::NewerDatagrams { from, count } => {
                debug!(%from, count, "ignoring gossip datagrams from a newer release");
            }
        }
    }

    /// Logs the pending joins. An agent that joins a large cluster learns of all members at once.
    fn log_joined(&mut self) {
        if self.joined.len() > JOINED_NAMED_MAX {
            info!(count = self.joined.len(), "members joined");
            self.joined.clear();
        }
        for Member { name, address, .. } in self.joined.drain(..) {
            info!(member = name, %address, "member joined");
        }
    }

    fn send(&mut self, to: SocketAddr, bytes: &[u8]) {
        UDP_SENT.add(bytes.len() as u64);
        // A datagram that cannot be sent at once is dropped; the protocol tolerates loss.
        if let Err(error) = self.udp.try_send(bytes, to)
            && error.kind() != std::io::ErrorKind::WouldBlock
        {
            self.warn_socket(&format!("cannot send gossip to {to}"), &error);
        }
    }

    fn warn_socket(&mut self, what: &str, error: &std::io::Error) {
        let quiet = self.warned.is_some_and(|at| at.elapsed() < WARNING_INTERVAL);
        if quiet {
            debug!(%error, "{what}");
        } else {
            self.warned = Some(Instant::now());
            warn!(%error, "{what}");
        }
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

/// Replies to a caller that may have stopped waiting.
fn respond<T>(reply: oneshot::Sender<T>, value: T) {
    if reply.send(value).is_err() {
        debug!("dropping a gossip reply because the caller stopped waiting");
    }
}

fn count_change(change: Change) {
    match change {
        Change::Joined => SERF_JOIN.count(),
        Change::Updated => SERF_UPDATE.count(),
        Change::Left => SERF_LEFT.count(),
        Change::Failed => SERF_FAILED.count(),
        Change::Suspected => SUSPECTED.count(),
        Change::Leaving | Change::Cleared | Change::Reaped => {}
    }
}

fn log_change(change: Change, member: &Member) {
    let Member { name, address, incarnation, .. } = member;
    match change {
        Change::Left => info!(member = name, %address, "member left"),
        Change::Failed => warn!(member = name, %address, "member failed"),
        Change::Reaped => info!(member = name, %address, "member reaped"),
        Change::Joined => debug!(member = name, %address, incarnation, "member joined"),
        Change::Updated => debug!(member = name, %address, incarnation, "member updated"),
        Change::Leaving => debug!(member = name, %address, incarnation, "member is leaving"),
        Change::Suspected => debug!(member = name, %address, incarnation, "member is suspected"),
        Change::Cleared => debug!(member = name, %address, incarnation, "member refuted the suspicion"),
    }
}
