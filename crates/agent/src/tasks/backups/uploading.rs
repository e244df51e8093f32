//! Uploads the leader's newest snapshot, and deletes the uploads that are no longer kept.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_backup::bucket::{Bucket, Object};
use corediscover_backup::directory;
use corediscover_backup::model::retention::outdated;
use corediscover_catalog::backups::{BackupCommand, Backups, Settings, Store, StoredSnapshot, Upload};
use corediscover_host::{clock, runtime, web};

use super::{BackupTask, RETRY_FIRST, RETRY_MAX};

impl BackupTask {
    pub(super) async fn keep_uploading(&self) -> ! {
        let (mut changes, mut backoff) = (self.changes(), RETRY_FIRST);
        loop {
            let table = self.table();
            let Some((upload, snapshot)) = self.next_upload(&table) else {
                changes.changed().await;
                continue;
            };
            let mut store =
                Store { revision: table.revision, ..table.bucket.as_deref().cloned().unwrap_or_default() };
            let result = tokio::select! {
                result = Box::pin(self.upload(upload, snapshot, &table.settings, &mut store)) => result,
                // Corrected settings must not wait for the timeout of the previous ones.
                () = self.back_off(Duration::MAX, table.revision) => continue,
            };
            store.error = result.as_ref().err().map(web::message);
            // The list is limited even if the old objects stay in the bucket.
            let current = store.newest(clock::now()).map_or("", |newest| &newest.name);
            let unlisted: Vec<_> =
                outdated(&store.snapshots, current, &table.settings).into_iter().cloned().collect();
            store.snapshots.retain(|one| !unlisted.contains(one));
            if let Err(error) = result.and(self.write(BackupCommand::ReportBucket(store.into())).await) {
                tracing::warn!("the upload of a snapshot failed, retrying: {}", web::message(&error));
                self.back_off(backoff, table.revision).await;
                backoff = RETRY_MAX.min(backoff * 2);
            } else {
                backoff = RETRY_FIRST;
            }
        }
    }

    fn next_upload<'a>(&self, table: &'a Backups) -> Option<(&'a Upload, &'a StoredSnapshot)> {
        let upload = table.settings.upload.as_ref().filter(|_| table.settings.enabled)?;
        let snapshot = table
            .servers
            .get(&self.node)
            .filter(|own| own.revision == table.revision)?
            .newest(clock::now())?;
        let is_done = |bucket: &Store| {
            bucket.revision == table.revision && bucket.error.is_none() && has(bucket, snapshot)
        };
        (!table.bucket.as_deref().is_some_and(is_done)).then_some((upload, snapshot))
    }

    async fn upload(
        &self,
        upload: &Upload,
        snapshot: &StoredSnapshot,
        settings: &Settings,
        store: &mut Store,
    ) -> anyhow::Result<()> {
        let cluster = self.replica.load().cluster().context("the cluster has no id yet")?.to_string();
        let location = format!("{}/{cluster}", upload.url.trim_end_matches('/'));
        if store.location != location {
            (store.location, store.snapshots) = (location, Vec::new());
        }
        let bucket = Bucket::open(upload, &cluster).await?;
        if !has(store, snapshot) {
            let path = self.directory.clone().context("the agent has no data directory")?;
            let (snapshot, upload) = (snapshot.clone(), upload.clone());
            let encrypt = move || Object::new(&snapshot, &directory::read(&path, &snapshot.name)?, &upload);
            let object = runtime::in_background(encrypt).await?;
            let uploaded = object.snapshot.clone();
            bucket.put(object).await?;
            store.snapshots.push(uploaded);
            store.snapshots.sort();
        }
        if !upload.keep_all {
            let advice =
                "the snapshot was uploaded, but old ones cannot be deleted (--keep-all-uploads leaves them)";
            let current = store.newest(clock::now()).context("the clock has gone backwards")?;
            store.snapshots = bucket.prune(current, settings).await.context(advice)?;
        }
        Ok(())
    }
}

/// Whether the bucket has this snapshot, or a later one from a previous leader.
fn has(bucket: &Store, snapshot: &StoredSnapshot) -> bool {
    bucket
        .newest(clock::now())
        .is_some_and(|newest| (newest.time, newest.index) >= (snapshot.time, snapshot.index))
}
