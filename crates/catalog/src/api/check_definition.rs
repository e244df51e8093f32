//! Decodes check definitions: the body of `PUT /v1/agent/check/register` and the `Check`/`Checks` of a service.
//!
//! The same functions decode the checks of configuration files.

use std::time::Duration;

use serde_json::Value;

use super::ApiError;
use crate::encoding::fields::{DecodeError, Fields, Table};
use crate::health::{CheckDefinition, CheckKind, ProbeTls};
use crate::state::Status;
use crate::sync::CheckRegistration;

/// Shortest interval between two runs of a check. Shorter ones are raised to it, as in Consul.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Shortest `DeregisterCriticalServiceAfter`. Shorter ones are raised to it, as in Consul.
const DEREGISTER_AFTER_MIN: Duration = Duration::from_mins(1);
/// The shell that runs a `Script`, unless `Shell` is set.
const SHELL: &str = "/bin/sh";

/// The fields of a check.
pub const CHECK: Table = Table {
    type_name: "structs.CheckDefinition",
    names: &[
        "ID",
        "CheckID",
        "Name",
        "Notes",
        "ServiceID",
        "ServiceName",
        "Token",
        "Status",
        "ScriptArgs",
        "Script",
        "HTTP",
        "H2PING",
        "H2PingUseTLS",
        "Header",
        "Method",
        "Body",
        "DisableRedirects",
        "TCP",
        "TCPUseTLS",
        "UDP",
        "GRPC",
        "GRPCUseTLS",
        "OSService",
        "Interval",
        "Timeout",
        "TTL",
        "DockerContainerID",
        "Shell",
        "TLSServerName",
        "TLSSkipVerify",
        "AliasNode",
        "AliasService",
        "SuccessBeforePassing",
        "FailuresBeforeWarning",
        "FailuresBeforeCritical",
        "DeregisterCriticalServiceAfter",
        "OutputMaxSize",
    ],
    aliases: &[("Args", "ScriptArgs")],
};

/// Decodes a standalone check registration.
///
/// # Errors
/// Returns Consul's error messages, validating in the same order as Consul.
pub fn decode_check(value: &Value) -> Result<CheckRegistration, ApiError> {
    let fields = CHECK.take(value)?;
    let common = CommonFields::read(&fields)?;
    if common.name.is_empty() {
        return Err(ApiError::Invalid("Missing check name".to_owned()));
    }
    let status = parse_status(&common.status, "Bad check status")?;
    let definition = definition(&fields)?;
    let check_id = [&common.check_id, &common.id, &common.name].into_iter().find(|id| !id.is_empty());
    Ok(CheckRegistration {
        check_id: check_id.cloned().unwrap_or_default(),
        name: common.name,
        notes: common.notes,
        service_id: fields.text("ServiceID")?,
        status,
        definition,
        token: fields.text("Token")?.into(),
    })
}

/// Decodes the checks inside a service: `Check` first, then `Checks`.
pub(super) fn decode_service_checks(
    single: Option<&Value>,
    several: &[Value],
    service_id: &str,
    service_name: &str,
) -> Result<Vec<CheckRegistration>, ApiError> {
    let mut all = Vec::new();
    if let Some(value) = single {
        let fields = CHECK.take(value)?;
        let shown = CHECK.names.iter().any(|name| fields.is_set(name));
        if shown {
            all.push(fields);
        }
    }
    for value in several {
        all.push(CHECK.take(value)?);
    }
    let definitions = all.iter().map(definition).collect::<Result<Vec<_>, _>>()?;
    let count = all.len();
    let mut checks = Vec::with_capacity(count);
    for (position, (fields, definition)) in all.iter().zip(definitions).enumerate() {
        let common = CommonFields::read(fields)?;
        let status = parse_status(&common.status, "Status for checks must 'passing', 'warning', 'critical'")?;
        let given = [common.check_id, common.id].into_iter().find(|id| !id.is_empty());
        let check_id = given.unwrap_or_else(|| match count {
            1 => format!("service:{service_id}"),
            _ => format!("service:{service_id}:{}", position + 1),
        });
        let name =
            if common.name.is_empty() { format!("Service '{service_name}' check") } else { common.name };
        let service_id = service_id.to_owned();
        let token = fields.text("Token")?.into();
        checks.push(CheckRegistration {
            check_id,
            name,
            notes: common.notes,
            service_id,
            status,
            definition,
            token,
        });
    }
    Ok(checks)
}

struct CommonFields {
    id: String,
    check_id: String,
    name: String,
    notes: String,
    status: String,
}

impl CommonFields {
    fn read(fields: &Fields<'_>) -> Result<Self, ApiError> {
        Ok(Self {
            id: fields.text("ID")?,
            check_id: fields.text("CheckID")?,
            name: fields.text("Name")?,
            notes: fields.text("Notes")?,
            status: fields.text("Status")?,
        })
    }
}

fn parse_status(text: &str, otherwise: &str) -> Result<Option<Status>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    Status::parse(text).map(Some).ok_or_else(|| ApiError::Invalid(otherwise.to_owned()))
}

/// Decodes `Interval`. Clients such as py-consul send a number of seconds without a unit. Consul reads that
/// number as nanoseconds and raises it to the minimum of one second, so the result here is one second too.
fn interval(fields: &Fields<'_>) -> Result<Duration, DecodeError> {
    match fields.duration("Interval") {
        Err(DecodeError::NoUnit { .. }) => Ok(Duration::from_secs(1)),
        found => found,
    }
}

fn definition(fields: &Fields<'_>) -> Result<CheckDefinition, ApiError> {
    let (interval, ttl) = (interval(fields)?, fields.duration("TTL")?);
    let is_alias = fields.is_set("AliasNode") || fields.is_set("AliasService");
    let runs = ["ScriptArgs", "Script", "HTTP", "TCP", "UDP", "GRPC", "H2PING", "OSService"];
    let runs = runs.iter().any(|name| fields.is_set(name));
    let (success_before_passing, failures_before_warning, failures_before_critical) = (
        count(fields, "SuccessBeforePassing")?,
        count(fields, "FailuresBeforeWarning")?,
        count(fields, "FailuresBeforeCritical")?,
    );
    let refusal = if !interval.is_zero() && !ttl.is_zero() {
        "Interval and TTL cannot both be specified"
    } else if runs && interval.is_zero() {
        "Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks"
    } else if is_alias && runs {
        "Interval cannot be set for Alias checks"
    } else if is_alias && !ttl.is_zero() {
        "TTL must be not be set for Alias checks"
    } else if !runs && !is_alias && ttl.is_zero() {
        "TTL must be > 0 for TTL checks"
    } else if fields.integer("OutputMaxSize")? < 0 {
        "MaxOutputMaxSize must be positive"
    } else if failures_before_warning > failures_before_critical {
        "FailuresBeforeWarning can't be higher than FailuresBeforeCritical"
    } else {
        ""
    };
    if !refusal.is_empty() {
        return Err(ApiError::InvalidCheck(refusal.to_owned()));
    }
    let kind = kind(fields, ttl)?;
    let deregister_after = fields.duration("DeregisterCriticalServiceAfter")?;
    let timeout = fields.duration("Timeout")?;
    Ok(CheckDefinition {
        kind,
        interval: if interval.is_zero() { interval } else { interval.max(INTERVAL_MIN) },
        timeout: (!timeout.is_zero()).then_some(timeout),
        success_before_passing,
        failures_before_warning,
        failures_before_critical,
        deregister_critical_service_after: (!deregister_after.is_zero())
            .then(|| deregister_after.max(DEREGISTER_AFTER_MIN)),
        output_max_size: usize::try_from(fields.integer("OutputMaxSize")?).ok().filter(|size| *size > 0),
    })
}

fn count(fields: &Fields<'_>, name: &'static str) -> Result<u32, ApiError> {
    u32::try_from(fields.integer(name)?)
        .map_err(|_| ApiError::InvalidCheck(format!("{name} must not be negative or above {}", u32::MAX)))
}

/// Returns the first check kind that is set, in Consul's order of precedence.
fn kind(fields: &Fields<'_>, ttl: Duration) -> Result<CheckKind, DecodeError> {
    let given = |name: &'static str| fields.text(name).map(|text| Some(text).filter(|text| !text.is_empty()));
    if let Some(target) = given("GRPC")? {
        return Ok(CheckKind::Grpc { target, tls: tls(fields, "GRPCUseTLS", false)? });
    }
    if let Some(url) = given("HTTP")? {
        return http(fields, url);
    }
    if !ttl.is_zero() {
        return Ok(CheckKind::Ttl { ttl });
    }
    if let Some(address) = given("TCP")? {
        return Ok(CheckKind::Tcp { address, tls: tls(fields, "TCPUseTLS", false)? });
    }
    if let Some(address) = given("UDP")? {
        return Ok(CheckKind::Udp { address });
    }
    if fields.is_set("AliasNode") || fields.is_set("AliasService") {
        return Ok(CheckKind::Alias {
            node: fields.text("AliasNode")?,
            service: fields.text("AliasService")?,
        });
    }
    let args = command(fields)?;
    if !args.is_empty() {
        return Ok(match given("DockerContainerID")? {
            Some(container) => CheckKind::Docker { container, args },
            None => CheckKind::Script { args },
        });
    }
    if let Some(address) = given("H2PING")? {
        return Ok(CheckKind::H2Ping { address, tls: tls(fields, "H2PingUseTLS", true)? });
    }
    Ok(CheckKind::OsService { name: fields.text("OSService")? })
}

fn http(fields: &Fields<'_>, url: String) -> Result<CheckKind, DecodeError> {
    let ProbeTls { server_name, skip_verify } = probe_tls(fields)?;
    Ok(CheckKind::Http {
        url,
        method: fields.text("Method")?,
        header: fields.lists("Header")?,
        body: fields.text("Body")?,
        disable_redirects: fields.boolean("DisableRedirects")?,
        tls_skip_verify: skip_verify,
        tls_server_name: server_name,
    })
}

/// The check's TLS settings, if the boolean field `switch` is on. `default` applies if that field is absent.
fn tls(fields: &Fields<'_>, switch: &'static str, default: bool) -> Result<Option<ProbeTls>, DecodeError> {
    let is_on = if fields.get(switch).is_some() { fields.boolean(switch)? } else { default };
    is_on.then(|| probe_tls(fields)).transpose()
}

fn probe_tls(fields: &Fields<'_>) -> Result<ProbeTls, DecodeError> {
    Ok(ProbeTls { server_name: fields.text("TLSServerName")?, skip_verify: fields.boolean("TLSSkipVerify")? })
}

/// The command of a script check. `Script` is a shell command line, as sent by registrators written for early
/// Consul releases.
fn command(fields: &Fields<'_>) -> Result<Vec<String>, DecodeError> {
    let (args, script, shell) = (fields.texts("ScriptArgs")?, fields.text("Script")?, fields.text("Shell")?);
    if !args.is_empty() || script.is_empty() {
        return Ok(args);
    }
    let shell = if shell.is_empty() { SHELL.to_owned() } else { shell };
    Ok(vec![shell, "-c".to_owned(), script])
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::decode_check;
    use crate::health::{CheckKind, ProbeTls};
    use crate::state::Status;

    #[test]
    fn the_id_defaults_to_the_name_and_numbers_are_nanoseconds() {
        let check = decode_check(&json!({"Name": "up", "TTL": 15_000_000_000_u64, "Notes": "n"})).unwrap();
        assert_eq!((check.check_id.as_str(), check.name.as_str(), check.notes.as_str()), ("up", "up", "n"));
        assert_eq!(check.status, None);
        assert_eq!(check.definition.kind, CheckKind::Ttl { ttl: Duration::from_secs(15) });
        let check = decode_check(&json!({
            "id": "i", "name": "up", "service_id": "web", "status": "passing", "http": "http://h/", "header": {"A": ["b"]},
            "method": "PUT", "tls_skip_verify": true, "interval": "10ms", "timeout": "2s",
            "deregister_critical_service_after": "1s", "output_max_size": 5
        }))
        .unwrap();
        assert_eq!((check.check_id.as_str(), check.service_id.as_str()), ("i", "web"));
        assert_eq!(check.status, Some(Status::Passing));
        assert_eq!(check.definition.interval, Duration::from_secs(1));
        assert_eq!(check.definition.deregister_critical_service_after, Some(Duration::from_mins(1)));
        assert_eq!(check.definition.output_max_size, Some(5));
        assert!(matches!(check.definition.kind, CheckKind::Http { tls_skip_verify: true, .. }));
    }

    #[test]
    fn decodes_every_check_kind() {
        let text = str::to_owned;
        let named = ProbeTls { server_name: text("db"), skip_verify: true };
        for (fields, want) in [
            (json!({"TCP": "h:1"}), CheckKind::Tcp { address: text("h:1"), tls: None }),
            (
                json!({"TCP": "h:1", "TCPUseTLS": true, "TLSServerName": "db", "TLSSkipVerify": true}),
                CheckKind::Tcp { address: text("h:1"), tls: Some(named) },
            ),
            (json!({"udp": "h:1"}), CheckKind::Udp { address: text("h:1") }),
            (json!({"grpc": "h:1/web"}), CheckKind::Grpc { target: text("h:1/web"), tls: None }),
            (
                json!({"H2PING": "h:1"}),
                CheckKind::H2Ping { address: text("h:1"), tls: Some(ProbeTls::default()) },
            ),
            (
                json!({"H2PING": "h:1", "h2ping_use_tls": false}),
                CheckKind::H2Ping { address: text("h:1"), tls: None },
            ),
            (json!({"args": ["a", "b"]}), CheckKind::Script { args: vec![text("a"), text("b")] }),
            (
                json!({"Script": "a b"}),
                CheckKind::Script { args: vec![text("/bin/sh"), text("-c"), text("a b")] },
            ),
            (
                json!({"docker_container_id": "c", "Script": "a b", "Shell": "/bin/bash"}),
                CheckKind::Docker {
                    container: text("c"),
                    args: vec![text("/bin/bash"), text("-c"), text("a b")],
                },
            ),
            (json!({"AliasNode": "m2"}), CheckKind::Alias { node: text("m2"), service: String::new() }),
            (json!({"OSService": "sshd", "Interval": 10}), CheckKind::OsService { name: text("sshd") }),
        ] {
            let mut check = json!({"Name": "a", "Interval": "1s"});
            check.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            assert_eq!(decode_check(&check).unwrap().definition.kind, want);
        }
    }

    #[test]
    fn invalid_checks_get_consuls_error_messages() {
        for (body, want) in [
            (json!({"TTL": "1s"}), "Missing check name"),
            (json!({"Name": "a", "Status": "zz", "TTL": "1s"}), "Bad check status"),
            (json!({"Name": "a"}), "Invalid check: TTL must be > 0 for TTL checks"),
            (
                json!({"Name": "a", "HTTP": "x"}),
                "Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
            ),
            (
                json!({"Name": "a", "TTL": "1s", "Interval": "1s"}),
                "Invalid check: Interval and TTL cannot both be specified",
            ),
            (
                json!({"Name": "a", "AliasService": "x", "TCP": "x", "Interval": "1s"}),
                "Invalid check: Interval cannot be set for Alias checks",
            ),
            (
                json!({"Name": "a", "AliasNode": "x", "TTL": "1s"}),
                "Invalid check: TTL must be not be set for Alias checks",
            ),
            (
                json!({"Name": "a", "TCP": "x", "Interval": "1s", "FailuresBeforeWarning": 2}),
                "Invalid check: FailuresBeforeWarning can't be higher than FailuresBeforeCritical",
            ),
            (
                json!({"Name": "a", "DockerContainerID": "x", "Interval": "1s"}),
                "Invalid check: TTL must be > 0 for TTL checks",
            ),
            (
                json!({"Name": "a", "Args": "true", "Interval": "1s"}),
                "Request decode failed: json: cannot unmarshal string into Go struct field .ScriptArgs of type []string",
            ),
            (
                json!({"Name": "a", "TTL": 30}),
                "Request decode failed: TTL: 30 is not a duration: write \"30s\"",
            ),
            (
                json!({"Name": "a", "TCP": "x", "Interval": "10s", "Timeout": 5}),
                "Request decode failed: Timeout: 5 is not a duration: write \"5s\"",
            ),
            (json!({"Name": "a", "TTL": "foo"}), "Request decode failed: time: invalid duration \"foo\""),
            (json!({"Name": "a", "Foo": 1}), "Request decode failed: json: unknown field \"Foo\""),
        ] {
            assert_eq!(decode_check(&body).unwrap_err().to_string(), want);
        }
    }
}
