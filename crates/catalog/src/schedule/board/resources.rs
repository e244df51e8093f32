//! Checks that a machine has the memory, the images and the executor that a new copy needs.
//!
//! None of these checks stops an existing copy, because a report can be incomplete after a restart.

use std::collections::BTreeSet;

use corediscover_base::size;

use super::Board;
use crate::schedule::application::{Declaration, PREFIX};
use crate::schedule::images::named_references;
use crate::schedule::inventory::{
    APPLICATIONS, ATTACHMENTS, CONTAINER_FORMAT_2, IMAGES, Inventory, LASTING_CONTAINERS, WITHOUT_RESOLVER,
    normalize_reference,
};
use crate::schedule::jobs;
use crate::schedule::rows::Role;

/// A pinned unit returns to a machine that has lost up to one part in this many of its memory, as with a new kernel.
const SHRINKAGE_DIVISOR: u64 = 16;

/// Something that a unit needs and a machine lacks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    /// The field names the feature.
    #[error("its agent or executor is too old for {0}, or has not reported yet")]
    OldRelease(&'static str),
    #[error("its containers cannot resolve names, because systemd-resolved does not serve them")]
    Resolver,
    #[error("it does not have the pushed image {0} (fleet push)")]
    Image(String),
    #[error(
        "it has {} of unreserved memory, and the unit needs {} (ReserveMemory)",
        size::format(*.free),
        size::format(*.needed)
    )]
    Memory { free: u64, needed: u64 },
}

impl Board<'_> {
    fn inventory(&self, node: &str) -> &Inventory {
        &self.table.machines[node].report.inventory
    }

    fn references(&self, name: &str) -> &[String] {
        let Some(number) = self.number(name) else { return &[] };
        self.references[number].get_or_init(|| {
            let named = named_references(name, &self.table.units[name].signed.text);
            named.iter().map(|reference| normalize_reference(reference)).collect()
        })
    }

    /// Whether the unit names images, and the machine reports all of them.
    pub fn has_images(&self, name: &str, node: &str) -> bool {
        let present = &self.inventory(node).images;
        !present.is_empty()
            && !self.references(name).is_empty()
            && self.references(name).iter().all(|reference| present.contains(reference))
    }

    /// The ability or the pushed image that the machine lacks for this unit.
    pub fn missing_software(&self, name: &str, node: &str) -> Option<Shortage> {
        let (rules, inventory) = (self.units[self.number(name)?].1, self.inventory(node));
        if rules.attachments.is_some() && !inventory.abilities.contains(ATTACHMENTS) {
            return Some(Shortage::OldRelease("attached files and logins"));
        }
        if name.starts_with(PREFIX)
            && !inventory.abilities.contains(APPLICATIONS)
            && Declaration::read(name, &self.table.units[name].signed.text).is_some()
        {
            return Some(Shortage::OldRelease("applications"));
        }
        if jobs::is_scheduled(name) && !inventory.abilities.contains(jobs::ABILITY) {
            return Some(Shortage::OldRelease("scheduled jobs"));
        }
        let lacks_ability = |declared: Declaration| {
            let lasting = declared.get(Declaration::LASTING).map(|_| LASTING_CONTAINERS);
            declared
                .all(Declaration::NEEDS)
                .chain(lasting)
                .any(|ability| !inventory.abilities.contains(ability))
        };
        // Parsing is slow, and a machine with the newest ability has all others.
        if name.starts_with(PREFIX)
            && !inventory.abilities.contains(CONTAINER_FORMAT_2)
            && Declaration::read(name, &self.table.units[name].signed.text).is_some_and(lacks_ability)
        {
            return Some(Shortage::OldRelease("this version of the application"));
        }
        if self.table.pushed.is_empty() {
            return None;
        }
        let missing = self.references(name).iter().find(|reference| {
            self.table.pushed.contains_key(*reference) && !inventory.images.contains(*reference)
        })?;
        Some(if inventory.abilities.contains(IMAGES) {
            Shortage::Image(missing.clone())
        } else {
            Shortage::OldRelease("pushed images")
        })
    }

    /// Checks that the machine has unreserved memory for all of these units together.
    pub fn missing_memory(&self, names: &[&str], node: &str) -> Option<Shortage> {
        let group: BTreeSet<usize> = names.iter().filter_map(|name| self.number(name)).collect();
        let needed = self.reservation(&group);
        if needed == 0 {
            return None;
        }
        let Some(total) = self.inventory(node).memory else {
            return Some(Shortage::OldRelease("ReserveMemory="));
        };
        let compute = || self.unreserved(total, &group, node);
        let free = if group.iter().any(|number| self.may_have_claim(*number, node)) {
            compute()
        } else {
            *self.hosts[node].unreserved.get_or_init(compute)
        };
        (free < needed).then_some(Shortage::Memory { free, needed })
    }

    /// Whether the unit may use memory on this machine that is not available to other units.
    fn may_have_claim(&self, number: usize, node: &str) -> bool {
        let (name, rules) = self.units[number];
        self.hosts[node].copies.contains_key(&number)
            || self.table.pin_of(name).is_some()
            || self.table.transfer_of(name).is_some()
            || self.anchors.contains_key(name)
            || !rules.machine_of.is_empty()
            || !rules.replaces.is_empty()
    }

    /// Only a new replica is refused. One that is there already may be serving, or waiting for the resolver after a reboot.
    fn missing_resolver(&self, name: &str, node: &str) -> Option<Shortage> {
        if !self.inventory(node).abilities.contains(WITHOUT_RESOLVER) {
            return None;
        }
        let (number, host) = (self.number(name)?, &self.hosts[node]);
        let is_new = !host.copies.contains_key(&number) && !host.pinned.contains(&number);
        let declaration = Declaration::read(name, &self.table.units[name].signed.text)?;
        (is_new && declaration.get(Declaration::NAME).is_some()).then_some(Shortage::Resolver)
    }

    pub(super) fn shortage(&self, name: &str, node: &str) -> Option<Shortage> {
        self.missing_software(name, node).or_else(|| self.missing_resolver(name, node)).or_else(|| {
            let shortage = self.missing_memory(&[name], node)?;
            (!self.may_return(self.number(name)?, node)).then_some(shortage)
        })
    }

    /// Whether a pinned unit can use the reservation that it has kept. Only actual copies count against it, or two
    /// pinned units would block each other on a machine that now has room for one.
    fn may_return(&self, number: usize, node: &str) -> bool {
        let host = &self.hosts[node];
        let needed = self.reservation(host.copies.keys().filter(|other| **other != number).chain([&number]));
        let fits = |total| needed - needed / SHRINKAGE_DIVISOR <= total;
        host.pinned.contains(&number) && self.inventory(node).memory.is_none_or(fits)
    }

    fn reservation<'n>(&self, numbers: impl IntoIterator<Item = &'n usize>) -> u64 {
        numbers.into_iter().filter_map(|number| self.units[*number].1.memory).fold(0, u64::saturating_add)
    }

    /// The part of `total` to which no unit outside of `group` has a claim.
    fn unreserved(&self, total: u64, group: &BTreeSet<usize>, node: &str) -> u64 {
        let host = &self.hosts[node];
        let transfers = self.table.transfers.values().filter(|transfer| transfer.to == node);
        let arriving = transfers.flat_map(|transfer| transfer.units.keys().map(String::as_str));
        let anchored = self.anchors.iter().filter(|(_, (_, home))| *home == node).map(|(name, _)| *name);
        let mut holders: BTreeSet<usize> = host.copies.keys().chain(&host.pinned).copied().collect();
        holders.extend(arriving.chain(anchored).filter_map(|name| self.number(name)));
        holders.retain(|other| !group.iter().any(|number| self.rivals().replaces(*number, *other)));
        let mut free = total.saturating_sub(self.reservation(holders.difference(group)));
        // Followers can run nowhere else, so they have a claim before they arrive, unless they are too large anyway.
        let expected: Vec<usize> = holders
            .difference(group)
            .filter(|number| {
                !self.units[**number].1.global && host.copies.get(number) != Some(&Role::Outgoing)
            })
            .flat_map(|number| self.followers(self.units[*number].0))
            .filter_map(|name| self.number(name))
            .collect();
        for number in expected.into_iter().take_while(|number| !group.contains(number)) {
            if holders.insert(number) {
                free = free.checked_sub(self.reservation([&number])).unwrap_or(free);
            }
        }
        free
    }
}
