//! Pulls container images, or waits until a unit has pulled them.

use std::time::Duration;

use corediscover_catalog::schedule::HEARTBEAT_INTERVAL;
use corediscover_host::program;
use tokio::time::{sleep, timeout};

use super::jobs::query;
use crate::model::executor::{Image, ImageRequest};

const PULL_TIMEOUT: Duration = Duration::from_hours(1);
/// The wait has a limit, because a drop-in can make the unit use another image or engine.
const WAIT_MAX: Duration = Duration::from_mins(1);

pub(super) async fn obtain(request: ImageRequest) -> anyhow::Result<()> {
    for image in &request.images {
        if request.must_pull {
            pull(image).await?;
        } else {
            timeout(WAIT_MAX, until_present(image)).await?;
        }
    }
    Ok(())
}

async fn is_present(image: &Image) -> bool {
    query(&image.engine, &["inspect", "--type=image", "--format={{.Id}}", &image.reference]).await.is_ok()
}

async fn until_present(image: &Image) {
    while !is_present(image).await {
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

/// An image that the machine already has needs no registry.
async fn pull(image: &Image) -> anyhow::Result<()> {
    if !image.is_always_pulled && is_present(image).await {
        return Ok(());
    }
    tracing::info!("pulling {}", image.reference);
    let result = program::run(&image.engine, &["pull", &image.reference], PULL_TIMEOUT).await;
    if let Err(error) = result {
        tracing::warn!("{error:#}");
        if !is_present(image).await {
            return Err(error);
        }
    }
    Ok(())
}
