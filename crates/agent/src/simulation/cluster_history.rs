//! The committed log of one simulated cluster: either the original cluster, or a successor created by
//! recovery from the data of its initial server.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use corediscover_agent_core::codec::decode;
use corediscover_base::names::ClusterId;
use corediscover_catalog::state::{
    Catalog, Command, Departure, KvQuery, KvRows, Purpose, ServersCommand, Settlement,
};
use corediscover_host::simulation::running::{Applied, Founded};

/// All committed entries of one cluster, in order.
#[derive(Default)]
pub(super) struct ClusterHistory {
    /// The index of the cluster that this one succeeds.
    pub(super) parent: Option<usize>,
    /// Whether this cluster has committed an entry of its own. Until then, a successor is ignored.
    pub(super) has_begun: bool,
    /// All servers that ever had a vote.
    pub(super) ever: BTreeSet<u64>,
    /// The leader of each term.
    pub(super) leaders: BTreeMap<u64, u64>,
    /// Term and command of each index.
    entries: BTreeMap<u64, (u64, Option<Bytes>)>,
    /// The catalog at each index.
    catalogs: BTreeMap<u64, Catalog>,
    /// The voters in the last committed configuration; two sets during a change.
    voters: Vec<BTreeSet<u64>>,
    /// Whether a nomination was withdrawn. That machine then cannot be nominated again for a while.
    pub(super) withdrawn: bool,
}

impl ClusterHistory {
    /// Whether this entry was applied before. If so, it must be identical.
    pub(super) fn knows(&self, applied: &Applied) -> bool {
        let Applied { process, index, term, command, .. } = applied;
        let Some(known) = self.entries.get(index) else { return false };
        assert_eq!(
            *known,
            (*term, command.clone()),
            "process {process} applied a different entry at {index}"
        );
        true
    }

    /// The term of the committed entry at this index.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        self.entries.get(&index).map(|(term, _)| *term)
    }

    /// Adds a new entry. `past` holds the voters of predecessor clusters, and `leavers` the servers that were
    /// asked to leave.
    pub(super) fn commit(&mut self, applied: Applied, past: &BTreeSet<u64>, leavers: &BTreeSet<u64>) {
        let Applied { index, term, command, voters, .. } = applied;
        let (last, mut catalog) = self
            .catalogs
            .last_key_value()
            .map_or((None, Catalog::default()), |(at, one)| (Some(*at), one.clone()));
        assert!(last.is_none_or(|last| index == last + 1), "entry {index} came after {last:?}");
        if let Some(bytes) = &command {
            let command: Command = decode(bytes).expect("a command");
            if let Command::ClusterBorn { cluster_id } = &command {
                let ours = catalog.cluster().is_none_or(|ours| ours == cluster_id);
                assert!(ours, "two clusters: {:?} and {cluster_id}", catalog.cluster());
            }
            self.withdrawn |= matches!(
                command,
                Command::Servers(ServersCommand::Settle { outcome: Settlement::Withdrawn { .. }, .. })
            );
            catalog.apply(index, &command);
        }
        if let Some(voters) = voters {
            self.change_voters(index, voters, &catalog, past, leavers);
        }
        catalog.skip_to(index);
        self.catalogs.insert(index, catalog);
        self.entries.insert(index, (term, command));
        self.has_begun = true;
    }

    /// Checks a membership change (I4):
    ///
    /// - At most one server is added at a time, and never a retired server or a voter of a predecessor cluster.
    /// - A removal requires an addition, unless there are more voters than wanted or the server was asked to
    ///   leave.
    /// - An addition requires a removal, unless there are fewer voters than wanted or the new server replaces
    ///   a leader, which is removed after it has transferred leadership.
    fn change_voters(
        &mut self,
        index: u64,
        voters: Vec<BTreeSet<u64>>,
        catalog: &Catalog,
        past: &BTreeSet<u64>,
        leavers: &BTreeSet<u64>,
    ) {
        let all = |halves: &[BTreeSet<u64>]| halves.iter().flatten().copied().collect::<BTreeSet<u64>>();
        let before = all(&self.voters);
        let table = catalog.servers();
        let new: Vec<u64> = all(&voters).difference(&before).copied().collect();
        for id in &new {
            assert!(!table.retired.contains(id), "at {index} server {id:x}, which was retired, votes again");
            assert!(!past.contains(id), "at {index} server {id:x} of a predecessor cluster is a voter");
        }
        assert!(before.is_empty() || new.len() <= 1, "at {index} {} servers are added at once", new.len());
        let wanted = table.wanted.unwrap_or(table.born) as usize;
        let count = self.voters.last().map_or(0, BTreeSet::len);
        let for_one_that_lives = table.nomination.as_ref().is_some_and(|nomination| {
            matches!(
                nomination.purpose,
                Purpose::Replace { why: Departure::Leaving | Departure::Ordered, .. }
            )
        });
        for half in &voters {
            let message =
                before.difference(half).filter(|id| table.retired.contains(id) || leavers.contains(id));
            assert!(
                half.len() + message.count() >= count.min(wanted),
                "at {index} a server is removed without a replacement: {half:x?} vote"
            );
            let limit = count.max(wanted) + usize::from(for_one_that_lives);
            let too_many = !before.is_empty() && half.len() > limit;
            assert!(!too_many, "at {index} a server is added without a removal: {half:x?} vote");
        }
        self.ever.extend(new);
        self.voters = voters;
    }

    /// Creates the log of a successor of this cluster, which has the index `parent`. The successor starts
    /// with the entries committed up to its initial server's snapshot, followed by that server's log,
    /// committed or not.
    pub(super) fn succeeded(&self, parent: usize, founded: Founded) -> Self {
        let first = first_catalog(&founded).clone();
        let Founded { founder, last, from, tail, .. } = founded;
        let mut entries: BTreeMap<_, _> =
            self.entries.range(..=from).map(|(at, one)| (*at, one.clone())).collect();
        let mut catalogs: BTreeMap<_, _> =
            self.catalogs.range(..=from).map(|(at, one)| (*at, one.clone())).collect();
        let mut catalog =
            catalogs.last_key_value().filter(|_| from > 0).map_or(Catalog::default(), |(_, one)| one.clone());
        for (index, term, command) in tail {
            if let Some(bytes) = &command {
                catalog.apply(index, &decode(bytes).expect("a command"));
            }
            catalog.skip_to(index);
            catalogs.insert(index, catalog.clone());
            entries.insert(index, (term, command));
        }
        let cluster = first.cluster().cloned().expect("a cluster");
        assert_eq!(catalog.index(), last, "the initial server of {cluster} must read its whole log");
        let expected = catalog.succeeded_by(cluster, first.servers().born);
        assert!(expected == first, "the successor does not start from its initial server's data");
        catalogs.insert(last, first);
        let voters = BTreeSet::from([founder]);
        Self {
            parent: Some(parent),
            has_begun: false,
            ever: voters.clone(),
            leaders: BTreeMap::new(),
            entries,
            catalogs,
            voters: vec![voters],
            withdrawn: self.withdrawn,
        }
    }

    /// The first committed entry that one of these logs (given by last term and index) contained and the successor
    /// lacks.
    pub(super) fn first_lost(&self, successor: &Self, logs: &[(u64, u64)]) -> Option<u64> {
        let had = |at: u64, of: u64| logs.iter().any(|(term, index)| at <= *index && of <= *term);
        let mut entries = self.entries.iter().filter(|(index, (term, _))| had(**index, *term));
        entries.find(|(index, entry)| successor.entries.get(index) != Some(entry)).map(|(index, _)| *index)
    }

    /// The cluster's id, once it has been bootstrapped.
    pub(super) fn cluster(&self) -> Option<&ClusterId> {
        self.catalog()?.cluster()
    }

    /// The catalog after the last committed entry.
    pub(super) fn catalog(&self) -> Option<&Catalog> {
        self.catalogs.last_key_value().map(|(_, catalog)| catalog)
    }

    pub(super) fn catalog_at(&self, index: u64) -> Option<&Catalog> {
        self.catalogs.get(&index)
    }

    pub(super) fn last(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// The positions (index and term) of each command in the log.
    pub(super) fn places(&self) -> BTreeMap<Bytes, BTreeSet<(u64, u64)>> {
        let mut found: BTreeMap<Bytes, BTreeSet<(u64, u64)>> = BTreeMap::new();
        for (index, (term, command)) in &self.entries {
            if let Some(command) = command {
                found.entry(command.clone()).or_default().insert((*index, *term));
            }
        }
        found
    }

    /// All values that a key had, with the index of each change.
    pub(super) fn values_of(&self, key: &str) -> Vec<(u64, Option<Bytes>)> {
        let mut values = vec![(0, None)];
        for (index, catalog) in &self.catalogs {
            let value = value_of(catalog, key);
            if values.last().is_some_and(|(_, before)| *before != value) {
                values.push((*index, value));
            }
        }
        values
    }
}

/// The current value of a key.
fn value_of(catalog: &Catalog, key: &str) -> Option<Bytes> {
    match catalog.kv_query(&KvQuery::Get { key: key.to_owned() }).rows {
        KvRows::Entries(entries) => entries.first().map(|entry| entry.value.clone()),
        KvRows::Keys(_) => None,
    }
}

/// The catalog that a successor cluster starts with.
pub(super) fn first_catalog(founded: &Founded) -> &Catalog {
    founded.catalog.downcast_ref().expect("Raft records a catalog")
}
