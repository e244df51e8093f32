//! Programs for release 0.3. Their struct literals and matches are complete on purpose, so that a new field or variant
//! fails to compile.

use std::sync::Arc;

use corediscover::agent::config::{Dialect, Fragment, Settings, Source, parse_file};
use corediscover::agent::{Agent, AgentState, Birth};
use corediscover::client::{Address, Client, ClientError};
use corediscover::model::acl::Secret;
use corediscover::model::provision::SpecError;
use corediscover::model::provision::draft::Draft;
use corediscover::model::provision::format::Format;
use corediscover::model::template::{Language, Options, Question, Template};
use corediscover::tasks::StopRequest;
use tokio::time::timeout;

use super::v0_2::Responses;
use super::{TIMEOUT, agent_config};
use crate::support::loopback;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_stores_an_entry_in_an_embedded_agent() {
    let host = loopback().to_string();
    let file = parse_file("agent.json", Dialect::Json, &agent_config(&host)).unwrap();
    let settings = Settings::check(Fragment { dev: Some(true), ..file }, "embedded").unwrap();
    let source = Source::new(settings.clone(), || anyhow::bail!("this program does not reload"), |_| ());
    let agent = Box::pin(Agent::start(settings, Birth::ByGossip, Arc::new(source))).await.unwrap();
    let mut state = agent.state();

    let program = async {
        state
            .wait_for(|AgentState { formed, leader, predecessors: _, ring: _ }| *leader && formed.is_some())
            .await
            .unwrap();
        let client = Client::new(Address::Http { host, port: 8500 }, Secret::default()).unwrap();
        let client = client.with_datacenter(Some("dc1"));
        while let Err(error) = client.kv_put("app/max", "10", &[]).await {
            assert!(is_transient(&error), "{error}");
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        assert_eq!(client.kv_get("app/max", &[("raw", "")]).await.unwrap().text(), "10");
        assert_eq!(client.token_replacements(), 0);
        StopRequest::Terminate
    };
    timeout(TIMEOUT, Box::pin(agent.run_until(program))).await.unwrap().unwrap();
}

fn is_transient(error: &ClientError) -> bool {
    match error {
        ClientError::Status { code, body: _ } => *code >= 500,
        ClientError::Unreachable { address: _, source: _ } | ClientError::Lookup(_, _) => true,
        ClientError::Answer { path: _, source: _ }
        | ClientError::Name(_)
        | ClientError::Tls(_)
        | ClientError::Build(_)
        | ClientError::Token
        | ClientError::NoMachineToken { .. } => false,
    }
}

#[test]
fn secure_spec_generates_the_tokens_unit() {
    let defaults = Draft::default();
    let draft = Draft {
        servers: Some("1".parse().unwrap()),
        etcd: Vec::new(),
        etcd_files: defaults.etcd_files,
        etcd_user: None,
        encrypt_file: Some("/etc/cluster.key".parse().unwrap()),
        secure: Some(true),
        discovery: None,
        join: vec!["10.0.0.1".parse().unwrap()],
        fleet: None,
        proxy: None,
        scheduler: None,
        signers: Vec::new(),
        binary: None,
        datacenter: None,
        domain: None,
        advertise: None,
        node: None,
        dns_port: None,
        client: Vec::new(),
        systemd: None,
        system: None,
        wan: defaults.wan,
    };
    let spec = draft.clone().into_spec(Format::Units).unwrap();
    assert!(spec.secure);
    let files = Format::Units.files(&spec).unwrap();
    assert!(files.iter().any(|file| file.path == "corediscover-tokens.service"));

    let without_signers = Draft { scheduler: Some(true), ..draft };
    assert!(matches!(without_signers.into_spec(Format::Units), Err(SpecError::SchedulerSigners)));
}

#[test]
fn template_reports_that_it_needs_vault() {
    let options = Options {
        language: Language::Go,
        left_delimiter: "[[".to_owned(),
        right_delimiter: "]]".to_owned(),
        error_on_missing_key: false,
        function_denylist: vec!["plugin".to_owned()],
        sandbox_path: String::new(),
        destination: "app.conf".to_owned(),
    };
    let source = r#"[[ with secret "secret/db" ]][[ .Data.password ]][[ end ]]"#;
    let template = Template::parse("app.tpl", source, &options).unwrap();
    let rendered = template.render(&Responses::default()).unwrap();
    assert_eq!(rendered.missing.iter().map(backend_of).collect::<Vec<_>>(), ["vault"]);
}

fn backend_of(query: &Question) -> &'static str {
    match query {
        Question::Vault(_) => "vault",
        Question::File { .. } => "disk",
        Question::AgentName
        | Question::Datacenters
        | Question::Reachable { .. }
        | Question::Nodes { .. }
        | Question::Node { .. }
        | Question::Services { .. }
        | Question::Service { .. }
        | Question::Key { .. }
        | Question::Keys { .. }
        | Question::Partitions
        | Question::ExportedServices { .. }
        | Question::ImportedServices { .. }
        | Question::Peerings { .. }
        | Question::CaRoots
        | Question::CaLeaf { .. } => "agent",
    }
}
