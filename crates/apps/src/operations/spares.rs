//! Pulls each image on a spare machine, so that a replica can move while the registry is down.

use corediscover_catalog::schedule::rows::Drain;
use corediscover_host::hint::causes;

use super::Reporter;
use super::connection::Completion;
use super::images::Images;
use super::remote::Remote;
use super::revision::Checked;
use crate::model::target::Service;

/// A failure is only a warning, because the deployment itself does not need the image there.
pub(super) fn pull(
    remote: &Remote<'_>,
    checked: &Checked,
    images: &mut Images<'_>,
    reporter: &mut Reporter<'_>,
) {
    let (Checked { request, snapshot, plan, .. }, overview) = (checked, &checked.snapshot.overview);
    // During an adoption, a pull would prolong the outage. The adopted machine has all images already.
    let is_adoption = request.adoption.is_some();
    for (name, Service { state, description, .. }) in &request.target.services {
        let (image, rules) = (&description.image, &description.rules);
        let needs_spare = !rules.pinned && ((!rules.global && !description.is_job) || is_adoption);
        if !image.has_digest() || !needs_spare || state.replicas == 0 || !plan.services.contains_key(name) {
            continue;
        }
        let mut machines = Vec::from_iter(remote.nodes(overview));
        machines.retain(|(node, _)| {
            overview.machines[node].drain == Drain::Off && snapshot.meets_constraints(description, node)
        });
        let is_reported = |node: &String| {
            overview.inventories.get(node).is_some_and(|one| one.images.contains(&image.reference))
        };
        machines.sort_by_key(|(node, _)| !is_reported(node));
        let mut needed = match description.is_one_per_machine {
            _ if is_adoption => u32::MAX,
            true => state.replicas.saturating_add(1),
            false => 2,
        };
        for (node, host) in machines {
            if needed == 0 {
                break;
            }
            let mut pull = || {
                if is_reported(&node) || host.inspect_image(&image.reference).is_ok() {
                    return Ok(Completion::Succeeded);
                }
                reporter.line(&format!("pulling {} on {node}", image.source));
                host.pull(
                    &image.reference,
                    images.platform(name),
                    images.docker_config(image.login.as_deref())?.as_deref(),
                )
            };
            match pull() {
                Ok(Completion::Succeeded) => needed -= 1,
                Ok(Completion::Failed(error)) | Err(error) => {
                    reporter.console.note(&format!(
                        "warning: {node} cannot pull {}, so {name} may need the registry if a machine fails: {}",
                        image.source,
                        causes(&error)
                    ));
                    break;
                }
            }
        }
    }
}
