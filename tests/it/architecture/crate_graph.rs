//! Keeps the chains of crates short. Cargo compiles a chain one crate after the other, however many cores there are.

use std::collections::BTreeMap;
use std::fs;

/// Each pair is a crate, and one that it must not depend on, directly or through others.
const FORBIDDEN: [(&str, &str); 3] = [("host", "catalog"), ("doctor", "agent"), ("proxy", "provision")];

/// For each of our crates, those that it needs in order to compile. The names are those of their directories.
type Graph = BTreeMap<String, Vec<String>>;

#[test]
fn crates_do_not_depend_on_those_that_would_lengthen_the_build() {
    let graph = graph();
    assert!(chain(&graph, "doctor", "base").is_some(), "the manifests were not understood: {graph:?}");
    for (from, to) in FORBIDDEN {
        assert!(graph.contains_key(to), "the crate {to} is gone");
        assert_eq!(chain(&graph, from, to), None, "move what {from} needs of {to} into a crate below both");
    }
}

#[test]
fn indirect_dependency_is_reported_with_its_chain() {
    let graph: Graph = [("a", vec!["b", "c"]), ("b", vec![]), ("c", vec!["d"]), ("d", vec![])]
        .map(|(name, needs)| (name.to_owned(), needs.into_iter().map(str::to_owned).collect()))
        .into();
    assert_eq!(chain(&graph, "a", "d").as_deref(), Some("a -> c -> d"));
    assert_eq!(chain(&graph, "b", "d"), None);
}

fn chain(graph: &Graph, from: &str, to: &str) -> Option<String> {
    if from == to {
        return Some(to.to_owned());
    }
    graph[from].iter().find_map(|next| chain(graph, next, to)).map(|rest| format!("{from} -> {rest}"))
}

fn graph() -> Graph {
    let mut graph = Graph::new();
    for entry in fs::read_dir("crates").unwrap().map(Result::unwrap) {
        let manifest: toml::Table =
            fs::read_to_string(entry.path().join("Cargo.toml")).unwrap().parse().unwrap();
        let tables = ["dependencies", "build-dependencies"].map(|key| manifest.get(key)?.as_table());
        let names = tables.into_iter().flatten().flat_map(toml::Table::keys);
        let own = names.filter_map(|name| name.strip_prefix("corediscover-")).map(str::to_owned);
        graph.insert(entry.file_name().into_string().unwrap(), own.collect());
    }
    graph
}
