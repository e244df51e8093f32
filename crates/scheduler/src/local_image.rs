//! Finds an image that was built or loaded on this machine by its content, because its tag may have moved to a later build.

use std::time::Duration;

use corediscover_host::hint::fault;
use corediscover_host::program;

use crate::model::inspection::Inspection;

const TIMEOUT: Duration = Duration::from_mins(1);
/// Keeps the output of one command small.
const IMAGES_PER_COMMAND: usize = 16;

/// Returns `reference` if it has the content, and otherwise the id of an image that has it.
pub async fn find(reference: &str, content: &str) -> anyhow::Result<String> {
    if among(&[reference], content).await.is_some() {
        return Ok(reference.to_owned());
    }
    let ids = program::run("docker", &["image", "ls", "--all", "--quiet"], TIMEOUT).await?;
    for ids in Vec::from_iter(ids.lines()).chunks(IMAGES_PER_COMMAND) {
        if let Some(id) = among(ids, content).await {
            return Ok(id);
        }
    }
    Err(missing(reference))
}

pub(crate) fn missing(reference: &str) -> anyhow::Error {
    fault(
        format!(
            "this machine lacks the image {reference} as it was deployed, and it did not come from a registry"
        ),
        "load that image here, or build it on your workstation and deploy again",
    )
}

/// The command line prints what the workstation has digested. It fails if an image is missing.
async fn among(names: &[&str], content: &str) -> Option<String> {
    let arguments = [&["image", "inspect", "--format={{json .}}", "--"], names].concat();
    let lines = program::run("docker", &arguments, TIMEOUT).await.ok()?;
    let mut found = lines.lines().filter_map(|line| serde_json::from_str::<Inspection>(line).ok());
    found.find(|inspection| inspection.has_content(content))?.id
}
