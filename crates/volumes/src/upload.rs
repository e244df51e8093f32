//! Sends a capture to the repositories, and records each copy.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use corediscover_catalog::volume_backups::{
    Access, Backup, DeclaredSet, HOLDERS, Origin, Place, Repository, SetChange, StoredCopy, UNIT,
    VolumeCommand,
};
use corediscover_host::{clock, web};

use crate::agent::Agent;
use crate::model::holders;
use crate::restic::{Address, Program, Purpose, Restic};
use crate::upkeep;

/// The number of machines that one attempt tries.
const CANDIDATES_MAX: usize = 5;
/// A holder that has just started needs a moment to publish its certificate, and to learn those of the others.
const REACH_RETRY_DELAY: Duration = Duration::from_secs(3);
const REPLACED: &str =
    "the service has been moved or restored, so this machine no longer has its current data";

pub(crate) struct Backer<'a> {
    pub agent: &'a Agent,
    pub node: &'a str,
    pub set: &'a DeclaredSet,
}

/// A capture on its way to the repositories.
pub(crate) struct Upload<'a> {
    pub backer: &'a Backer<'a>,
    pub origin: &'a Origin,
    pub program: &'a Program,
    pub directory: &'a Path,
    pub backup: &'a Backup,
}

impl Backer<'_> {
    /// Creates the set's row if it has none, and names this machine in it.
    pub(crate) fn begin(&self) -> anyhow::Result<Access> {
        let command = VolumeCommand::Begin {
            set: self.set.name.clone(),
            node: self.node.to_owned(),
            unit: self.set.unit.clone(),
            password: format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>()).into(),
            now: clock::now(),
        };
        ensure!(self.agent.send(&command)?, REPLACED);
        self.agent.access(&self.set.name)
    }
}

impl Upload<'_> {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let results = [self.send_to_holders(), self.send_to_bucket()];
        let errors: Vec<String> =
            results.iter().filter_map(|result| result.as_ref().err()).map(web::message).collect();
        ensure!(errors.is_empty(), "{}", errors.join("; "));
        Ok(())
    }

    /// A holder that fails is replaced by the next machine. This one keeps a copy only if no other one does.
    fn send_to_holders(&self) -> anyhow::Result<()> {
        let Backer { agent, node, set } = self.backer;
        let access = agent.access(&set.name)?;
        let candidates = holders::candidates(&access, &set.name, node);
        let wanted = candidates.len().min(HOLDERS);
        let (mut copies, mut errors) = (0, Vec::new());
        for candidate in candidates.into_iter().take(CANDIDATES_MAX) {
            if copies < wanted {
                match self.send_to_machine(candidate) {
                    Ok(()) => copies += 1,
                    Err(error) => errors.push(format!("{candidate} took no copy: {}", web::message(&error))),
                }
            }
        }
        if copies == 0 {
            errors.extend(
                self.send_to_machine(node).err().map(|error| format!("{node}: {}", web::message(&error))),
            );
        } else if copies == wanted {
            errors
                .drain(..)
                .for_each(|error| tracing::warn!("a holder of {} was replaced, because {error}", set.name));
        }
        ensure!(errors.is_empty(), "{}", errors.join("; "));
        Ok(())
    }

    fn send_to_machine(&self, node: &str) -> anyhow::Result<()> {
        let reach = || {
            let access = self.backer.agent.access(&self.backer.set.name)?;
            let machine = access.peers.get(node).and_then(|peer| peer.machine.as_ref());
            if let Some(problem) = machine.and_then(|machine| machine.problem.as_ref()) {
                bail!("{problem}");
            }
            let place = access.place_of(node).with_context(|| format!("{UNIT} has not started there"))?;
            self.reach(&access, place)
        };
        let (restic, repository) = reach().or_else(|_| {
            std::thread::sleep(REACH_RETRY_DELAY);
            reach()
        })?;
        // The holder names the cause, such as a full disk, only in response to our own request.
        let snapshot = self.store(&restic).map_err(|error| reach().err().unwrap_or(error))?;
        self.record(repository, snapshot)
    }

    /// A rebuilt cluster trusts the snapshots in the bucket, so the log must first confirm that this machine has the data.
    fn send_to_bucket(&self) -> anyhow::Result<()> {
        let Backer { agent, set, .. } = self.backer;
        let access = self.backer.begin()?;
        let Some(place) = access.bucket_place() else { return Ok(()) };
        ensure!(access.sets.get(&set.name).is_some_and(|row| row.epoch == self.origin.epoch), REPLACED);
        let send = || {
            let (restic, repository) = self.reach(&access, place)?;
            if restic.is_absent() {
                restic.init_bucket(&agent.runtime)?;
                upkeep::bucket::make_due(&set.name)?;
            }
            self.record(repository, self.store(&restic)?)
        };
        send().map_err(|error| anyhow!("the bucket took no copy: {}", web::message(&error)))?;
        upkeep::bucket::maintain(agent, self.program, &set.name, self.backup.is_manual);
        Ok(())
    }

    fn reach(&self, access: &Access, place: Place) -> anyhow::Result<(Restic, Repository)> {
        let (name, repository) =
            (&self.backer.set.name, Repository { place, lineage: access.lineage.clone() });
        let address = Address::reach(&self.backer.agent.runtime, access, name, &repository, Purpose::Write)?;
        Ok((Restic::new(self.program.clone(), address, access, name)?, repository))
    }

    fn store(&self, restic: &Restic) -> anyhow::Result<String> {
        restic.backup(&self.backer.set.name, self.backup, self.directory)
    }

    fn record(&self, repository: Repository, snapshot: String) -> anyhow::Result<()> {
        let backup = Backup { copies: vec![StoredCopy { repository, snapshot }], ..self.backup.clone() };
        let change = SetChange::Record { origin: self.origin.clone(), backup };
        ensure!(self.backer.agent.change(&self.backer.set.name, change)?, REPLACED);
        Ok(())
    }
}
