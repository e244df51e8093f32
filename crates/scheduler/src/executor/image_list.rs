//! Requests the cluster's list of images, which shows which of them were pushed.

use std::sync::Arc;

use corediscover_catalog::schedule::IMAGES_PATH;
use corediscover_catalog::schedule::inventory::{PushedImage, WantedImages};
use corediscover_client::Client;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::ErrorLog;

pub(super) struct ImageList {
    client: Client,
    /// The start of the last successful request. The lock lets units that start together share a request.
    requested: Mutex<(Option<Instant>, ErrorLog)>,
    last: watch::Sender<Arc<WantedImages>>,
}

impl ImageList {
    pub(super) fn new(client: &Client) -> Arc<Self> {
        Arc::new(Self { client: client.clone(), requested: Mutex::default(), last: watch::Sender::default() })
    }

    pub(super) fn last(&self) -> Arc<WantedImages> {
        self.last.borrow().clone()
    }

    /// Returns whether the list is now at least as recent as this call.
    pub(super) async fn refresh(&self) -> bool {
        let called = Instant::now();
        let (requested, errors) = &mut *self.requested.lock().await;
        if *requested > Some(called) {
            return true;
        }
        let began = Instant::now();
        let Some(list) = errors.check("cannot read the cluster's list of images", self.request().await)
        else {
            return false;
        };
        *requested = Some(began);
        self.last.send_replace(Arc::new(list));
        true
    }

    async fn request(&self) -> anyhow::Result<WantedImages> {
        Ok(self.client.get(IMAGES_PATH, &[]).await?.accepted()?.json(IMAGES_PATH)?)
    }
}

/// Podman prints ids without the name of the hash.
pub(super) fn has_id(image: &PushedImage, id: &str) -> bool {
    image.ids.iter().any(|known| known.trim_start_matches("sha256:") == id.trim_start_matches("sha256:"))
}
