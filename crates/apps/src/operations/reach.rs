//! Refuses a plan that would take replicas from a working machine because of the workstation's connection to it.

use corediscover_catalog::schedule::rows::Drain;
use corediscover_host::hint::fault;
use corediscover_scheduler::fleetctl::scheduled::is_online;

use super::remote::Remote;
use super::revision::Checked;

impl Checked {
    /// The scheduler places a replica only where its image and files are, and those arrive over SSH.
    pub(super) fn check_reach(&self, remote: &Remote<'_>) -> anyhow::Result<()> {
        let Self { request, plan, snapshot, .. } = self;
        let overview = &snapshot.overview;
        // A rollback sends nothing, so a connection would not change its result.
        let sends = request.runs_jobs;
        for (name, part) in plan.available().filter(|(_, part)| part.starts_replicas()) {
            let description = &request.target.services[name].description;
            if description.rules.pinned || description.is_job {
                continue;
            }
            let candidates = overview.machines.iter().filter(|(node, machine)| {
                is_online(overview, node)
                    && machine.drain == Drain::Off
                    && snapshot.meets_constraints(description, node)
            });
            for (node, _) in candidates {
                let reference = &description.image.reference;
                let lacks_image = sends
                    && description.image.is_pushed()
                    && overview
                        .inventories
                        .get(node)
                        .is_none_or(|inventory| !inventory.images.contains(reference));
                let has_replica =
                    part.obsolete.iter().any(|unit| overview.units[unit].copies.contains_key(node));
                let reason = match remote.connection.host(overview, node) {
                    None if lacks_image => "there is no SSH connection through which to send it the image",
                    None if sends && description.has_bundles => {
                        "there is no SSH connection through which to send it the files"
                    }
                    None if part.is_restricted() => {
                        "there is no SSH connection through which to check its paths and devices"
                    }
                    // The machine's report may lag behind the push.
                    Some(host) if lacks_image && has_replica && host.inspect_image(reference).is_err() => {
                        "it has not received the image"
                    }
                    _ => continue,
                };
                return Err(fault(
                    format!("{name} would not run on {node}, although that machine works, because {reason}"),
                    format!(
                        "fix the problem above, and repeat the command. To do without the machine, run `corediscover fleet drain {node}`"
                    ),
                ));
            }
        }
        Ok(())
    }
}
