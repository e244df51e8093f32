//! Finds out in the background which of the cluster's images the machine has.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use corediscover_catalog::schedule::inventory::{IMAGES_MAX, WantedImages};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::heartbeats::Contact;
use super::image_list::{ImageList, has_id};
use super::images::image_id;
use super::jobs::query;

const INTERVAL: Duration = Duration::from_secs(10);
/// Combines the many epochs of a rollout into fewer requests.
const INTERVAL_MIN: Duration = Duration::from_millis(750);
/// A report over the size limit would end the machine's lease.
const REFERENCES_BYTES_MAX: usize = 64 << 10;

pub(super) async fn follow(
    list: &ImageList,
    mut contacts: watch::Receiver<Contact>,
    present: watch::Sender<BTreeSet<String>>,
) -> ! {
    let (mut listed_epoch, mut scanner) = (None, Scanner::default());
    loop {
        let epoch = contacts.borrow_and_update().plan.as_ref().map(|plan| plan.epoch);
        if listed_epoch != Some(epoch) && list.refresh().await {
            (listed_epoch, scanner) = (Some(epoch), Scanner::default());
        }
        match scanner.scan(&list.last()).await {
            Ok(found) if found != *present.borrow() => drop(present.send_replace(found)),
            Ok(_) => {}
            // An engine that is down still has its images.
            Err(error) => tracing::debug!("cannot list images: {error:#}"),
        }
        sleep(INTERVAL_MIN).await;
        drop(timeout(INTERVAL, contacts.changed()).await);
    }
}

#[derive(Default)]
struct Scanner {
    /// The engine's images, each as `REPOSITORY:TAG` and id.
    listing: BTreeSet<(String, String)>,
    /// The ids of the wanted references, which are valid until the listing changes.
    resolved: BTreeMap<String, Option<String>>,
}

impl Scanner {
    async fn scan(&mut self, wanted: &WantedImages) -> anyhow::Result<BTreeSet<String>> {
        if wanted.is_empty() {
            return Ok(BTreeSet::new());
        }
        let (engine, output) = list_images().await?;
        let pairs = output.lines().filter_map(|line| line.split_once(' '));
        let listing = pairs.map(|(name, id)| (name.to_owned(), id.to_owned())).collect();
        if self.listing != listing {
            *self = Self { listing, resolved: BTreeMap::new() };
        }
        let mut found = Vec::new();
        for (reference, pushed) in wanted {
            if !self.resolved.contains_key(reference) {
                let id = self.resolve(engine, reference).await;
                self.resolved.insert(reference.clone(), id);
            }
            if let Some(id) = &self.resolved[reference]
                && pushed.as_ref().is_none_or(|pushed| has_id(pushed, id))
            {
                found.push(reference.clone());
            }
        }
        // Placement depends on the pushed images, so they are the last to be left out.
        found.sort_by_key(|reference| wanted[reference].is_none());
        let mut bytes = 0;
        found.retain(|reference| {
            bytes += reference.len();
            bytes <= REFERENCES_BYTES_MAX
        });
        Ok(found.into_iter().take(IMAGES_MAX).collect())
    }

    async fn resolve(&self, engine: &str, reference: &str) -> Option<String> {
        match self.listing.iter().find(|(name, _)| name == reference) {
            Some((_, id)) => Some(id.clone()),
            None if self.listing.iter().any(|(name, _)| may_be_alias(reference, name)) => {
                image_id(engine, reference).await
            }
            None => None,
        }
    }
}

/// Engines add or omit their default registry, and list tags instead of digests, so only they can resolve such names.
fn may_be_alias(reference: &str, listed: &str) -> bool {
    let [wanted, listed] = [reference, listed].map(|name| name.rsplit('/').next().unwrap_or(name));
    wanted == listed || (wanted.contains('@') && wanted.split([':', '@']).next() == listed.split(':').next())
}

async fn list_images() -> anyhow::Result<(&'static str, String)> {
    let arguments = ["images", "--no-trunc", "--format={{.Repository}}:{{.Tag}} {{.ID}}"];
    match query("docker", &arguments).await {
        Err(error) if error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::NotFound) => {
            Ok(("podman", query("podman", &arguments).await?))
        }
        output => Ok(("docker", output?)),
    }
}
