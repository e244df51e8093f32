//! The key `watches`: what the agent watches, and who hears of its changes.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_host::handler::Line;
use corediscover_model::acl::Secret;
use corediscover_model::watch::{Parameters, Watch};

use super::item::{Converted, Item};

/// How long the server at a URL may take to answer (Consul's).
const POST_TIME_MAX: Duration = Duration::from_secs(10);

/// Consul's types for parts that this agent does not have, such as the service mesh.
const FOREIGN: [&str; 4] = ["connect_roots", "connect_leaf", "connect_proxy_config", "agent_service"];

/// A request that tells a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostSettings {
    /// Where it goes.
    pub url: String,
    /// Its method.
    pub method: String,
    /// Header fields, beside `Content-Type` and `X-Consul-Index`.
    pub header: BTreeMap<String, Vec<String>>,
    /// Longest time for the whole request.
    pub timeout: Duration,
    /// Accept every certificate.
    pub skip_verify: bool,
}

impl PostSettings {
    /// A plain `POST` to this URL.
    pub fn to(url: String) -> Self {
        let method = "POST".to_owned();
        Self { url, method, header: BTreeMap::new(), timeout: POST_TIME_MAX, skip_verify: false }
    }
}

/// Who hears of changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchHandler {
    /// A command.
    Run(Line),
    /// A server.
    Post(PostSettings),
}

/// One element of `watches`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchDefinition {
    /// What is watched.
    pub watch: Watch,
    /// In which datacenter; `None` for the agent's.
    pub datacenter: Option<String>,
    /// The ACL token with which it reads; if empty, that of the agent.
    pub token: Secret,
    /// Who hears of it.
    pub handler: WatchHandler,
}

/// An error with its line.
type Wrong = (usize, String);

impl WatchDefinition {
    /// Reads a definition; `None` if there is nothing to watch here. `unused` gets the names of what has no effect.
    pub(super) fn read(item: Item<'_>, unused: &mut Vec<String>) -> Result<Option<Self>, Wrong> {
        let mut given = Parameters::default();
        let (mut datacenter, mut token) = (None, Secret::default());
        let (mut script, mut args, mut kind, mut post) = (None, None, String::new(), None);
        for (key, value) in members(item, "watches")? {
            match key.to_ascii_lowercase().as_str() {
                "type" => given.kind = taken(key, value, Item::text)?,
                "key" => given.key = taken(key, value, Item::text)?,
                "prefix" => given.prefix = taken(key, value, Item::text)?,
                "service" => given.service = taken(key, value, Item::text)?,
                "tag" => given.tags = taken(key, value, Item::texts)?,
                "passingonly" => given.only_passing = Some(taken(key, value, Item::boolean)?),
                "state" => given.state = taken(key, value, Item::text)?,
                "name" => given.name = taken(key, value, Item::text)?,
                "filter" => given.filter = taken(key, value, Item::text)?,
                "datacenter" => datacenter = Some(taken(key, value, Item::text)?),
                "token" => token = taken(key, value, Item::text)?.trim().into(),
                "stale" => {
                    if value.asks_for_something() {
                        unused.push(format!("watches.{key}"));
                    }
                }
                "handler" => script = Some(taken(key, value, Item::text)?),
                "args" => args = Some(taken(key, value, Item::texts)?),
                "handler_type" => kind = taken(key, value, Item::text)?,
                "http_handler_config" => post = Some(post_settings(value)?),
                // Parameters of the types in `FOREIGN`.
                "service_id" | "proxy_service_id" => {}
                _ => return Err((value.line(), format!("invalid config key watches.{key}"))),
            }
        }
        let wrong = |text: &str| (item.line(), format!("watches: {text}"));
        let script = script.filter(|text| !text.trim().is_empty());
        let args = args.filter(|words| !words.is_empty());
        let handler = match (kind.as_str(), script, args, post) {
            ("http", None, None, Some(post)) => WatchHandler::Post(post),
            ("http", None, None, None) => {
                return Err(wrong("Handler type 'http' requires 'http_handler_config' to be set"));
            }
            ("" | "script", Some(script), None, _) => WatchHandler::Run(Line::script(script)),
            ("" | "script", None, Some(args), _) => WatchHandler::Run(Line::Program(args)),
            ("" | "script", None, None, _) => return Err(wrong("Must define a watch handler")),
            ("" | "script" | "http", ..) => return Err(wrong("Only one watch handler allowed")),
            (other, ..) => return Err(wrong(&format!("handler_type is script or http, not {other:?}"))),
        };
        if FOREIGN.contains(&given.kind.as_str()) {
            unused.push(format!("watches of the type {}", given.kind));
            return Ok(None);
        }
        let watch = Watch::new(given).map_err(|error| wrong(&error.to_string()))?;
        let datacenter = datacenter.filter(|name| !name.is_empty());
        Ok(Some(Self { watch, datacenter, token, handler }))
    }
}

fn post_settings(item: Item<'_>) -> Result<PostSettings, Wrong> {
    let mut post = PostSettings::to(String::new());
    for (key, value) in members(item, "http_handler_config")? {
        match key.to_ascii_lowercase().as_str() {
            "path" => post.url = taken(key, value, Item::text)?,
            // Tools write `""` for what was not given to them.
            "method" | "timeout" if !value.asks_for_something() => {}
            "method" => post.method = taken(key, value, Item::text)?.to_ascii_uppercase(),
            "timeout" => post.timeout = taken(key, value, Item::duration)?,
            "tls_skip_verify" => post.skip_verify = taken(key, value, Item::boolean)?,
            "header" => {
                for (name, value) in members(value, key)? {
                    post.header.insert(name.to_owned(), taken(name, value, Item::texts)?);
                }
            }
            _ => return Err((value.line(), format!("invalid config key watches.http_handler_config.{key}"))),
        }
    }
    if post.url.is_empty() {
        return Err((item.line(), "watches.http_handler_config: Requires 'path' to be set".to_owned()));
    }
    Ok(post)
}

fn members<'a>(item: Item<'a>, name: &str) -> Result<Vec<(&'a str, Item<'a>)>, Wrong> {
    item.members().map_err(|wrong| (item.line(), format!("{name}: {wrong}")))
}

fn taken<'a, T>(key: &str, item: Item<'a>, convert: fn(Item<'a>) -> Converted<T>) -> Result<T, Wrong> {
    convert(item).map_err(|wrong| (item.line(), format!("watches.{key}: {wrong}")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_host::handler::Line;

    use super::{PostSettings, WatchHandler};
    use crate::config::{Dialect, parse_file};

    #[test]
    fn watches_are_read_from_json_and_hcl() {
        let json = r#"{"watches": [
            {"type": "key", "key": "a", "args": ["/bin/echo", "x"]},
            {"type": "service", "service": "web", "tag": "a", "passingonly": "true", "handler": "echo x"},
            {"type": "nodes", "handler_type": "http", "http_handler_config":
                {"path": "http://127.0.0.1:1/", "method": "put", "timeout": "3s", "header": {"X-A": ["b"]}}}]}"#;
        let hcl = r#"
            watches { type = "key" key = "a" args = ["/bin/echo", "x"] }
            watches { type = "service" service = "web" tag = ["a"] passingonly = true handler = "echo x" }
            watches {
              type = "nodes"
              handler_type = "http"
              http_handler_config { path = "http://127.0.0.1:1/" method = "PUT" timeout = "3s" header { X-A = "b" } }
            }"#;
        let json = parse_file("a.json", Dialect::Json, json).unwrap().watches;
        assert_eq!(json, parse_file("a.hcl", Dialect::Hcl, hcl).unwrap().watches);
        let words = vec!["/bin/echo".to_owned(), "x".to_owned()];
        assert_eq!(json[0].handler, WatchHandler::Run(Line::Program(words)));
        assert_eq!(json[1].handler, WatchHandler::Run(Line::script("echo x")));
        let WatchHandler::Post(post) = &json[2].handler else { panic!("{json:?}") };
        assert_eq!((post.method.as_str(), post.timeout), ("PUT", Duration::from_secs(3)));
    }

    #[test]
    fn a_server_is_told_by_post_within_ten_seconds_if_nothing_else_is_said() {
        let text = r#"{"watches": [{"type": "nodes", "handler_type": "http", "http_handler_config":
            {"path": "http://127.0.0.1:1/", "method": "", "timeout": ""}}]}"#;
        let watches = parse_file("a.json", Dialect::Json, text).unwrap().watches;
        let usual = PostSettings::to("http://127.0.0.1:1/".to_owned());
        assert_eq!(watches[0].handler, WatchHandler::Post(usual));
    }

    #[test]
    fn mistakes_are_named_with_their_lines_in_consuls_words() {
        for (watch, want) in [
            (r#""type": "key", "args": "a""#, "line 2: watches: Must specify a single key to watch"),
            (r#""type": "nodes""#, "line 2: watches: Must define a watch handler"),
            (r#""type": "nodes", "handler": "a", "args": ["b"]"#, "watches: Only one watch handler allowed"),
            (
                r#""type": "nodes", "handler_type": "http""#,
                "Handler type 'http' requires 'http_handler_config' to be set",
            ),
            (
                r#""type": "nodes", "handler_type": "http", "http_handler_config": {}"#,
                "Requires 'path' to be set",
            ),
            (r#""type": "nodes", "handler_type": "mail", "args": "a""#, "script or http, not \"mail\""),
            (r#""type": "nodes", "arg": "a""#, "invalid config key watches.arg"),
            (r#""type": "nodes", "args": "a", "key": "b""#, "watches: Invalid parameters: [key]"),
        ] {
            let text = format!("{{\"watches\": [\n{{{watch}}}]}}");
            let error = parse_file("a.json", Dialect::Json, &text).unwrap_err().to_string();
            assert!(error.contains(want), "{watch}: {error}");
        }
        let text = r#"{"watches": [{"type": "nodes", "args": "a", "token": "secret", "stale": true}]}"#;
        let fragment = parse_file("a.json", Dialect::Json, text).unwrap();
        assert_eq!(fragment.warnings, ["a.json: without effect: watches.stale"]);
        assert_eq!(fragment.watches[0].token.expose(), "secret");
        let text = r#"{"watches": [{"type": "connect_roots", "args": "a"}]}"#;
        let fragment = parse_file("a.json", Dialect::Json, text).unwrap();
        assert!(fragment.watches.is_empty());
        assert_eq!(fragment.warnings, ["a.json: without effect: watches of the type connect_roots"]);
    }
}
