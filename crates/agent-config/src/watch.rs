//! Parses the `watches` key: the data to watch, and the handlers to invoke when it changes.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::secret::Secret;
use corediscover_catalog::watch::{Parameters, Watch};
use corediscover_host::handler::Line;

/// Default timeout of an HTTP handler (Consul's default).
const POST_TIME_MAX: Duration = Duration::from_secs(10);

/// Consul watch types for features that this agent does not have, such as the service mesh.
const UNSUPPORTED_TYPES: [&str; 2] = ["connect_proxy_config", "agent_service"];

/// The HTTP request that a handler sends on each change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostSettings {
    pub url: String,
    pub method: String,
    /// Headers sent in addition to `Content-Type` and `X-Consul-Index`.
    pub header: BTreeMap<String, Vec<String>>,
    /// Timeout of the whole request.
    pub timeout: Duration,
    /// Skip certificate verification.
    pub skip_verify: bool,
}

impl PostSettings {
    /// Returns the default settings: a `POST` to `url`.
    pub fn to(url: String) -> Self {
        let method = "POST".to_owned();
        Self { url, method, header: BTreeMap::new(), timeout: POST_TIME_MAX, skip_verify: false }
    }
}

/// The handler that is invoked on each change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchHandler {
    /// Runs a command.
    Run(Line),
    /// Sends an HTTP request.
    Post(PostSettings),
}

/// One element of `watches`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchDefinition {
    /// The data to watch.
    pub watch: Watch,
    /// The datacenter to query; `None` for the agent's own.
    pub datacenter: Option<String>,
    /// The ACL token for the queries; if empty, the agent's token is used.
    pub token: Secret,
    pub handler: WatchHandler,
}

/// A line number and an error message.
type LineError = (usize, String);

impl WatchDefinition {
    /// Reads a definition; returns `None` if its type is not supported. Settings that have no effect are
    /// added to `unused`.
    pub(super) fn read(item: Item<'_>, unused: &mut Vec<String>) -> Result<Option<Self>, LineError> {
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
                // Parameters of the types in `UNSUPPORTED_TYPES`.
                "service_id" | "proxy_service_id" => {}
                _ => return Err((value.line(), format!("invalid config key watches.{key}"))),
            }
        }
        let wrong = |text: &str| (item.line(), format!("watches: {text}"));
        let script = script.filter(|text| !text.trim().is_empty());
        let args = args.filter(|words| !words.is_empty());
        if post.is_some() && kind != "http" {
            unused.push("watches.http_handler_config without `handler_type = \"http\"`".to_owned());
        }
        let handler = match (kind.as_str(), script, args, post) {
            ("http", None, None, Some(post)) => WatchHandler::Post(post),
            ("http", None, None, None) => {
                return Err(wrong("Handler type 'http' requires 'http_handler_config' to be set"));
            }
            ("" | "script", Some(script), None, _) => WatchHandler::Run(Line::script(script)),
            ("" | "script", None, Some(args), _) => WatchHandler::Run(Line::Program(args)),
            ("" | "script", None, None, _) => return Err(wrong("Must define a watch handler")),
            ("" | "script" | "http", ..) => return Err(wrong("Only one watch handler allowed")),
            (other, ..) => return Err(wrong(&format!("handler_type must be script or http, not {other:?}"))),
        };
        if UNSUPPORTED_TYPES.contains(&given.kind.as_str()) {
            unused.push(format!("watches of type {}", given.kind));
            return Ok(None);
        }
        let watch = Watch::new(given).map_err(|error| wrong(&error.to_string()))?;
        let datacenter = datacenter.filter(|name| !name.is_empty());
        Ok(Some(Self { watch, datacenter, token, handler }))
    }
}

fn post_settings(item: Item<'_>) -> Result<PostSettings, LineError> {
    let mut post = PostSettings::to(String::new());
    for (key, value) in members(item, "http_handler_config")? {
        match key.to_ascii_lowercase().as_str() {
            "path" => post.url = taken(key, value, Item::text)?,
            // Configuration management tools write `""` for unset values.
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

fn members<'a>(item: Item<'a>, name: &str) -> Result<Vec<(&'a str, Item<'a>)>, LineError> {
    item.members().map_err(|wrong| (item.line(), format!("{name}: {wrong}")))
}

fn taken<'a, T>(key: &str, item: Item<'a>, convert: fn(Item<'a>) -> Converted<T>) -> Result<T, LineError> {
    convert(item).map_err(|wrong| (item.line(), format!("watches.{key}: {wrong}")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_host::handler::Line;

    use super::{PostSettings, WatchHandler};
    use crate::{Dialect, parse_file};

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
    fn http_handler_defaults_to_post_with_ten_second_timeout() {
        let text = r#"{"watches": [{"type": "nodes", "handler_type": "http", "http_handler_config":
            {"path": "http://127.0.0.1:1/", "method": "", "timeout": ""}}]}"#;
        let watches = parse_file("a.json", Dialect::Json, text).unwrap().watches;
        let usual = PostSettings::to("http://127.0.0.1:1/".to_owned());
        assert_eq!(watches[0].handler, WatchHandler::Post(usual));
    }

    #[test]
    fn errors_have_line_numbers_and_consuls_wording() {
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
        assert_eq!(fragment.warnings, ["a.json: these keys have no effect: watches.stale"]);
        assert_eq!(fragment.watches[0].token.expose(), "secret");
        let text = r#"{"watches": [{"type": "agent_service", "args": "a"}]}"#;
        let fragment = parse_file("a.json", Dialect::Json, text).unwrap();
        std::assert_matches!(fragment.watches[..], []);
        assert_eq!(fragment.warnings, ["a.json: these keys have no effect: watches of type agent_service"]);
    }
}
