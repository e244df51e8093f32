//! Services and checks defined in configuration files.
//!
//! They use the keys of the HTTP API, with looser types: `"port": "80"`, or a single tag instead of a list.
//! This module converts them to the strict form, which the API's decoders then read.

use std::fmt::Display;

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::duration;
use corediscover_catalog::api::check_definition::CHECK;
use corediscover_catalog::api::mesh::{CONNECT, LOCALITY, NO_SIDECARS, PROXY, UPSTREAM};
use corediscover_catalog::api::ports::NAMED_PORT;
use corediscover_catalog::api::service_definition::{ADDRESS, SERVICE, WEIGHTS};
use corediscover_catalog::api::{ApiError, decode_check, decode_service};
use corediscover_catalog::encoding::fields::Table;
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};
use corediscover_host::hint::WithHint as _;
use serde_json::{Map, Value};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Service,
    Check,
}

/// Errors and warnings collected while reading definitions.
#[derive(Debug, Default)]
pub(super) struct Diagnostics {
    /// Error messages with their line numbers.
    pub(super) errors: Vec<(usize, String)>,
    pub(super) warnings: Vec<String>,
}

/// The definition of one service or check.
#[derive(Debug, Clone, PartialEq)]
pub struct Definition {
    /// The file's name, for error messages.
    pub file: String,
    /// The line on which the definition starts.
    line: usize,
    /// The definition, as the HTTP API would receive it.
    value: Value,
    /// Whether any of its checks runs a command.
    pub(super) runs_command: bool,
}

impl Definition {
    /// Reads the definition under `key`. If it is invalid, adds the errors to `notes` and returns `None`.
    pub(super) fn read(
        file: &str,
        kind: Kind,
        key: &str,
        item: Item<'_>,
        notes: &mut Diagnostics,
    ) -> Option<Self> {
        let errors = notes.errors.len();
        let table = if kind == Kind::Service { &SERVICE } else { &CHECK };
        let label = label(kind, item);
        let mut reader = Reader { file, label: &label, notes };
        let mut value = reader.object(table, key, item);
        if let (Kind::Check, Some(fields)) = (kind, value.as_object_mut()) {
            // As in Consul, the name defaults to the ID.
            let id = fields.get("CheckID").or_else(|| fields.get("ID")).cloned();
            if let (None, Some(id)) = (fields.get("Name"), id) {
                fields.insert("Name".to_owned(), id);
            }
        }
        if notes.errors.len() > errors {
            return None;
        }
        let checks = match kind {
            Kind::Service => decode_service(&value).map(|service| service.checks),
            Kind::Check => decode_check(&value).map(|check| vec![check]),
        };
        let line = item.line();
        match checks {
            Ok(checks) => {
                let runs_command = checks.iter().any(|check| check.definition.kind.runs_command());
                Some(Self { file: file.to_owned(), line, value, runs_command })
            }
            Err(error) => {
                notes.errors.push((line, format!("{label}: {error}")));
                None
            }
        }
    }

    /// Returns the definition as an HTTP API request body.
    pub fn body(&self) -> &Value {
        &self.value
    }

    /// Decodes the definition as a service.
    ///
    /// # Errors
    /// Fails if the definition is invalid. The error names the file and line.
    pub fn service(&self) -> anyhow::Result<ServiceRegistration> {
        decode_service(&self.value)
            .map_err(|error| self.wrong(&error))
            .hint("a service definition has the same fields as `PUT /v1/agent/service/register`")
    }

    /// Decodes the definition as a check.
    ///
    /// # Errors
    /// Same as [`Definition::service`].
    pub fn check(&self) -> anyhow::Result<CheckRegistration> {
        decode_check(&self.value)
            .map_err(|error| self.wrong(&error))
            .hint("a check definition has the same fields as `PUT /v1/agent/check/register`")
    }

    fn wrong(&self, error: &ApiError) -> anyhow::Error {
        anyhow::anyhow!(self.located(error))
    }

    /// Prefixes an error message with the definition's file and line.
    pub(super) fn located(&self, wrong: impl Display) -> String {
        format!("failed to parse {}: line {}: {wrong}", self.file, self.line)
    }
}

/// The definition's kind and name, as in `service "web"`.
fn label(kind: Kind, item: Item<'_>) -> String {
    let kind = if kind == Kind::Service { "service" } else { "check" };
    let members = item.members().unwrap_or_default();
    let named = |key: &str| {
        members.iter().find(|(own, _)| own.eq_ignore_ascii_case(key)).and_then(|(_, item)| item.text().ok())
    };
    let name = named("name").or_else(|| named("id")).unwrap_or_default();
    format!("{kind} {name:?}")
}

struct Reader<'a> {
    file: &'a str,
    label: &'a str,
    notes: &'a mut Diagnostics,
}

impl Reader<'_> {
    fn error(&mut self, item: Item<'_>, text: &str) {
        self.notes.errors.push((item.line(), format!("{}: {text}", self.label)));
    }

    fn taken<T>(&mut self, path: &str, item: Item<'_>, converted: Converted<T>) -> Option<T> {
        converted.map_err(|wrong| self.error(item, &format!("{path}: {wrong}"))).ok()
    }

    /// Converts an object, normalising its keys to the names that the API documents.
    fn object(&mut self, table: &Table, path: &str, item: Item<'_>) -> Value {
        let mut object = Map::new();
        for (written, item) in self.taken(path, item, item.members()).unwrap_or_default() {
            let path = format!("{path}.{written}");
            let Some(name) = table.name_of(written) else {
                self.error(item, &format!("invalid config key {path}"));
                continue;
            };
            let Some(value) = self.field(name, &path, item) else { continue };
            if object.insert(name.to_owned(), value).is_some() {
                self.error(item, &format!("{path} duplicates a key that is already set under another name"));
            }
        }
        Value::Object(object)
    }

    fn objects(&mut self, table: &Table, path: &str, item: Item<'_>) -> Value {
        item.elements().into_iter().map(|item| self.object(table, path, item)).collect()
    }

    /// Converts `connect`. A request for a sidecar is only a warning, so that the service itself is registered.
    fn connect(&mut self, path: &str, item: Item<'_>) -> Option<Value> {
        let mut is_native = false;
        for (written, item) in item.members().unwrap_or_default() {
            let path = format!("{path}.{written}");
            if CONNECT.name_of(written) == Some("Native") {
                is_native = item.asks_for_something() && self.taken(&path, item, item.boolean())?;
            } else if CONNECT.name_of(written).is_none() {
                // This is not an error, because release 0.3 accepted such files.
                let (file, label, line) = (self.file, self.label, item.line());
                let text = format!(
                    "{file}: line {line}: {label}: unknown key {path} is ignored; only `native` is supported"
                );
                self.notes.warnings.push(text);
            } else if item.single().value.is_object() || item.asks_for_something() {
                let (file, label, line) = (self.file, self.label, item.line());
                let text = format!("{file}: line {line}: {label}: {path} has no effect: {NO_SIDECARS}");
                self.notes.warnings.push(text);
            }
        }
        is_native.then(|| serde_json::json!({ "Native": true }))
    }

    /// Converts a field to its strict form. Returns `None` if the field is invalid or ignored.
    fn field(&mut self, name: &str, path: &str, item: Item<'_>) -> Option<Value> {
        let value = match name {
            "Check" if item.elements().len() > 1 => {
                self.error(item, &format!("{path} must be a single check; use `checks` for a list"));
                return None;
            }
            "Check" => self.object(&CHECK, path, item),
            "Checks" => self.objects(&CHECK, path, item),
            "Weights" => {
                let mut weights = self.object(&WEIGHTS, path, item);
                // As in Consul, an omitted weight is 1 in a file, but 0 in the HTTP API.
                if let Some(fields) = weights.as_object_mut() {
                    for &name in WEIGHTS.names {
                        fields.entry(name).or_insert(Value::from(1));
                    }
                }
                weights
            }
            "TaggedAddresses" => {
                let members = self.taken(path, item, item.members())?;
                let object = |(network, item): (&str, Item<'_>)| {
                    (network.to_owned(), self.object(&ADDRESS, &format!("{path}.{network}"), item))
                };
                Value::Object(members.into_iter().map(object).collect())
            }
            "Connect" => self.connect(path, item)?,
            "Ports" => self.objects(&NAMED_PORT, path, item),
            "Proxy" => self.object(&PROXY, path, item),
            "Upstreams" => self.objects(&UPSTREAM, path, item),
            "Locality" => self.object(&LOCALITY, path, item),
            // Proxy settings that are passed through unchanged.
            "Config" | "MeshGateway" | "Expose" | "TransparentProxy" | "AccessLogs" => {
                item.single().value.clone()
            }
            "EnvoyExtensions" | "IngressHosts" | "CentrallyConfigured" => item.value.clone(),
            "Tags" | "ScriptArgs" => self.taken(path, item, item.texts())?.into(),
            "Meta" => self.taken(path, item, item.text_map())?.into_iter().collect(),
            "Header" => {
                let mut header = Map::new();
                for (name, item) in self.taken(path, item, item.members())? {
                    let values = self.taken(&format!("{path}.{name}"), item, item.texts())?;
                    header.insert(name.to_owned(), values.into());
                }
                Value::Object(header)
            }
            "Port"
            | "LocalServicePort"
            | "LocalBindPort"
            | "Passing"
            | "Warning"
            | "OutputMaxSize"
            | "SuccessBeforePassing"
            | "FailuresBeforeWarning"
            | "FailuresBeforeCritical" => self.taken(path, item, item.number())?.into(),
            "Interval" | "Timeout" | "TTL" | "DeregisterCriticalServiceAfter" => {
                duration::format(self.taken(path, item, item.duration())?).into()
            }
            "EnableTagOverride" | "DisableRedirects" | "TCPUseTLS" | "H2PingUseTLS" | "GRPCUseTLS"
            | "TLSSkipVerify" | "Default" => self.taken(path, item, item.boolean())?.into(),
            _ => self.taken(path, item, item.text())?.into(),
        };
        Some(value)
    }
}
