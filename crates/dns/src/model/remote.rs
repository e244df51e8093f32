//! Answers questions about other datacenters, from rows that the agent has fetched.

use corediscover_base::dns::Answer;
use corediscover_base::duration;
use corediscover_base::shuffle::shuffle;
use corediscover_catalog::state::NodeRow;

use super::answer::{has_tag_below, nothing, of_instances, of_node};
use super::policy::seconds;
use super::question::is_keyword;
use super::{Question, Target, View, is_healthy};

/// The label in the position of the datacenter, in lower case, if the name means nothing in the local datacenter.
pub fn datacenter_in(question: &Question) -> Option<String> {
    if question.target != Target::Nothing {
        return None;
    }
    let labels: Vec<&[u8]> =
        question.name.labels().take(question.name.label_count() - question.zone.label_count()).collect();
    let label = match labels[..] {
        [.., name, word] if word.eq_ignore_ascii_case(b"dc") && !is_keyword(name) => name,
        _ => labels.last()?,
    };
    Some(std::str::from_utf8(label).ok()?.to_ascii_lowercase())
}

/// Answers a question for a node, a service or a prepared query. The zones of `view` must name the datacenter of
/// the rows. `query_ttl` is the TTL of the prepared query, if it has one.
pub fn answer_remote(view: &View<'_>, question: &Question, rows: &[NodeRow], query_ttl: &str) -> Answer {
    let mut instances: Vec<_> = rows.iter().flat_map(NodeRow::instances).collect();
    let has_names_below = match (&question.target, rows.first()) {
        (Target::Node(_), Some(row)) => return of_node(view, question, row, question.kind, 0),
        (Target::Service { tag: Some(tag), .. }, _) => {
            let has_names_below = instances.iter().any(|instance| has_tag_below(instance, tag));
            instances.retain(|instance| instance.has_tag(tag));
            has_names_below
        }
        (Target::Service { name, .. } | Target::Query(name), _) => name.starts_with('_'),
        (Target::Connect(_), _) => {
            instances.retain(|instance| instance.service.mesh.is_native());
            false
        }
        _ => false,
    };
    // A prepared query has already applied its own health rules.
    instances.retain(|instance| matches!(question.target, Target::Query(_)) || is_healthy(view, instance));
    shuffle(&mut instances, view.seed);
    let Some(first) = instances.first() else { return nothing(view, question, has_names_below) };
    let ttl = duration::parse_positive(query_ttl)
        .map_or_else(|_| view.policy.ttl_of_service(&first.service.name), seconds);
    of_instances(view, question, &instances, ttl, 0)
}
