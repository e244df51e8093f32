//! Decides from the facts of both machines whether a copy is safe.

use anyhow::Result;
use corediscover_base::size;
use corediscover_host::hint::fault;
use corediscover_scheduler::model::unit_data::Store;

use super::engine::COPY_BY_HAND;
use super::facts::Facts;
use super::location::describe;
use super::tree::Usage;

/// Room for the staging directories themselves.
const OVERHEAD: Usage = Usage { bytes: 64 << 10, inodes: 8 };

/// The stores that are not copied as a part of another.
pub(super) fn outermost(stores: &[Store]) -> Vec<Store> {
    let mut kept: Vec<Store> = Vec::new();
    for store in stores {
        if !kept.iter().any(|outer| outer.contains(store)) {
            kept.retain(|inner| !store.contains(inner));
            kept.push(store.clone());
        }
    }
    kept
}

/// `host` is the target's name.
pub(super) fn compare(sources: &[Facts], targets: &[Facts], host: &str) -> Result<()> {
    for (source, target) in sources.iter().zip(targets) {
        compare_store(source, target, host)?;
        let shortage = |amount: fn(Usage) -> u64| {
            let (mut needed, mut free) = (amount(OVERHEAD), amount(target.free));
            for (source, other) in
                sources.iter().zip(targets).filter(|(_, other)| other.device == target.device)
            {
                needed = needed.saturating_add(amount(source.usage));
                free = free.saturating_add(amount(other.usage));
            }
            (needed > free).then_some((needed, free))
        };
        let (needed, free) = match (shortage(|usage| usage.bytes), shortage(|usage| usage.inodes)) {
            (Some((needed, free)), _) => (size::format(needed), size::format(free)),
            (_, Some((needed, free))) => (format!("{needed} inodes"), free.to_string()),
            _ => continue,
        };
        return Err(fault(
            format!(
                "{host} does not have enough space for {}: the move needs {needed} on a disk with {free} free",
                describe(&source.store)
            ),
            "free some space there, or choose another machine",
        ));
    }
    Ok(())
}

fn compare_store(source: &Facts, target: &Facts, host: &str) -> Result<()> {
    let name = describe(&source.store);
    // Nothing identifies a directory across network file systems, so any two that could be the same are refused.
    let could_be_same = target.identity.is_some() && source.has_data == target.has_data;
    if source.identity == target.identity || (could_be_same && (source.may_be_shared || target.may_be_shared))
    {
        return Err(fault(
            format!("{name} is on shared storage, so {host} may already see the same files"),
            format!("if it does, use --without-data; if they are other files, rename them on {host} first"),
        ));
    }
    if target.is_mount_point && !(source.is_directory && target.is_directory) {
        return Err(fault(format!("{name} is a single file, and a mount point on {host}"), COPY_BY_HAND));
    }
    if let (Some(here), Some(there)) = (&source.user_mapping, &target.user_mapping)
        && here != there
    {
        return Err(fault(
            format!(
                "Docker maps root to {here} on the source but to {there} on {host}, so the files would have the wrong owners"
            ),
            "give both machines the same `userns-remap`, /etc/subuid and /etc/subgid",
        ));
    }
    let disk = source.ancestors.iter().find(|(_, ancestor)| ancestor.is_mount_point);
    if let Some((point, _)) = disk.filter(|(point, _)| !target.ancestors.contains_key(*point)) {
        return Err(fault(
            format!("{} is a separate disk on the source, and does not exist on {host}", point.display()),
            "mount a disk there, or create the directory to use the disk that it is on",
        ));
    }
    Ok(())
}
