//! Suggests corrections for a name that does not resolve.

use corediscover_base::dns::{Name, RecordType};
use corediscover_catalog::state::tables::prepared_queries::PreparedQueries;

use super::Facts;
use super::report::Suggestion;
use crate::model::{Question, Target};

/// Maximum number of suggestions for one name.
const SUGGESTIONS_MAX: usize = 3;
/// The keywords that go between a name and the domain.
const WORDS: [&str; 3] = ["service", "node", "query"];

/// Suggests names for `requested`, which parses to `target`.
pub(super) fn suggest(facts: &Facts<'_>, requested: &str, target: &Target) -> Vec<Suggestion> {
    let labels = labels_of(requested);
    if let Some(found) = misplaced_domain(facts, &labels) {
        return vec![found];
    }
    let mut found = match target {
        Target::Service { name, tag } => of_service(facts, name, tag.as_deref()),
        Target::Node(name) | Target::Query(name) => of_other_kind(facts, name),
        Target::Connect(_) => Vec::new(),
        _ => wrong_form(facts, &labels),
    };
    found.truncate(SUGGESTIONS_MAX);
    found
}

/// Whether the domain appears in the middle of the name.
pub(super) fn has_domain_inside(facts: &Facts<'_>, requested: &str) -> bool {
    misplaced_domain(facts, &labels_of(requested)).is_some()
}

fn suggestion(name: String, why: impl Into<String>) -> Suggestion {
    Suggestion { name, why: why.into() }
}

/// Returns the domain as a string, without its final dot.
pub(super) fn domain(facts: &Facts<'_>) -> String {
    facts.view.zones.primary.to_string().trim_end_matches('.').to_lowercase()
}

fn labels_of(name: &str) -> Vec<String> {
    name.trim_end_matches('.').split('.').map(str::to_lowercase).collect()
}

fn target_of(facts: &Facts<'_>, name: &str) -> Option<Target> {
    let name: Name = name.parse().ok()?;
    Some(Question::parse(&name, RecordType::ANY, facts.view.zones).target)
}

fn has_service(facts: &Facts<'_>, name: &str) -> bool {
    facts.view.catalog.service(name).is_some()
}

fn has_query(facts: &Facts<'_>, name: &str) -> bool {
    let mut queries = facts.view.catalog.table::<PreparedQueries>().all();
    !name.is_empty() && queries.any(|query| query.name.eq_ignore_ascii_case(name))
}

/// Whether a full DNS name refers to an existing service, node or query, healthy or not.
fn exists(facts: &Facts<'_>, name: &str) -> bool {
    match target_of(facts, name) {
        Some(Target::Service { name, .. }) => has_service(facts, &name),
        Some(Target::Node(name)) => facts.view.catalog.node(&name).is_some(),
        Some(Target::Query(name)) => has_query(facts, &name),
        _ => false,
    }
}

/// Detects labels after the domain: `web.service.consul.consul`, or a search domain that a resolver has
/// appended.
fn misplaced_domain(facts: &Facts<'_>, labels: &[String]) -> Option<Suggestion> {
    let parts = labels_of(&domain(facts));
    let ends = (parts.len() + 1..labels.len()).find(|end| labels[..*end].ends_with(&parts))?;
    let name = labels[..ends].join(".");
    let is_whole = matches!(
        target_of(facts, &name),
        Some(Target::Service { .. } | Target::Node(_) | Target::Query(_) | Target::Address(_))
    );
    let why = if labels.ends_with(&parts) {
        "the domain appears twice".to_owned()
    } else {
        format!(
            "`{}` follows the domain; resolvers append a search domain unless the name ends with a dot",
            labels[ends..].join(".")
        )
    };
    is_whole.then(|| suggestion(name, why))
}

/// Suggests names for a service that does not exist, or that has no instance with this tag.
fn of_service(facts: &Facts<'_>, name: &str, tag: Option<&str>) -> Vec<Suggestion> {
    let domain = domain(facts);
    let whole = |first: &str| format!("{first}.service.{domain}");
    if has_service(facts, name) {
        let Some(tag) = tag else { return Vec::new() };
        let instances = facts.view.catalog.instances(name);
        let mut tags: Vec<&str> =
            instances.flat_map(|instance| instance.service.tags.iter().map(String::as_str)).collect();
        if tags.iter().any(|own| own.eq_ignore_ascii_case(tag)) {
            return Vec::new();
        }
        tags.sort_unstable();
        tags.dedup();
        let mut found: Vec<Suggestion> = similar(tag, tags.into_iter())
            .into_iter()
            .map(|(near, _)| suggestion(whole(&format!("{near}.{name}")), "there is a similar tag"))
            .collect();
        found.push(suggestion(whole(name), format!("no instance has the tag `{tag}`")));
        return found;
    }
    if let Some(service) = tag.filter(|tag| has_service(facts, tag)) {
        let has_tag = facts.view.catalog.instances(service).any(|instance| instance.has_tag(name));
        let meant = if has_tag { whole(&format!("{name}.{service}")) } else { whole(service) };
        return vec![suggestion(meant, "the tag must come before the service name")];
    }
    of_other_kind(facts, name)
}

/// Suggests objects of another kind with this name, or else services and nodes with a similar name.
fn of_other_kind(facts: &Facts<'_>, name: &str) -> Vec<Suggestion> {
    let (catalog, domain) = (facts.view.catalog, domain(facts));
    let mut found = Vec::new();
    if has_service(facts, name) {
        found.push(suggestion(format!("{name}.service.{domain}"), format!("`{name}` is a service")));
    }
    if let Some(row) = catalog.node(name) {
        found.push(suggestion(format!("{}.node.{domain}", row.node.node), format!("`{name}` is a machine")));
    }
    if has_query(facts, name) {
        found.push(suggestion(format!("{name}.query.{domain}"), format!("`{name}` is a prepared query")));
    }
    if found.is_empty() {
        let services = similar(name, catalog.services().map(|row| &*row.name));
        found.extend(
            services.into_iter().map(|(near, why)| suggestion(format!("{near}.service.{domain}"), why)),
        );
        let nodes = similar(name, catalog.nodes().map(|row| row.node.node.as_str()));
        found.extend(nodes.into_iter().map(|(near, why)| suggestion(format!("{near}.node.{domain}"), why)));
    }
    found
}

/// Suggests corrections for a malformed name by undoing common mistakes. Only names that exist are suggested.
fn wrong_form(facts: &Facts<'_>, labels: &[String]) -> Vec<Suggestion> {
    let domain = domain(facts);
    let parts = labels_of(&domain);
    let is_in_domain = labels.ends_with(&parts);
    let rest = if is_in_domain { &labels[..labels.len() - parts.len()] } else { labels };
    let inner = rest.join(".");
    let mut forms: Vec<(String, String)> = Vec::new();
    if !is_in_domain {
        forms.push((format!("{inner}.{domain}"), format!("the domain `{domain}` is missing")));
    }
    if let Some(at) = rest.iter().rposition(|label| WORDS.contains(&label.as_str())) {
        let (word, after) = (&rest[at], &rest[at + 1..]);
        let own = &facts.view.zones.datacenter;
        if at > 0 && !after.is_empty() {
            let why = format!("there is no datacenter `{}`; this one is `{own}`", after.join("."));
            forms.push((format!("{}.{domain}", rest[..=at].join(".")), why));
        } else {
            let why = format!("`{word}` must come after the name");
            forms.push((format!("{}.{word}.{domain}", after.join(".")), why));
        }
    } else {
        let with_word = |word: &&str| {
            (format!("{inner}.{word}.{domain}"), format!("the word `{word}` is missing before the domain"))
        };
        forms.extend(WORDS.iter().map(with_word));
    }
    forms
        .into_iter()
        .filter(|(name, _)| exists(facts, name))
        .map(|(name, why)| suggestion(name, why))
        .collect()
}

/// Returns the names that are similar to `requested`, closest first, each with a description of the difference.
fn similar<'a>(requested: &str, names: impl Iterator<Item = &'a str>) -> Vec<(&'a str, &'static str)> {
    let plain = |name: &str| name.to_lowercase().replace('_', "-");
    let is_port = |end: &str| end.strip_prefix('-').is_some_and(|port| port.parse::<u16>().is_ok());
    let wanted = plain(requested);
    // Allow up to a third of the characters to differ; beyond that it is a different word.
    let distance_max = wanted.chars().count() / 3;
    let compared = names.filter_map(|name| {
        let near = plain(name);
        if near == wanted {
            return Some((0, name, "the name differs only in hyphens and underscores"));
        }
        if near.strip_prefix(&wanted).is_some_and(is_port) {
            return Some((1, name, "a container with several ports has one service per port"));
        }
        // The edit distance is at least the difference in length, so skip the quadratic computation if that
        // is already too large.
        if near.chars().count().abs_diff(wanted.chars().count()) > distance_max {
            return None;
        }
        let distance = strsim::osa_distance(&wanted, &near);
        (distance <= distance_max).then_some((distance, name, "there is a similar name"))
    });
    let mut found: Vec<(usize, &str, &str)> = compared.collect();
    found.sort_unstable();
    found.into_iter().map(|(_, name, why)| (name, why)).collect()
}
