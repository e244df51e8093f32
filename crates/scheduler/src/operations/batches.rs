//! Splits changes into requests that agents accept.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::attachments::BYTES_MAX;
use corediscover_catalog::schedule::change::Change;

use crate::model::attach::seal::stored_digest_of;

/// Half of the limit for a request in agents that do not support attachments.
const CHANGE_BYTES_MAX: usize = 256 << 10;
/// The size of the largest attachments in Base64. Smaller ones share a request up to this size.
const ATTACHED_BYTES_MAX: usize = BYTES_MAX / 3 * 4;

#[derive(Default)]
struct Batch {
    changes: Vec<Change>,
    change_bytes: usize,
    digests: BTreeSet<String>,
    attached_bytes: usize,
}

/// Keeps the order of the changes, except that each request has the attachments of its own units, once. Servers
/// discard attachments that arrive without a unit.
pub(super) fn split(changes: Vec<Change>) -> serde_json::Result<Vec<Vec<Change>>> {
    let (mut attachments, mut others) = (BTreeMap::new(), Vec::new());
    for change in changes {
        match &change {
            Change::Attach(attached) => drop(attachments.insert(attached.digest(), change)),
            _ => others.push(change),
        }
    }
    let (mut requests, mut batch) = (Vec::new(), Batch::default());
    for change in others {
        if let Change::Put(submission) = &change
            && let Some(digest) = stored_digest_of(&submission.unit.text)
            && let Some(attach) = attachments.get(&digest)
            && !batch.digests.contains(&digest)
        {
            let bytes = serde_json::to_vec(attach)?.len();
            if batch.attached_bytes > 0 && batch.attached_bytes + bytes > ATTACHED_BYTES_MAX {
                requests.push(std::mem::take(&mut batch).changes);
            }
            batch.attached_bytes += bytes;
            batch.digests.insert(digest);
            batch.changes.push(attach.clone());
        }
        batch.change_bytes += serde_json::to_vec(&change)?.len();
        batch.changes.push(change);
        if batch.change_bytes >= CHANGE_BYTES_MAX {
            requests.push(std::mem::take(&mut batch).changes);
        }
    }
    requests.extend(Some(batch.changes).filter(|changes| !changes.is_empty()));
    Ok(requests)
}
