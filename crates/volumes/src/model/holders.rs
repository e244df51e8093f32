//! Chooses the machines that get the copies of a backup.

use std::cmp::Reverse;

use corediscover_catalog::volume_backups::{Access, Backup, HOLDERS, SetName};
use ring::digest::{SHA256, digest};

/// The other machines that send heartbeats, in the order in which they are tried.
///
/// Those with the newest copies come first, because they need only the changes. A hash orders the rest, which spreads the sets.
pub(crate) fn candidates<'a>(access: &'a Access, name: &SetName, own_node: &str) -> Vec<&'a str> {
    let backups = access.sets.get(name).map_or(&[][..], |set| &set.backups);
    let mut nodes: Vec<&str> =
        access.peers.keys().map(String::as_str).filter(|node| *node != own_node).collect();
    nodes.sort_by_cached_key(|node| {
        let (place, machine) = (access.place_of(node), &access.peers[*node].machine);
        let newest = backups.iter().rposition(|backup| {
            backup.copies.iter().any(|copy| Some(&copy.repository.place) == place.as_ref())
        });
        Rank {
            is_unable: machine.as_ref().is_none_or(|machine| machine.problem.is_some()),
            newest_copy: Reverse(newest),
            hash: digest(&SHA256, format!("{name} {node}").as_bytes()).as_ref().to_vec(),
        }
    });
    nodes
}

/// Whether a new backup would get no more copies than this one has.
pub(crate) fn has_all_copies(access: &Access, backup: &Backup, own_node: &str) -> bool {
    let places = backup.copies.iter().map(|copy| &copy.repository.place);
    let places: Vec<_> = places.filter(|place| access.is_available(place)).collect();
    let holders = places.iter().filter(|place| place.node().is_some_and(|node| node != own_node)).count();
    !places.is_empty()
        && holders >= access.peers.keys().filter(|node| *node != own_node).count().min(HOLDERS)
        && access.bucket_place().is_none_or(|bucket| places.contains(&&bucket))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_unable: bool,
    newest_copy: Reverse<Option<usize>>,
    hash: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use corediscover_catalog::volume_backups::{Backup, BackupSet, Machine, Peer, Repository, StoredCopy};

    use super::{Access, SetName, candidates, has_all_copies};

    fn cluster() -> Access {
        let peer = Peer { address: [10, 0, 0, 1].into(), machine: Some(Arc::default()) };
        Access {
            peers: (1..=6).map(|number| (format!("m{number}"), peer.clone())).collect(),
            ..Access::default()
        }
    }

    fn name(number: u32) -> SetName {
        SetName::of_replica("shop", "db", number).unwrap()
    }

    #[test]
    fn holder_stays_until_it_loses_its_disk_or_restic() {
        let mut access = cluster();
        let last = candidates(&access, &name(1), "m1").pop().unwrap().to_owned();
        let repository = Repository { place: access.place_of(&last).unwrap(), lineage: String::new() };
        let backup =
            Backup { copies: vec![StoredCopy { repository, snapshot: String::new() }], ..Backup::default() };
        access.sets.insert(name(1), Arc::new(BackupSet { backups: vec![backup], ..BackupSet::default() }));
        assert_eq!(candidates(&access, &name(1), "m1")[0], last);
        for changed in [
            Machine { disk: "new".to_owned(), ..Machine::default() },
            Machine { problem: Some("no restic".to_owned()), ..Machine::default() },
        ] {
            access.peers.get_mut(&last).unwrap().machine = Some(Arc::new(changed));
            assert_eq!(candidates(&access, &name(1), "m1")[4], last);
        }
    }

    #[test]
    fn unchanged_data_needs_a_new_backup_once_a_holder_is_lost() {
        let mut access = cluster();
        let copy = |node| StoredCopy {
            repository: Repository { place: access.place_of(node).unwrap(), lineage: String::new() },
            snapshot: String::new(),
        };
        let backup = Backup { copies: ["m2", "m3"].map(copy).into(), ..Backup::default() };
        assert!(has_all_copies(&access, &backup, "m1"));
        access.peers.remove("m3");
        assert!(!has_all_copies(&access, &backup, "m1"));
        access.peers.retain(|node, _| node.as_str() < "m3");
        assert!(has_all_copies(&access, &backup, "m1"), "no other machine is left");
    }

    #[test]
    fn sets_are_spread_over_all_other_machines() {
        let access = cluster();
        let first: BTreeSet<&str> =
            (1..50).map(|number| candidates(&access, &name(number), "m1")[0]).collect();
        assert_eq!(first, ["m2", "m3", "m4", "m5", "m6"].into());
    }
}
