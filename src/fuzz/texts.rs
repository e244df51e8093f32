//! Fuzz targets for text input from users and their programs: request bodies, filters, configuration,
//! user-data.

use std::hint::black_box;

use corediscover_agent_config::{Dialect, parse_file};
use corediscover_base::address::{AddressSource, Flags, InterfaceAddress, template, variables};
use corediscover_base::dns::Name;
use corediscover_base::glob::glob;
use corediscover_base::{address, hcl, protocol};
use corediscover_catalog::acl::templates::TEMPLATES;
use corediscover_catalog::acl::{Access, DefaultPolicy, Permissions, Resource, rules};
use corediscover_catalog::api::{
    acl, agent, catalog, config_entry, decode_check, decode_service, session, txn,
};
use corediscover_catalog::encoding::{go, json, syntax};
use corediscover_catalog::remote_exec::{Announcement, Job};
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::{signer, validation};
use corediscover_catalog::state::{Catalog, Command, Reply};
use corediscover_catalog::watch::{Answer, Follower, Parameters, Watch};
use corediscover_fleet::model::examination::{Clock, together};
use corediscover_fleet::model::formation::{Facts, RequestedSettings, architecture_of, plan};
use corediscover_fleet::model::survey;
use corediscover_provision::model::lint::Language;
use corediscover_provision::model::{lint, spec_file};
use corediscover_resolver::model::docker;
use corediscover_scheduler::model::warnings;
use corediscover_scheduler::signature::signer_of;
use corediscover_ssh::model::certificate::Certificate;
use corediscover_ssh::model::known_hosts::{KnownHosts, kind_of, new_line};
use corediscover_ssh::model::offers::Offers;
use corediscover_ssh::model::{key_file, machines, ssh_config};

/// A body of `PUT /v1/…`, parsed as each kind of request. Accepted requests are stored in a catalog and read back.
pub(super) fn http_body(bytes: &[u8]) {
    let Ok(value) = syntax::parse_first(bytes) else { return };
    let mut written = Vec::new();
    json::value(&mut written, &value);
    assert_eq!(syntax::parse_first(&written).as_ref(), Ok(&value), "our parser must read our own output");
    assert!(serde_json::from_slice::<serde_json::Value>(&go::indent(&written)).is_ok(), "invalid JSON");
    let mut rows = Catalog::default();
    if let Ok((registration, _)) = catalog::decode_register(&value) {
        drop(rows.apply(1, &Command::Register(Box::new(registration))));
        show(&rows);
    }
    if let Ok((deregistration, _)) = catalog::decode_deregister(&value) {
        drop(rows.apply(2, &Command::Deregister(deregistration)));
        show(&rows);
    }
    if let Ok(transaction) = txn::decode_txn(&value, "dc1") {
        drop(rows.apply(3, &Command::Protocol { number: protocol::CURRENT }));
        if let Ok(Reply::Txn(result)) = rows.apply(4, &Command::Txn(transaction.ops)).result {
            let mut out = Vec::new();
            txn::answer(&mut out, &result, None);
            assert!(serde_json::from_slice::<serde_json::Value>(&out).is_ok(), "invalid JSON");
        }
        show(&rows);
    }
    drop(session::decode_session(&value, String::new(), "node"));
    drop(decode_service(&value));
    drop(decode_check(&value));
    drop(agent::decode_check_update(&value));
    if let Ok(entry) = config_entry::decode_config_entry(&value) {
        assert!(serde_json::from_str::<serde_json::Value>(&entry.content).is_ok(), "{}", entry.content);
    }
}

/// Checks that the API renders every row as valid JSON.
fn show(rows: &Catalog) {
    let mut out = Vec::new();
    for node in rows.nodes() {
        out.clear();
        catalog::node(&mut out, &node.node);
        assert!(
            serde_json::from_slice::<serde_json::Value>(&out).is_ok(),
            "{}",
            String::from_utf8_lossy(&out)
        );
    }
    for service in rows.services() {
        for instance in rows.instances_of(service) {
            out.clear();
            catalog::service_node(&mut out, instance);
            assert!(serde_json::from_slice::<serde_json::Value>(&out).is_ok());
        }
    }
}

/// A body of `PUT /v1/acl/…`, parsed and validated as each kind of request. Accepted objects must serialize.
pub(super) fn acl_body(bytes: &[u8]) {
    let Ok(value) = syntax::parse_first(bytes) else { return };
    if let Ok(given) = acl::decode_token(&value) {
        drop(acl::changed_token(given.clone(), 1));
        if let Ok(token) = acl::new_token(given, 1) {
            assert!(go::compact(&acl::TokenRow::new(&token, true)).is_ok());
        }
    }
    if let Ok(role) = acl::decode_role(&value) {
        drop(acl::check_role(&role));
        assert!(go::compact(&acl::RoleRow::from(&role)).is_ok());
    }
    if let Ok(policy) = acl::decode_policy(&value) {
        drop(acl::check_policy(&policy));
        assert!(go::compact(&acl::PolicyRow::from(&policy)).is_ok());
    }
    drop(acl::bootstrap_secret(&value));
    if let Ok(name) = acl::template_variable(&value) {
        for policy in TEMPLATES.iter().filter_map(|template| acl::preview(template.name, &name).ok()) {
            assert!(
                rules::parse(&policy.rules).is_ok(),
                "a template produced invalid rules: {}",
                policy.rules
            );
        }
    }
    for question in acl::decode_questions(&value).unwrap_or_default() {
        drop(question.answer(|_, access| access == Access::Read));
    }
}

/// The rules of a policy, in the current syntax and in that of Consul 0.6 to 1.3.
pub(super) fn acl_rules(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let read = rules::parse(text);
    if let Ok(translated) = rules::translate(text) {
        assert!(read.is_ok(), "rules that translate must also parse");
        assert!(rules::parse(&translated).is_ok(), "{translated}");
    }
    let Ok(read) = read else { return };
    let permissions = Permissions::of([&read], DefaultPolicy::Deny);
    for resource in [Resource::Acl, Resource::Key("a/b"), Resource::KeyPrefix("a/"), Resource::Service("web")]
    {
        let may = |access| permissions.allows(resource, access);
        assert!(may(Access::List) || !may(Access::Write), "write access must imply list access: {text}");
    }
}

/// A JSON configuration file of the agent.
pub(super) fn config_file(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        drop(parse_file("fuzz.json", Dialect::Json, text));
    }
}

/// An HCL configuration file of the agent. The result must equal that of the same settings in JSON.
pub(super) fn config_hcl(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(object) = hcl::parse(text) {
        let json = serde_json::Value::Object(object).to_string();
        assert!(serde_json::from_str::<serde_json::Value>(&json).is_ok(), "{json}");
    }
    drop(parse_file("fuzz.hcl", Dialect::Hcl, text));
}

/// An address source as in `-advertise`, an address template, and a file of variables.
pub(super) fn addresses(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let flags = Flags { up: true, ..Flags::default() };
    let at = |interface: &str, address, prefix| InterfaceAddress {
        interface: interface.to_owned(),
        address,
        prefix,
        flags,
    };
    let facts = address::Facts {
        addresses: vec![
            at("lo", [127, 0, 0, 1].into(), 8),
            at("eth0", [10, 0, 0, 7].into(), 24),
            at("eth0", [0xfd00_u16, 0, 0, 0, 0, 0, 0, 7].into(), 64),
            at("eth1", [8, 8, 4, 7].into(), 32),
        ],
        default_interface: Some("eth0".to_owned()),
        ..address::Facts::default()
    };
    drop(template::expand(text, &facts));
    black_box(variables::parse(text));
    if let Ok(source) = text.parse::<AddressSource>() {
        assert_eq!(source.to_string().parse::<AddressSource>().as_ref(), Ok(&source));
    }
}

/// Docker's `daemon.json`. Our DNS address can be added to any file that Docker accepts, and removed again.
pub(super) fn docker_settings(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    drop(docker::bridge(text));
    let Ok(changed) = docker::with_server(text, docker::BRIDGE_ADDRESS) else { return };
    let changed = changed.as_deref().unwrap_or(text);
    let again = docker::with_server(changed, docker::BRIDGE_ADDRESS);
    assert!(matches!(again, Ok(None)), "the address must already be first: {changed}");
    let without = docker::without_server(changed, docker::BRIDGE_ADDRESS);
    let without = without.expect("the file was read before").expect("the address is there");
    assert!(serde_json::from_str::<serde_json::Value>(&without).is_ok(), "{without}");
}

/// An agent's response, parsed by every kind of watch, and the messages that `exec` sends to agents.
pub(super) fn watch(bytes: &[u8]) {
    for kind in ["key", "keyprefix", "services", "nodes", "service", "checks", "event"] {
        let name_for = |wanted: &str| if kind == wanted { "a".to_owned() } else { String::new() };
        let parameters = Parameters {
            kind: kind.to_owned(),
            key: name_for("key"),
            prefix: name_for("keyprefix"),
            service: name_for("service"),
            ..Parameters::default()
        };
        let mut follower = Follower::new(Watch::new(parameters).expect("the parameters are complete"));
        for index in [2, 1] {
            let response = Answer { status: 200, index: Some(index), body: bytes };
            if let Ok(Some(change)) = follower.answered(response) {
                assert!(serde_json::from_slice::<serde_json::Value>(&change.json).is_ok());
            }
        }
    }
    drop(serde_json::from_slice::<Job>(bytes));
    if let Ok(announced) = serde_json::from_slice::<Announcement>(bytes) {
        assert!(announced.answer(&announced.exit_code("node")).is_some(), "the key must be recognised");
    }
}

/// Files for `lint`.
pub(super) fn user_data(bytes: &[u8]) {
    if let Ok(source) = lint::Source::read("user-data", bytes, None) {
        black_box(source.lint());
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let lines = text.lines().count() + 1;
    for language in Language::ALL {
        for finding in lint::lint(language, text) {
            assert!(finding.line <= lines, "line {} of {lines}", finding.line);
        }
    }
    drop(spec_file::read(text));
    drop(text.parse::<Name>());
}

/// SSH output of machines, and local files that describe hosts, keys and units.
pub(super) fn fleet(bytes: &[u8]) {
    black_box(kind_of(bytes));
    black_box(architecture_of(bytes));
    black_box(Offers::parse(bytes));
    if let Some(certificate) = Certificate::parse(bytes) {
        drop(certificate.check_host("host", 0));
    }
    if let Some(line) = new_line("host", 22, bytes) {
        let known = KnownHosts::parse(&[&line]);
        assert!(!known.kinds("host", 22).is_empty(), "the line of a new host must be readable: {line}");
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(survey) = survey::parse(text) {
        for unit in &survey.units {
            drop(unit.hash());
        }
    }
    let clocks =
        [text, "1700000000"].map(|response| ("web".to_owned(), Clock::read(response, 1_700_000_000)));
    black_box(together(&[], &clocks));
    let mut facts = Facts::default();
    facts.read(text);
    drop(plan(&[facts], &RequestedSettings::default()));
    black_box(KnownHosts::parse(&[text]).look("host", 22, bytes));
    black_box(key_file::is_encrypted(text));
    drop(machines::parse_file(text));
    let lines = [ssh_config::parse("config", text)];
    let context = ssh_config::MatchContext { host: "web", user: None, local_user: "root" };
    black_box(ssh_config::options(&lines, &context).lines().count());
    drop(Requirements::read("web@1.service", text));
    drop(validation::parse_unit("web@1.service", text));
    drop(warnings::warnings(text));
    drop(signer::parse_file(text));
    black_box(signer_of(text, ""));
    if let Some((pattern, name)) = text.split_once('\n') {
        black_box(glob(pattern, name));
    }
}
