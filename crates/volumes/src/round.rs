//! One attempt to back up some sets of an application: their capture at one instant, the uploads, and the results in the log.

use std::time::Instant;

use anyhow::{Context as _, anyhow};
use corediscover_catalog::volume_backups::{Access, Attempt, Backup, DeclaredSet, Origin, SetChange};
use corediscover_host::{clock, web};

use crate::agent::Agent;
use crate::capture::{self, Captured, Capturer};
use crate::model::holders::has_all_copies;
use crate::model::timing::LastAttempt;
use crate::restic::Program;
use crate::upkeep;
use crate::upload::{Backer, Upload};

/// The staged copy of data that has not changed for this long is removed. Its next backup then has to copy everything.
const IDLE_SECONDS: i64 = 86_400;

/// The state of a set between its backups.
pub(crate) struct Member {
    pub capturer: Capturer,
    /// `None` after a round in which the cluster has not let the set begin.
    pub last: Option<LastAttempt>,
    /// The id of the backup that has the last capture.
    backup: Option<String>,
}

impl Member {
    pub(crate) fn new(set: DeclaredSet) -> Self {
        Self { capturer: Capturer::new(set), last: None, backup: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// A backup is due, or an operator has requested one.
    Schedule,
    /// A service has stopped, and its next version waits for the capture.
    Update,
}

pub(crate) struct Round<'a> {
    pub agent: &'a Agent,
    pub node: &'a str,
}

/// A set that the cluster has let begin.
struct Begun<'a> {
    member: &'a mut Member,
    origin: Origin,
    requests: u64,
    is_requested: bool,
    is_extended: bool,
    /// The backup that needs no successor as long as the data is unchanged.
    sufficient: Option<Backup>,
}

impl Round<'_> {
    /// Calls `on_captured` before the uploads. It returns whether the next version of a service has waited for the capture.
    pub(crate) fn run(&self, members: Vec<&mut Member>, on_captured: impl FnOnce() -> bool) {
        let (begin, start_time) = (Instant::now(), clock::now());
        let begun = members.into_iter().filter_map(|member| self.begin(member));
        let (mut idle, mut changed): (Vec<Begun<'_>>, Vec<Begun<'_>>) = begun.partition(Begun::is_idle);
        let program = Program::find().with_context(|| format!("on {}", self.node));
        let capture = |sets: &mut [Begun<'_>]| match &program {
            Ok(_) => {
                capture::capture(&mut sets.iter_mut().map(|one| &mut one.member.capturer).collect::<Vec<_>>())
            }
            Err(error) => sets.iter().map(|_| Err(anyhow!("{error:#}"))).collect(),
        };
        let mut captures = capture(&mut changed);
        // An idle set was not frozen, so its backup belongs to this instant only if it is still unchanged afterwards.
        if !changed.is_empty() && !idle.iter().all(Begun::is_idle) {
            changed.append(&mut idle);
            captures = capture(&mut changed);
        }
        let occasion = if on_captured() { Occasion::Update } else { Occasion::Schedule };
        let time = captures.iter().flatten().next().map_or(start_time, |captured| captured.time);
        let attempt = || Attempt {
            time,
            seconds: u32::try_from(begin.elapsed().as_secs()).unwrap_or(u32::MAX),
            ..Attempt::default()
        };
        for set in &mut idle {
            let Backup { id, time: taken, .. } = set.sufficient.take().unwrap_or_default();
            if time - taken >= IDLE_SECONDS {
                set.member.capturer.remove_copy();
            }
            self.finish(set, Attempt { unchanged_since: Some(id), ..attempt() });
        }
        let id = format!("{:08x}", rand::random::<u32>());
        for (set, captured) in changed.iter_mut().zip(captures) {
            let captured = captured.with_context(|| format!("the capture on {} failed", self.node));
            let result = match &program {
                Ok(program) => {
                    captured.and_then(|captured| self.upload(set, program, captured, &id, occasion))
                }
                Err(error) => Err(anyhow!("{error:#}")),
            };
            set.member.backup = result.is_ok().then(|| id.clone());
            set.member.capturer.release();
            self.finish(set, Attempt { error: result.err().map(|error| web::message(&error)), ..attempt() });
        }
        // The bucket's copies of idle data need their checks too.
        for (set, program) in idle.iter().filter_map(|set| Some((set, program.as_ref().ok()?))) {
            upkeep::bucket::maintain(self.agent, program, &set.set().name, false);
        }
    }

    fn backer<'a>(&'a self, set: &'a DeclaredSet) -> Backer<'a> {
        Backer { agent: self.agent, node: self.node, set }
    }

    fn begin<'a>(&self, member: &'a mut Member) -> Option<Begun<'a>> {
        let set = &member.capturer.set;
        let access: Access = match self.backer(set).begin() {
            Ok(access) => access,
            Err(error) => {
                tracing::warn!("cannot back up {}: {}", set.name, web::message(&error));
                member.last = None;
                return None;
            }
        };
        let row = access.sets.get(&set.name)?;
        let is_sufficient = |backup: &&Backup| {
            access.is_extended
                && !row.is_requested()
                && member.backup.as_ref() == Some(&backup.id)
                && has_all_copies(&access, backup, self.node)
        };
        Some(Begun {
            origin: Origin { node: self.node.to_owned(), unit: set.unit.clone(), epoch: row.epoch },
            requests: row.requests,
            is_requested: row.is_requested(),
            is_extended: access.is_extended,
            sufficient: row.backups.last().filter(is_sufficient).cloned(),
            member,
        })
    }

    fn upload(
        &self,
        set: &Begun<'_>,
        program: &Program,
        captured: Captured,
        id: &str,
        occasion: Occasion,
    ) -> anyhow::Result<()> {
        let (name, Captured { directory, time, pause, generation, parts }) = (&set.set().name, captured);
        let backup = &Backup {
            id: id.to_owned(),
            time,
            revision: self.agent.revision(name.application()),
            generation,
            is_manual: set.is_requested,
            is_before_update: occasion == Occasion::Update && set.is_extended,
            pause_millis: u32::try_from(pause.as_millis()).unwrap_or(u32::MAX),
            parts,
            copies: Vec::new(),
        };
        tracing::info!(bytes = backup.bytes(), ?pause, "captured {name} as {id}");
        Upload {
            backer: &self.backer(set.set()),
            origin: &set.origin,
            program,
            directory: &directory,
            backup,
        }
        .run()
    }

    fn finish(&self, set: &mut Begun<'_>, attempt: Attempt) {
        let (name, attempt) = (set.set().name.clone(), Attempt { requests: set.requests, ..attempt });
        if let Some(error) = &attempt.error {
            tracing::warn!("the backup of {name} has failed: {error}");
        }
        let earlier_failures = set.member.last.map_or(0, |last| last.failures);
        let last = LastAttempt {
            time: attempt.time,
            seconds: attempt.seconds,
            epoch: set.origin.epoch,
            requests: set.requests,
            failures: if attempt.error.is_some() { earlier_failures + 1 } else { 0 },
        };
        let recorded = self.agent.change(&name, SetChange::Finish { origin: set.origin.clone(), attempt });
        if let Err(error) = &recorded {
            tracing::warn!("cannot record the attempt to back up {name}: {}", web::message(error));
        }
        set.member.last = recorded.ok().map(|_| last);
    }
}

impl Begun<'_> {
    fn set(&self) -> &DeclaredSet {
        &self.member.capturer.set
    }

    fn is_idle(&self) -> bool {
        self.sufficient.is_some() && self.member.capturer.is_unchanged()
    }
}
