//! Generates docs/configuration-keys.md, and checks its descriptions against the agent's parser.

mod descriptions;
mod values;

use corediscover_agent_config::{Dialect, Fragment, KEYS, Settings, parse_file};
use corediscover_base::configuration::table::Support;
use corediscover_catalog::api::check_definition::CHECK;
use corediscover_catalog::api::service_definition::SERVICE;
use serde_json::json;

use self::descriptions::{Descriptions, Values, keys_with};

#[track_caller]
fn assert_no_mismatches(mismatches: &[String]) {
    assert!(mismatches.is_empty(), "the descriptions do not match the parser:\n{}", mismatches.join("\n"));
}

/// Parses a JSON file that contains `values` as nested objects.
fn parse(values: Values) -> anyhow::Result<Fragment> {
    let mut file = json!({});
    for (path, value) in values {
        *path.split('.').fold(&mut file, |object, name| &mut object[name]) = value;
    }
    parse_file("test.json", Dialect::Json, &file.to_string())
}

/// Returns the described fields of `block`, or the top-level keys for `None`.
fn described_names(block: Option<&str>) -> Vec<String> {
    let groups = Descriptions::load().groups.into_iter().filter(|group| group.block.as_deref() == block);
    groups.flat_map(|group| group.keys).flat_map(|key| key.names).collect()
}

#[test]
fn page_is_current() {
    super::assert_current("configuration-keys", &Descriptions::load().page());
}

#[test]
fn hcl_and_json_examples_are_equivalent() {
    let introduction = Descriptions::load().introduction;
    let [hcl, json] = [("```hcl", Dialect::Hcl), ("```json", Dialect::Json)].map(|(fence, dialect)| {
        let (_, rest) = introduction.split_once(fence).unwrap();
        parse_file("example", dialect, rest.split_once("```").unwrap().0).unwrap()
    });
    assert_eq!(hcl, json);
}

#[test]
fn exactly_the_working_keys_are_described() {
    let (described, working) = (described_names(None), keys_with(Support::Works));
    let surplus = described.iter().filter(|name| !working.contains(name));
    let mut mismatches: Vec<String> = surplus.map(|name| format!("{name} is not a working key")).collect();
    for name in &working {
        let count = described.iter().filter(|other| *other == name).count();
        if count != 1 {
            mismatches.push(format!("{name} appears {count} times in keys.yaml"));
        }
    }
    assert_no_mismatches(&mismatches);
}

#[test]
fn keys_described_as_ignored_have_no_effect() {
    let ignored = keys_with(Support::NoEffect);
    let described = Descriptions::load().ignored.into_iter().flat_map(|keys| keys.names);
    assert_no_mismatches(&described.filter(|name| !ignored.contains(name)).collect::<Vec<_>>());
}

#[test]
fn every_service_and_check_field_is_described() {
    let mut mismatches = Vec::new();
    for (block, table) in [("service", &SERVICE), ("check", &CHECK)] {
        let paths = described_names(Some(block));
        for field in table.names {
            if !paths.iter().any(|path| table.name_of(path.split('.').next().unwrap()) == Some(*field)) {
                mismatches.push(format!("keys.yaml lacks the {block} field {field}"));
            }
        }
    }
    assert_no_mismatches(&mismatches);
}

/// Parses `key` with values of every type. Returns the accepted configurations and the errors.
fn parse_with_every_type(key: &str) -> (Vec<Fragment>, Vec<String>) {
    let values = [
        json!("x"),
        json!("10s"),
        json!("deny"),
        json!(1),
        json!(-1),
        json!(true),
        json!({ "name": "web" }),
        json!({ "name": "web", "ttl": "10s" }),
        json!({ "web": "10s" }),
        json!({ "type": "nodes", "args": "true" }),
    ];
    let (mut accepted, mut errors) = (Vec::new(), Vec::new());
    for value in values {
        match parse(Values::from([(key.to_owned(), value)])) {
            Ok(fragment) => accepted.push(fragment),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    (accepted, errors)
}

#[test]
fn support_levels_match_the_parser() {
    let does_nothing =
        |fragment: &Fragment| Fragment { warnings: Vec::new(), ..fragment.clone() } == Fragment::default();
    let is_refused = |fragment: Fragment| {
        let dev = Fragment { dev: Some(true), ..Fragment::default() };
        Settings::check(fragment.merge(dev), "host").is_err()
    };
    let mut mismatches = Vec::new();
    for (key, support) in KEYS {
        let (accepted, errors) = parse_with_every_type(key);
        let is_right = match support {
            Support::Works => accepted.iter().any(|fragment| !does_nothing(fragment)),
            Support::NoEffect => errors.is_empty() && accepted.iter().all(does_nothing),
            Support::NotSupported(_) => {
                accepted.into_iter().all(|fragment| does_nothing(&fragment) || is_refused(fragment))
            }
        };
        if !is_right {
            mismatches.push(format!("{key} is listed as {support:?}; errors: {errors:?}"));
        }
    }
    assert_no_mismatches(&mismatches);
}
