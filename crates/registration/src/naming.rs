//! Derives a container's services: their ports, names, ids and tags.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::container::facts::{Facts, Port, Protocol};
use corediscover_base::meta_limits::{
    META_KEY_BYTES_MAX, META_PAIRS_MAX, META_RESERVED_PREFIX, META_VALUE_BYTES_MAX,
};

use crate::address::{Publication, address, is_reachable, publication, shares_the_machines};
use crate::application;
use crate::check_keys;
use crate::checks::{Target, check_of};
use crate::drain::{hidden, wanted_drain};
use crate::metadata::{Metadata, is_no, names_a_service};
use crate::network;
use crate::remark::Remark;
use crate::rules::Rules;
use crate::service::{DesiredService, META_CONTAINER, META_HOSTNAME, META_OWNER, Service};

/// Label with the service's name in its compose file.
const COMPOSE_SERVICE_LABEL: &str = "com.docker.compose.service";
/// Label that holds the Swarm service name, which is prefixed with the stack name.
const SWARM_SERVICE_LABEL: &str = "com.docker.swarm.service.name";
/// Label with the name of the stack.
const SWARM_STACK_LABEL: &str = "com.docker.stack.namespace";

/// The services of one container, and remarks for the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reading {
    /// The services, by port.
    pub services: Vec<DesiredService>,
    /// Reasons why a port or setting was not registered as configured.
    pub remarks: Vec<Remark>,
}

/// Returns the services of all containers by ID, and the remarks with their containers' short IDs. If two
/// services have the same ID, the most recently started container takes precedence, and within one container
/// the first port.
pub fn wanted(
    containers: &[Facts],
    rules: &Rules,
) -> (BTreeMap<String, DesiredService>, BTreeSet<(String, Remark)>) {
    let mut services: BTreeMap<String, (Port, DesiredService)> = BTreeMap::new();
    let mut remarks = BTreeSet::new();
    for facts in containers {
        let (found, new_remarks) = read_with_ports(facts, rules);
        remarks.extend(new_remarks.into_iter().map(|remark| (facts.short_id().to_owned(), remark)));
        for (port, new) in found {
            let id = new.service.id.clone();
            let loser = match services.get(&id) {
                Some((_, held)) if !is_newer(&new, held) => Some((port, new)),
                _ => services.insert(id.clone(), (port, new)),
            };
            if let Some((port, loser)) = loser {
                remarks.insert((loser.container, Remark::SameId { port, id }));
            }
        }
    }
    (services.into_iter().map(|(id, (_, wanted))| (id, wanted)).collect(), remarks)
}

fn is_newer(new: &DesiredService, held: &DesiredService) -> bool {
    new.container != held.container && (&new.started_at, &new.container) > (&held.started_at, &held.container)
}

/// Returns the services of one container. A container has services only while it is running, paused or
/// stopping.
pub fn read(facts: &Facts, rules: &Rules) -> Reading {
    let (services, remarks) = read_with_ports(facts, rules);
    Reading { services: services.into_iter().map(|(_, wanted)| wanted).collect(), remarks }
}

pub(crate) fn read_with_ports(facts: &Facts, rules: &Rules) -> (Vec<(Port, DesiredService)>, Vec<Remark>) {
    let mut remarks = Vec::new();
    if !facts.state.offers_services() {
        return (Vec::new(), remarks);
    }
    if let Some(services) = application::services(facts, rules) {
        return (services, remarks);
    }
    if rules.explicit && !names_a_service(facts) {
        return (Vec::new(), vec![Remark::NotNamed]);
    }
    let all: BTreeSet<Port> = facts.exposed.iter().chain(facts.published.keys()).copied().collect();
    if all.is_empty() {
        return (Vec::new(), vec![Remark::NoPorts]);
    }
    let mut offered = Vec::new();
    for port in all {
        match publication(facts, rules, port) {
            Publication::None if !rules.internal => remarks.push(Remark::NotPublished(port)),
            publication => offered.push((port, publication)),
        }
    }
    let is_group = offered.len() > 1;
    let mut services = Vec::new();
    for (port, publication) in offered {
        match service(facts, rules, port, &publication, is_group, &mut remarks) {
            Ok(wanted) => services.push((port, wanted)),
            Err(remark) => remarks.push(remark),
        }
    }
    remarks.extend(check_keys::unused(facts, &services));
    (services, remarks)
}

fn service(
    facts: &Facts,
    rules: &Rules,
    port: Port,
    publication: &Publication<'_>,
    is_group: bool,
    remarks: &mut Vec<Remark>,
) -> Result<DesiredService, Remark> {
    let metadata = Metadata::of(facts, port);
    if let Some(value) = metadata.get("ignore") {
        if !is_no(value) {
            return Err(Remark::Asked(port));
        }
        remarks.push(Remark::NotIgnored(port));
    }
    let number = match publication {
        Publication::At(binding) if !rules.internal => binding.port,
        _ => port.number,
    };
    let hidden = hidden(facts, wanted_drain(&metadata, rules.drain, remarks), port)?;
    let requested = metadata.get("network");
    let address = network::address(facts, requested, remarks)
        .map_or_else(|| address(facts, rules, publication, requested), str::to_owned);
    if address.is_empty() && rules.internal && !shares_the_machines(&facts.network) {
        return Err(Remark::NoOwnAddress(port));
    }
    if !is_reachable(&address, rules) {
        return Err(Remark::Unreachable { port, address });
    }
    let name = name(facts, &metadata, port, is_group).ok_or(Remark::NoName(port))?;
    let id = metadata.get("id").map_or_else(|| id(facts, rules, port), str::to_owned);
    for (key, value) in [("SERVICE_ID", &id), ("SERVICE_NAME", &name)] {
        if value.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(Remark::DotSegment { port, key, value: value.clone() });
        }
    }
    let target = Target { address: &address, port: number, exposed: port, container: facts.short_id() };
    let check = check_of(&metadata, target, remarks)?;
    let service = Service {
        id,
        name,
        tags: tags(facts, &metadata, rules, port),
        port: number,
        address,
        meta: meta(facts, rules, &metadata, remarks),
        check,
        has_health: facts.health.is_some(),
    };
    Ok(DesiredService {
        service,
        health: facts.health.clone(),
        hidden,
        container: facts.short_id().to_owned(),
        started_at: facts.started_at.clone(),
    })
}

pub(crate) fn id(facts: &Facts, rules: &Rules, port: Port) -> String {
    let id = format!("{}:{}:{}", rules.hostname, facts.name, port.number);
    match port.protocol {
        Protocol::Tcp => id,
        Protocol::Udp | Protocol::Sctp => format!("{id}:{}", port.protocol.as_str()),
    }
}

/// Derives the service name for a port. Returns `None` if the container was started from an untagged image by
/// ID and no key or label provides a name.
fn name(facts: &Facts, metadata: &Metadata, port: Port, is_group: bool) -> Option<String> {
    let given = metadata.get("name");
    let name = given
        .or_else(|| image_name(&facts.image))
        .or_else(|| name_in_file(facts))
        .or_else(|| facts.image_tags.iter().find_map(|tag| image_name(tag)))?;
    let is_for_this_port = given.is_some() && metadata.is_port_specific("name");
    Some(if is_group && !is_for_this_port { format!("{name}-{}", port.number) } else { name.to_owned() })
}

/// Returns the container's service name from its Compose or stack file.
fn name_in_file(facts: &Facts) -> Option<&str> {
    let label = |name: &str| facts.labels.get(name).map(String::as_str).filter(|text| !text.is_empty());
    label(COMPOSE_SERVICE_LABEL).or_else(|| {
        let whole = label(SWARM_SERVICE_LABEL)?;
        let in_stack =
            label(SWARM_STACK_LABEL).and_then(|stack| whole.strip_prefix(stack)?.strip_prefix('_'));
        Some(in_stack.unwrap_or(whole))
    })
}

/// The names that the services of a container have, or would have if they were registered.
pub fn names(facts: &Facts) -> BTreeSet<String> {
    let mut ports: BTreeSet<Port> = facts.exposed.iter().chain(facts.published.keys()).copied().collect();
    if ports.is_empty() {
        // Port 0 has no port-specific keys, so it yields the name that applies to all ports.
        ports.insert(Port { number: 0, protocol: Protocol::Tcp });
    }
    let of_port = |port: Port| {
        let metadata = Metadata::of(facts, port);
        [false, true].map(|is_group| name(facts, &metadata, port, is_group))
    };
    ports.into_iter().flat_map(of_port).flatten().collect()
}

/// The last part of the image's path, without tag and digest.
fn image_name(image: &str) -> Option<&str> {
    let base = image.rsplit('/').next().unwrap_or(image);
    base.split([':', '@']).next().filter(|name| !name.is_empty())
}

fn tags(facts: &Facts, metadata: &Metadata, rules: &Rules, port: Port) -> Vec<String> {
    let mut own = split_tags(metadata.get("tags").unwrap_or_default());
    let mut common = rules.tags.clone();
    if rules.compat.tags_reversed {
        own.reverse();
        common.reverse();
    }
    own.extend(common);
    own.retain(|tag| !tag.eq_ignore_ascii_case(application::TAG));
    if port.protocol == Protocol::Udp {
        own.push("udp".to_owned());
    }
    if network::is_member(facts) {
        network::hide_from_proxy(&mut own);
    }
    own
}

/// Splits a comma-separated list. `\,` is a comma within a tag. Tags are trimmed, and empty ones are dropped.
pub fn split_tags(list: &str) -> Vec<String> {
    let mut tags = vec![String::new()];
    let mut characters = list.chars().peekable();
    while let Some(character) = characters.next() {
        let tag = tags.last_mut().expect("`tags` is never empty");
        match character {
            '\\' if characters.peek() == Some(&',') => tag.extend(characters.next()),
            ',' => tags.push(String::new()),
            other => tag.push(other),
        }
    }
    tags.iter().map(|tag| tag.trim().to_owned()).filter(|tag| !tag.is_empty()).collect()
}

fn meta(
    facts: &Facts,
    rules: &Rules,
    metadata: &Metadata,
    remarks: &mut Vec<Remark>,
) -> BTreeMap<String, String> {
    let mut meta = BTreeMap::from([
        (META_OWNER.to_owned(), rules.owner.clone()),
        (META_HOSTNAME.to_owned(), rules.hostname.clone()),
        (META_CONTAINER.to_owned(), facts.short_id().to_owned()),
    ]);
    meta.extend(network::meta(facts));
    for (key, value) in metadata.iter() {
        let is_ours =
            matches!(key, "id" | "name" | "tags" | "ignore" | META_OWNER | META_HOSTNAME | META_CONTAINER);
        if is_ours || key.starts_with("check_") {
            continue;
        }
        let refused = if key.len() > META_KEY_BYTES_MAX {
            Some("keys are limited to 128 characters")
        } else if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            Some("keys may contain only letters, digits, `-` and `_`")
        } else if key.starts_with(META_RESERVED_PREFIX) {
            Some("the prefix `consul-` is reserved")
        } else if key.starts_with(network::META_PREFIX) {
            Some("the prefix `corediscover-network-` is reserved")
        } else if value.len() > META_VALUE_BYTES_MAX {
            Some("values are limited to 512 characters")
        } else if meta.len() >= META_PAIRS_MAX {
            Some("a service is limited to 64 metadata pairs")
        } else {
            None
        };
        if let Some(reason) = refused {
            let remark = Remark::Meta { key: key.to_owned(), reason };
            if !remarks.contains(&remark) {
                remarks.push(remark);
            }
            continue;
        }
        meta.insert(key.to_owned(), value.to_owned());
    }
    meta
}

#[cfg(test)]
mod tests {
    use corediscover_base::container::facts::{Binding, Facts};

    use super::{image_name, names, read, split_tags, wanted};
    use crate::rules::Rules;

    #[test]
    fn the_service_name_is_the_last_part_of_the_image_without_tag() {
        for (image, name) in [
            ("a/b/redis:3", "redis"),
            ("localhost:5000/a/b", "b"),
            ("nginx", "nginx"),
            ("repo/x@sha256:abcd", "x"),
            ("repo/x:1@sha256:abcd", "x"),
        ] {
            assert_eq!(image_name(image), Some(name), "{image}");
        }
        assert_eq!(image_name(""), None);
    }

    #[test]
    fn a_tag_may_contain_an_escaped_comma() {
        assert_eq!(split_tags(r"a,b\,c,,d\e,"), ["a", "b,c", r"d\e"]);
        assert_eq!(split_tags(" master, v2 ,\n two words, "), ["master", "v2", "two words"]);
        std::assert_matches!(split_tags(" ")[..], []);
    }

    #[test]
    fn names_are_derived_even_without_published_ports() {
        let facts = Facts { image: "a/redis:7".to_owned(), ..Facts::default() };
        assert!(names(&facts).contains("redis"));
        let exposed = ["80/tcp".parse().unwrap(), "81/tcp".parse().unwrap()].into();
        let environment = vec!["SERVICE_81_NAME=admin".to_owned()];
        let names: Vec<String> = names(&Facts { environment, exposed, ..facts }).into_iter().collect();
        assert_eq!(names, ["admin", "redis", "redis-80"]);
    }

    fn container(id: &str, started_at: &str, service_id: &str) -> Facts {
        Facts {
            id: id.to_owned(),
            name: id.to_owned(),
            image: "web".to_owned(),
            started_at: started_at.to_owned(),
            environment: vec![format!("SERVICE_ID={service_id}")],
            published: [("80/tcp", 8000), ("81/tcp", 8001)]
                .into_iter()
                .map(|(port, number)| {
                    (port.parse().unwrap(), vec![Binding { address: String::new(), port: number }])
                })
                .collect(),
            ..Facts::default()
        }
    }

    #[test]
    fn duplicate_id_goes_to_the_newest_container_and_its_first_port() {
        let rules = Rules { machine_address: Some("10.0.0.1".to_owned()), ..Rules::default() };
        let containers = [container("new", "2026-01-02", "same"), container("old", "2026-01-01", "same")];
        let (services, remarks) = wanted(&containers, &rules);
        assert_eq!(services.len(), 1);
        assert_eq!((&*services["same"].container, services["same"].service.port), ("new", 8000));
        let remarks: Vec<String> = remarks.iter().map(|(id, remark)| format!("{id}: {remark}")).collect();
        assert_eq!(
            remarks,
            [
                "new: port 81/tcp: another service has the id same",
                "old: port 80/tcp: another service has the id same",
                "old: port 81/tcp: another service has the id same",
            ]
        );
    }

    proptest::proptest! {
        /// For any container, the registered services have a reachable address, and the result depends only on the input.
        #[test]
        fn unreachable_services_are_never_registered(
            binding in "(|0\\.0\\.0\\.0|::|127\\.0\\.0\\.1|10\\.0\\.0\\.9|::1|::ffff:127\\.0\\.0\\.1)",
            machine in proptest::option::of("(10\\.0\\.0\\.1|0\\.0\\.0\\.0|)"),
            internal: bool,
        ) {
            let mut facts = container("c", "1", "");
            for bindings in facts.published.values_mut() {
                bindings[0].address.clone_from(&binding);
            }
            let rules = Rules { machine_address: machine, internal, ..Rules::default() };
            let reading = read(&facts, &rules);
            assert_eq!(&reading, &read(&facts, &rules));
            assert_eq!(reading.services.len() + reading.remarks.len(), 2);
            for wanted in reading.services {
                assert!(wanted.service.address.starts_with("10."), "{wanted:?}");
            }
        }
    }
}
