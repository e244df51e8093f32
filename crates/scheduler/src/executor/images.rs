//! Checks and pulls container images, or waits until a unit has pulled them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use corediscover_catalog::schedule::HEARTBEAT_INTERVAL;
use corediscover_catalog::schedule::application::{Declaration, UnitName, bundle_receipt};
use corediscover_catalog::schedule::detail::MISSING_BUNDLES;
use corediscover_catalog::schedule::images::{images, needs_images_to_start};
use corediscover_catalog::schedule::inventory::normalize_reference;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_host::files::read_text_at_most;
use corediscover_host::hint::causes;
use corediscover_host::program;
use tokio::time::{sleep, timeout};

use super::image_list::{ImageList, has_id};
use super::jobs::query;
use crate::local_image;
use crate::model::attach::seal::digest_of;
use crate::model::executor::{Availability, Image, ImageRequest};

const PULL_TIMEOUT: Duration = Duration::from_hours(1);
/// The wait has a limit, because a drop-in can make the unit use another image or engine.
const WAIT_MAX: Duration = Duration::from_mins(1);
/// After this time, a local image is checked against the last known list, so that its unit starts without a quorum.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
const ENVIRONMENT_BYTES_MAX: u64 = 1 << 20;

/// Obtains the images of one unit.
pub(super) struct Puller {
    pub(super) list: Arc<ImageList>,
    /// The variables that select the unit's attached logins.
    pub(super) environment: Vec<String>,
    /// The file that shows that the machine has the unit's bundles. Like a pushed image, they cannot be pulled.
    pub(super) receipt: Option<PathBuf>,
    /// The digest of a replica's image that no registry is known to have.
    pub(super) content: Option<String>,
}

pub(super) fn content_of(unit: &SignedUnit) -> Option<String> {
    Declaration::read(&unit.name, &unit.text)?.get(Declaration::CONTENT).map(str::to_owned)
}

pub(super) fn receipt_of(unit: &SignedUnit) -> Option<PathBuf> {
    Declaration::read(&unit.name, &unit.text)?.get(Declaration::BUNDLES)?;
    Some(bundle_receipt(UnitName::parse(&unit.name)?.application, &digest_of(&unit.text)?).into())
}

impl Puller {
    fn lacks_bundles(&self) -> bool {
        self.receipt.as_ref().is_some_and(|receipt| !receipt.exists())
    }

    /// Pulls the images for an update, or waits for those of a unit that has started.
    pub(super) async fn obtain(self, request: ImageRequest) -> anyhow::Result<()> {
        ensure!(!self.lacks_bundles(), MISSING_BUNDLES);
        for image in &request.images {
            if !request.must_pull {
                timeout(WAIT_MAX, until_present(image)).await?;
            } else if self.needs_pull(image, image.is_always_pulled).await? {
                self.pull(image).await?;
            }
        }
        Ok(())
    }

    /// Checks the images of an installed unit before its first start.
    pub(super) async fn prepare(self, request: ImageRequest) -> anyhow::Result<Availability> {
        if self.lacks_bundles() {
            // The name is not that of an image, so the machine is still considered for other units with that image.
            return Ok(Availability::Failed { image: request.unit, error: MISSING_BUNDLES.to_owned() });
        }
        let mut availability = Availability::Present;
        for image in &request.images {
            if matches!(self.needs_pull(image, false).await, Ok(false)) {
                continue;
            }
            if !is_engine_up(image).await || !self.is_essential(&request).await {
                return Ok(Availability::Unknown);
            }
            // The engine may have come up after the first lookup.
            let result = match self.needs_pull(image, false).await {
                Ok(true) if request.must_pull => self.pull(image).await,
                Ok(true) => {
                    availability = Availability::Missing;
                    continue;
                }
                other => other.map(drop),
            };
            if let Err(error) = result {
                let failed = Availability::Failed { image: image.reference.clone(), error: causes(&error) };
                return Ok(if is_engine_up(image).await { failed } else { Availability::Unknown });
            }
        }
        Ok(availability)
    }

    /// Fails for a pushed image that the machine lacks. A registry could have a stranger's image with the same name.
    async fn needs_pull(&self, image: &Image, even_if_present: bool) -> anyhow::Result<bool> {
        let Image { engine, reference, .. } = image;
        if let Some(content) = &self.content {
            return Ok(local_image::find(reference, content).await.is_err());
        }
        let id = image_id(engine, reference).await;
        let would_pull = even_if_present || id.is_none();
        if would_pull {
            while !self.list.refresh().await {
                sleep(HEARTBEAT_INTERVAL).await;
            }
        } else {
            timeout(LIST_TIMEOUT, self.list.refresh()).await.unwrap_or_default();
        }
        let list = self.list.last();
        let Some(Some(pushed)) = list.get(&normalize_reference(reference)) else { return Ok(would_pull) };
        let fix = format!("run `corediscover fleet push {reference}`");
        let Some(id) = id else { bail!("this machine does not have the pushed image: {fix}") };
        ensure!(has_id(pushed, &id), "this machine's image differs from the pushed one: {fix}");
        Ok(false)
    }

    /// Whether the unit, with this machine's drop-ins and environment files, would fail without the images.
    async fn is_essential(&self, request: &ImageRequest) -> bool {
        let Ok(mut text) = query("systemctl", &["cat", "--", &request.unit]).await else { return true };
        for variable in &self.environment {
            text = text.replace(&format!("Environment={variable}\n"), "");
        }
        let read = |path: &str| {
            let path = Some(Path::new(path)).filter(|path| path.is_file())?;
            read_text_at_most(path, ENVIRONMENT_BYTES_MAX).ok()
        };
        images(&request.unit, &text).as_ref() == Some(&request.images)
            && needs_images_to_start(&request.unit, &text, read)
    }

    /// An image that the machine already has needs no registry.
    async fn pull(&self, image: &Image) -> anyhow::Result<()> {
        if self.content.is_some() {
            return Err(local_image::missing(&image.reference));
        }
        tracing::info!("pulling {}", image.reference);
        let variables = self.environment.iter().map(String::as_str);
        let line: Vec<&str> = variables.chain([image.engine.as_str(), "pull", &image.reference]).collect();
        let Err(error) = program::run("env", &line, PULL_TIMEOUT).await else { return Ok(()) };
        // The long paths would push the engine's message beyond the length of a detail.
        let command = format!("{} pull {}", image.engine, image.reference);
        let message = causes(&error).replacen(&format!("env {}", line.join(" ")), &command, 1);
        tracing::warn!("{message}");
        image_id(&image.engine, &image.reference).await.map(drop).ok_or_else(|| anyhow!(message))
    }
}

pub(super) async fn image_id(engine: &str, reference: &str) -> Option<String> {
    let output = query(engine, &["inspect", "--type=image", "--format={{.Id}}", "--", reference]).await;
    output.ok().map(|id| id.trim().to_owned())
}

async fn is_engine_up(image: &Image) -> bool {
    query(&image.engine, &["version"]).await.is_ok()
}

async fn until_present(image: &Image) {
    while image_id(&image.engine, &image.reference).await.is_none() {
        sleep(HEARTBEAT_INTERVAL).await;
    }
}
