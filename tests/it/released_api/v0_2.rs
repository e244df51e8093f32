//! Programs for release 0.2. Release 0.3 extended `Draft`, `Options`, `Question` and `ClientError`, so only `v0_3.rs`
//! can name all of their fields or variants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corediscover::agent::config::{Dialect, Fragment, Settings, Source, parse_file};
use corediscover::agent::{Agent, AgentState, Birth};
use corediscover::client::{Address, AgentService, Client, ClientError, Reply};
use corediscover::model::acl::Secret;
use corediscover::model::address;
use corediscover::model::provision::draft::Draft;
use corediscover::model::provision::format::{Format, OutputFile};
use corediscover::model::provision::{Spec, spec_file};
use corediscover::model::template::{Answer, Facts, Language, Options, Question, Rendered, Scope, Template};
use corediscover::tasks::StopRequest;
use serde_json::json;
use tokio::time::timeout;

use super::{TIMEOUT, agent_config};
use crate::support::loopback;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_registers_a_service_with_an_embedded_agent() {
    let host = loopback().to_string();
    let config = agent_config(&host);
    let read = move || {
        let flags = Fragment { dev: Some(true), ..Fragment::default() };
        Settings::check(parse_file("agent.json", Dialect::Json, &config)?.merge(flags), "embedded")
    };
    let settings = read().unwrap();
    let source = Arc::new(Source::new(settings.clone(), read, |_| ()));
    let agent = Box::pin(Agent::start(settings, Birth::ByGossip, source)).await.unwrap();
    let mut state = agent.state();

    let program = async {
        state.wait_for(|state: &AgentState| state.leader && state.formed.is_some()).await.unwrap();
        let client = Client::new(Address::Http { host, port: 8500 }, Secret::default()).unwrap();
        client.register_service(&json!({ "ID": "web-1", "Name": "web", "Port": 80 })).await.unwrap();
        let services: BTreeMap<String, AgentService> = client.agent_services().await.unwrap();
        let AgentService { name, port, .. } = &services["web-1"];
        assert_eq!((name.as_str(), *port), ("web", 80));
        client.deregister_service("web-1").await.unwrap();
        StopRequest::Terminate
    };
    timeout(TIMEOUT, Box::pin(agent.run_until(program))).await.unwrap().unwrap();
}

#[test]
fn client_parses_addresses_and_responses() {
    let port = match "https://127.0.0.1:8501".parse().unwrap() {
        Address::Http { host: _, port } | Address::Https { host: _, port } => Some(port),
        Address::Unix(_) => None,
    };
    assert_eq!(port, Some(8501));

    let headers = BTreeMap::from([("x-consul-index".to_owned(), "7".to_owned())]);
    let reply = Reply { status: 403, headers, body: "denied\n".into() };
    assert_eq!(reply.index(), Some(7));
    let error = reply.accepted().unwrap_err();
    assert!(error.is_forbidden());
    assert!(matches!(error, ClientError::Status { code: 403, body } if body == "denied"));
}

#[test]
fn spec_file_and_overrides_generate_units() {
    let file = spec_file::read("servers: 5\ndatacenter: \"paris\"\n").unwrap();
    let overrides = Draft { datacenter: Some("berlin".parse().unwrap()), ..Draft::default() };
    let spec: Spec = overrides.over(file).into_spec(Format::Units).unwrap();
    assert_eq!(spec.servers.count(), 5);

    let files = Format::Units.files(&spec).unwrap();
    let units: BTreeMap<_, _> = files.into_iter().map(|OutputFile { path, text }| (path, text)).collect();
    assert!(units["corediscover-agent.service"].contains("berlin"));
}

/// A template's data source that has only the responses that the program gives it.
#[derive(Default)]
pub(super) struct Responses(pub(super) BTreeMap<Question, Arc<Answer>>);

impl Facts for Responses {
    fn get(&self, question: &Question) -> Option<Arc<Answer>> {
        self.0.get(question).cloned()
    }

    fn env(&self, _name: &str) -> Option<String> {
        None
    }

    fn now(&self) -> jiff::Timestamp {
        jiff::Timestamp::UNIX_EPOCH
    }

    fn random(&self, bytes: &mut [u8]) {
        bytes.fill(0);
    }

    fn addresses(&self) -> Result<address::Facts, String> {
        Err("no addresses".to_owned())
    }

    fn plugin(&self, _program: &str, _arguments: &[String]) -> Result<Vec<u8>, String> {
        Err("no plugins".to_owned())
    }
}

#[test]
fn template_renders_once_it_has_the_missing_entry() {
    let options = Options { language: Language::Go, ..Options::default() };
    let template = Template::parse("app.tpl", r#"max {{ key "app/max" }}"#, &options).unwrap();
    let query = Question::Key { path: "app/max".to_owned(), scope: Scope::default() };
    let mut responses = Responses::default();
    assert_eq!(template.render(&responses).unwrap().missing, BTreeSet::from([query.clone()]));

    let response = query.read(200, br#"[{"Key": "app/max", "Value": "MTA="}]"#).unwrap();
    responses.0.insert(query.clone(), Arc::new(response));
    let expected = Rendered {
        text: b"max 10".to_vec(),
        asked: BTreeSet::from([query]),
        missing: BTreeSet::new(),
        files: Vec::new(),
        printed: Vec::new(),
    };
    assert_eq!(template.render(&responses).unwrap(), expected);
}
