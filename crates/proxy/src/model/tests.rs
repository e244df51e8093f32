//! Fixtures shared by the tests of the proxy's model.

use super::{Groups, Instance, Services, Settings};

pub(super) fn settings() -> Settings {
    Settings {
        domains: Vec::new(),
        only_tag: None,
        bind: vec![[0, 0, 0, 0].into()],
        http_port: 80,
        https_port: 443,
        certificate: None,
        only_https: false,
        accept_proxy: false,
        resends: true,
        stats: ([127, 0, 0, 1], 1936).into(),
    }
}

/// A healthy instance on the node `m1`.
pub(super) fn instance(id: &str, port: u16) -> Instance {
    let (node, address) = ("m1".to_owned(), "10.0.0.1".to_owned());
    Instance {
        node,
        id: id.to_owned(),
        address,
        port,
        tags: Vec::new(),
        healthy: true,
        only_agent_failed: false,
    }
}

/// An instance with these tags.
pub(super) fn tagged(tags: &[&str]) -> Instance {
    Instance { tags: tags.iter().map(|tag| (*tag).to_owned()).collect(), ..instance("tagged", 80) }
}

pub(super) fn services(all: &[(&str, Vec<Instance>)]) -> Services {
    all.iter().map(|(name, instances)| ((*name).to_owned(), instances.clone().into())).collect()
}

/// Names of the groups with their URLs.
pub(super) fn urls(groups: &Groups) -> Vec<String> {
    let urls = |name: &String| groups[name].urls.iter().cloned().collect::<Vec<_>>().join(" ");
    groups.keys().map(|name| format!("{name}: {}", urls(name))).collect()
}
