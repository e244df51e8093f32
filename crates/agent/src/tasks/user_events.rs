//! Filters user events: an event applies to this agent if its filters match the node name, services and tags.

use std::sync::Arc;

use corediscover_agent_core::handle::AgentHandle;
use corediscover_base::regexp;
use corediscover_catalog::remote_exec;
use corediscover_catalog::state::Service;
use corediscover_gossip::UserEvent;

use super::remote_exec::Jobs;

/// Installs the filter that selects the events for this agent. `exec` announcements go to `jobs`; if that is
/// `None`, they are ignored.
pub(super) fn start(agent: &AgentHandle, jobs: Option<Jobs>) {
    let node = agent.identity.node_name.clone();
    // A weak reference avoids a cycle: the local state holds gossip, which holds this closure.
    let local = Arc::downgrade(&agent.local);
    agent.members.user_events().judge_with(move |event| {
        let services =
            || local.upgrade().map_or_else(Vec::new, |local| local.services().into_values().collect());
        let concerns = concerns(event, &node, services);
        tracing::debug!(name = event.name, id = %event.id, concerns, "received a user event");
        if event.name != remote_exec::EVENT {
            return concerns;
        }
        if concerns {
            submit_job(event, jobs.as_ref());
        }
        // As in Consul, `exec` events do not appear in the event list.
        false
    });
}

fn submit_job(event: &UserEvent, jobs: Option<&Jobs>) {
    let Some(jobs) = jobs else {
        tracing::info!(
            "ignoring an `exec` job: this agent's configuration does not set `disable_remote_exec = false`"
        );
        return;
    };
    match serde_json::from_slice(&event.payload) {
        Ok(job) => {
            if jobs.try_send(job).is_err() {
                tracing::warn!("dropping an `exec` job: the queue is full");
            }
        }
        Err(error) => tracing::warn!("cannot parse an `exec` job: {error}"),
    }
}

/// Whether the event's filters match. A pattern that this release cannot compile matches nothing. Each
/// pattern is compiled once, regardless of the number of services.
fn concerns(event: &UserEvent, node: &str, services: impl FnOnce() -> Vec<Arc<Service>>) -> bool {
    let matches_node = || regexp::compile(&event.node_filter).is_ok_and(|filter| filter.is_match(node));
    if !event.node_filter.is_empty() && !matches_node() {
        return false;
    }
    if event.service_filter.is_empty() {
        return true;
    }
    let (Ok(name), Ok(tag)) = (regexp::compile(&event.service_filter), regexp::compile(&event.tag_filter))
    else {
        return false;
    };
    services().iter().any(|service| {
        (name.is_match(&service.name) || name.is_match(&service.id))
            && (event.tag_filter.is_empty() || service.tags.iter().any(|own| tag.is_match(own)))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use corediscover_catalog::state::Service;
    use corediscover_gossip::UserEvent;

    use super::concerns;

    #[test]
    fn filters_match_the_node_a_service_and_a_tag_of_that_service() {
        let service = |id: &str, name: &str, tags: &[&str]| {
            let tags = tags.iter().map(|tag| (*tag).into()).collect();
            Arc::new(Service { id: id.into(), name: name.into(), tags, ..Service::default() })
        };
        let services = vec![service("web-1", "web", &["v1", "blue"]), service("db", "db", &["v9"])];
        for (node, name, tag, want) in [
            ("", "", "", true),
            ("rec1", "", "", true),
            ("^rec", "", "", true),
            ("^ec", "", "", false),
            ("[", "", "", false),
            ("", "^web$", "", true),
            ("", "web-1", "", true),
            ("", "cache", "", false),
            ("", "web", "v1", true),
            ("", "web", "v9", false),
            ("other", "web", "v1", false),
        ] {
            let [node_filter, service_filter, tag_filter] = [node, name, tag].map(str::to_owned);
            let event = UserEvent { node_filter, service_filter, tag_filter, ..UserEvent::default() };
            assert_eq!(concerns(&event, "rec1", || services.clone()), want, "{event:?}");
        }
    }
}
