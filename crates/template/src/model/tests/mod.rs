//! Renders the templates in `tests/fixtures/templates` and compares the results with the recorded output and
//! errors of consul-template 0.42.1.

mod language;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use corediscover_base::address;
use jiff::Timestamp;
use serde_json::Value as Json;

use super::{Answer, Facts, Options, Phase, Question, Rendered, Template, TemplateError};

/// A mock catalog that serves recorded agent responses.
pub(super) struct World {
    answers: Json,
    known: RefCell<BTreeMap<Question, Arc<Answer>>>,
}

impl World {
    pub(super) fn new() -> Self {
        let answers = fs::read(dir().join("answers.json")).unwrap();
        Self { answers: serde_json::from_slice(&answers).unwrap(), known: RefCell::default() }
    }

    /// Returns the response that the agent would give. Other datacenters are unreachable and yield `None`.
    fn respond_to(&self, question: &Question) -> Option<Answer> {
        let file = |path: &str| match path {
            "data.txt" => Some("text of a file\nwith two lines\n"),
            "data.json" => Some("{\"hosts\": [\"a\", \"b\"]}\n"),
            _ => None,
        };
        let Some(request) = question.request() else {
            let Question::File { path, .. } = question else { panic!("{question}") };
            return question.read(200, file(path)?.as_bytes()).ok();
        };
        if request.query.iter().any(|(name, value)| *name == "dc" && value != "dc1") {
            return question.read(500, b"No path to datacenter").ok();
        }
        if request.route != "/v1/kv/*" {
            let path = request.route.replace('*', request.name);
            let usual = if request.route.contains("/health/") { "[]" } else { "null" };
            let body = self.answers.get(path).map_or(usual.to_owned(), ToString::to_string);
            return question.read(200, body.as_bytes()).ok();
        }
        let is_recursive = request.query.iter().any(|(name, _)| *name == "recurse");
        let pairs = self.answers["/v1/kv/"].as_array().unwrap().iter();
        let pairs = pairs.filter(|pair| {
            let key = pair["Key"].as_str().unwrap();
            if is_recursive { key.starts_with(request.name) } else { key == request.name }
        });
        let pairs: Vec<&Json> = pairs.collect();
        let status = if pairs.is_empty() { 404 } else { 200 };
        question.read(status, &serde_json::to_vec(&pairs).unwrap()).ok()
    }

    /// Renders repeatedly until the template makes no new queries.
    pub(super) fn fill(&self, template: &Template) -> Result<Rendered, TemplateError> {
        loop {
            let rendered = template.render(self)?;
            let mut known = self.known.borrow_mut();
            let before = known.len();
            for question in &rendered.asked {
                if !known.contains_key(question)
                    && let Some(answer) = self.respond_to(question)
                {
                    known.insert(question.clone(), Arc::new(answer));
                }
            }
            if known.len() == before {
                return Ok(rendered);
            }
        }
    }
}

impl Facts for World {
    fn get(&self, question: &Question) -> Option<Arc<Answer>> {
        self.known.borrow().get(question).cloned()
    }

    fn env(&self, name: &str) -> Option<String> {
        let variables = [("ORACLE_NAME", "oracle"), ("ORACLE_EMPTY", ""), ("ORACLE_ODD", "a=b \"c\" $d")];
        variables.into_iter().find(|(known, _)| *known == name).map(|(_, value)| value.to_owned())
    }

    fn now(&self) -> Timestamp {
        "2024-03-05T14:07:09.5Z".parse().unwrap()
    }

    fn random(&self, bytes: &mut [u8]) {
        bytes.fill(7);
    }

    fn addresses(&self) -> Result<address::Facts, String> {
        let flags = address::Flags { up: true, loopback: true, ..address::Flags::default() };
        let loopback = address::InterfaceAddress {
            interface: "lo".to_owned(),
            address: "127.0.0.1".parse().unwrap(),
            prefix: 8,
            flags,
        };
        Ok(address::Facts { addresses: vec![loopback], ..address::Facts::default() })
    }

    fn plugin(&self, program: &str, arguments: &[String]) -> Result<Vec<u8>, String> {
        match program {
            "echo" => Ok(format!(" {}\n", arguments.join(" ")).into_bytes()),
            _ => Err(format!("exec {program:?}: not found")),
        }
    }
}

fn dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/templates")
}

/// The options in the `template` block of a configuration.
fn options(path: &Path) -> Options {
    let mut options = Options::default();
    let text = fs::read_to_string(path.with_extension("hcl")).unwrap_or_default();
    for (name, value) in text.lines().filter_map(|line| line.split_once(" = ")) {
        let value = value.trim_matches('"').to_owned();
        match name {
            "left_delimiter" => options.left_delimiter = value,
            "right_delimiter" => options.right_delimiter = value,
            "error_on_missing_key" => options.error_on_missing_key = value == "true",
            other => panic!("{other}"),
        }
    }
    options
}

/// Formats an error as consul-template logs it.
fn logged(error: &TemplateError) -> String {
    let (line, column) = (error.line, error.column - 1);
    match error.phase {
        Phase::Parse => {
            let message = error.message.replace("started at line ", "started at :");
            format!("in.ctmpl: parse: template: :{line}: {message}")
        }
        Phase::Execute => format!(
            "in.ctmpl: execute: template: :{line}:{column}: executing \"\" at <{}>: {}",
            error.context, error.message
        ),
    }
}

/// Runs one fixture and describes the mismatch, if any.
fn difference(path: &Path) -> Option<String> {
    let text = fs::read(path).unwrap();
    let world = World::new();
    let outcome =
        Template::parse("in.ctmpl", &text, &options(path)).and_then(|template| world.fill(&template));
    let wanted = fs::read(path.with_extension("out")).ok();
    let expected_error = fs::read_to_string(path.with_extension("err")).unwrap_or_default();
    let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match (outcome, wanted) {
        (Ok(rendered), Some(wanted)) if rendered.missing.is_empty() => (rendered.text != wanted)
            .then(|| format!("{}\n--- wanted\n{}", lossy(&rendered.text), lossy(&wanted))),
        // Reporting a missing file is the caller's responsibility.
        (Ok(rendered), None)
            if expected_error.starts_with("waits") || expected_error.contains("watcher reported error") =>
        {
            rendered.missing.is_empty().then(|| "is complete".to_owned())
        }
        (Err(error), None) => {
            // Later versions of Go append details to the message.
            let logged = logged(&error);
            let wanted = expected_error.lines().nth(1).unwrap_or_default().trim_start_matches("[ERR] (cli) ");
            (!logged.starts_with(wanted)).then(|| format!("{logged}\n--- wanted\n{wanted}"))
        }
        (outcome, _) => Some(format!("{outcome:?}\n--- wanted\n{expected_error}")),
    }
}

#[test]
fn templates_render_as_consul_template_does() {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir()).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "ctmpl"));
    paths.sort();
    assert!(paths.len() > 80);
    let name = |path: &Path| path.file_stem().unwrap().to_string_lossy().into_owned();
    let different: Vec<String> = paths
        .iter()
        .filter_map(|path| difference(path).map(|what| format!("===== {}\n{what}\n", name(path))))
        .collect();
    assert!(different.is_empty(), "{} of {} differ\n{}", different.len(), paths.len(), different.concat());
}
