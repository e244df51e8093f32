//! JSON for `/v1/session`.

use corediscover_base::duration;
use serde::Serialize;
use serde_json::Value;

use crate::encoding::fields::{DecodeError, Fields, Table};
use crate::state::SERF_HEALTH;
use crate::state::tables::sessions::{Behavior, Session};

const SESSION: Table = Table {
    type_name: "struct { LockDelay interface {}; *structs.Alias }",
    names: &[
        "ID",
        "Name",
        "Node",
        "LockDelay",
        "Behavior",
        "TTL",
        "NodeChecks",
        "ServiceChecks",
        "Checks",
        "CreateIndex",
        "ModifyIndex",
    ],
    aliases: &[],
};

const SERVICE_CHECK: Table =
    Table { type_name: "structs.ServiceCheck", names: &["ID", "Namespace"], aliases: &[] };

const SECOND: i64 = 1_000_000_000;
/// Consul's default lock delay.
const LOCK_DELAY_DEFAULT: i64 = 15 * SECOND;
/// As in Consul, a numeric `LockDelay` below this value is in seconds, and any other is in nanoseconds.
const LOCK_DELAY_SECONDS_BELOW: f64 = 1000.0;
const TTL_MIN: i64 = 10 * SECOND;
const TTL_MAX: i64 = 86_400 * SECOND;

/// Why a session cannot be created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The body could not be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A value that Consul's servers reject.
    #[error("{0}")]
    Refused(String),
}

/// Decodes the body of `PUT /v1/session/create`. `node` is the default node. As in Consul, unknown fields are
/// ignored, and the session always gets the new `id`.
///
/// # Errors
/// Returns Consul's error messages.
pub fn decode_session(value: &Value, id: String, node: &str) -> Result<Session, SessionError> {
    let known = match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(name, _)| SESSION.name_of(name).is_some());
            Value::Object(fields.map(|(name, value)| (name.clone(), value.clone())).collect())
        }
        other => other.clone(),
    };
    let fields = SESSION.take(&known)?;
    let lock_delay = lock_delay(&fields)?;
    let checks = fields.texts("Checks")?;
    let has_no_checks = fields.get("Checks").is_some() && checks.is_empty();
    let node_checks = match fields.get("NodeChecks") {
        Some(_) => fields.texts("NodeChecks")?,
        None if has_no_checks => Vec::new(),
        None => vec![SERF_HEALTH.to_owned()],
    };
    let session = Session {
        id,
        name: fields.text("Name")?,
        node: Some(fields.text("Node")?).filter(|name| !name.is_empty()).unwrap_or_else(|| node.to_owned()),
        lock_delay,
        behavior: Behavior::Release,
        ttl: fields.text("TTL")?,
        node_checks,
        service_checks: service_checks(&fields)?,
        checks,
        create_index: 0,
        modify_index: 0,
    };
    let behavior = match fields.text("Behavior")?.as_str() {
        "" | "release" => Behavior::Release,
        "delete" => Behavior::Delete,
        other => return Err(SessionError::Refused(format!("Invalid Behavior setting '{other}'"))),
    };
    check_ttl(&session.ttl)?;
    Ok(Session { behavior, ..session })
}

/// The lock delay in nanoseconds. Negative values become 0.
fn lock_delay(fields: &Fields<'_>) -> Result<u64, DecodeError> {
    let nanoseconds = match fields.get("LockDelay") {
        None => LOCK_DELAY_DEFAULT,
        Some(Value::String(text)) => duration::parse(text)?,
        Some(Value::Number(number)) => {
            let number = number.as_f64().unwrap_or_default();
            let unit = if number < LOCK_DELAY_SECONDS_BELOW { 1e9 } else { 1.0 };
            #[allow(clippy::cast_possible_truncation, reason = "a huge delay saturates at the maximum")]
            let nanoseconds = (number * unit) as i64;
            nanoseconds
        }
        Some(_) => 0,
    };
    Ok(u64::try_from(nanoseconds).unwrap_or(0))
}

fn service_checks(fields: &Fields<'_>) -> Result<Vec<String>, DecodeError> {
    let checks = fields.list("ServiceChecks", "[]structs.ServiceCheck")?.iter().map(|check| {
        match SERVICE_CHECK.take(check) {
            Ok(check) => check.text("ID"),
            Err(DecodeError::ValueType { found, wanted }) => {
                Err(DecodeError::FieldType { found, field: "ServiceChecks", wanted })
            }
            Err(error) => Err(error),
        }
    });
    checks.collect()
}

fn check_ttl(text: &str) -> Result<(), SessionError> {
    if text.is_empty() {
        return Ok(());
    }
    let ttl = duration::parse(text)
        .map_err(|error| SessionError::Refused(format!("Session TTL '{text}' invalid: {error}")))?;
    if ttl != 0 && !(TTL_MIN..=TTL_MAX).contains(&ttl) {
        let text = format!("Invalid Session TTL '{ttl}', must be between [10s=24h0m0s]");
        return Err(SessionError::Refused(text));
    }
    Ok(())
}

/// A session as clients see it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SessionRow<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    node: &'a str,
    lock_delay: u64,
    behavior: Behavior,
    #[serde(rename = "TTL")]
    ttl: &'a str,
    node_checks: &'a [String],
    service_checks: Option<Vec<ServiceCheck<'a>>>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    checks: &'a [String],
    create_index: u64,
    modify_index: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceCheck<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    namespace: &'static str,
}

impl<'a> From<&'a Session> for SessionRow<'a> {
    fn from(session: &'a Session) -> Self {
        let service_checks = session.service_checks.iter().map(|id| ServiceCheck { id, namespace: "" });
        Self {
            id: &session.id,
            name: &session.name,
            node: &session.node,
            lock_delay: session.lock_delay,
            behavior: session.behavior,
            ttl: &session.ttl,
            node_checks: &session.node_checks,
            service_checks: Some(service_checks.collect()).filter(|checks: &Vec<_>| !checks.is_empty()),
            checks: &session.checks,
            create_index: session.create_index,
            modify_index: session.modify_index,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{SessionRow, decode_session};
    use crate::encoding::go;

    fn answer(body: &Value) -> String {
        match decode_session(body, "u".to_owned(), "n1") {
            Ok(session) => String::from_utf8(go::compact(&SessionRow::from(&session)).unwrap()).unwrap(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn defaults_match_consul() {
        let want = r#"{"ID":"u","Name":"","Node":"n1","LockDelay":15000000000,"Behavior":"release","TTL":"","NodeChecks":["serfHealth"],"ServiceChecks":null,"CreateIndex":0,"ModifyIndex":0}"#;
        for body in [Value::Null, json!({}), json!({"Foo": 1, "ID": "x"})] {
            assert_eq!(answer(&body), want, "{body}");
        }
    }

    #[test]
    fn fields_are_read_as_consul_reads_them() {
        for (body, want) in [
            (json!({"LockDelay": "0s"}), r#""LockDelay":0,"#),
            (json!({"lockdelay": 5}), r#""LockDelay":5000000000,"#),
            (json!({"LockDelay": 2_000_000_000}), r#""LockDelay":2000000000,"#),
            (json!({"LockDelay": "-1s"}), r#""LockDelay":0,"#),
            (json!({"Behavior": "delete", "TTL": "10s"}), r#""Behavior":"delete","TTL":"10s","#),
            (json!({"Checks": []}), r#""NodeChecks":[],"ServiceChecks":null,"CreateIndex""#),
            (json!({"NodeChecks": []}), r#""NodeChecks":[],"ServiceChecks":null,"CreateIndex""#),
            (json!({"Checks": ["a"]}), r#""NodeChecks":["serfHealth"],"ServiceChecks":null,"Checks":["a"],"#),
            (json!({"ServiceChecks": [{"ID": "a"}]}), r#""ServiceChecks":[{"ID":"a","Namespace":""}],"#),
        ] {
            assert!(answer(&body).contains(want), "{body}: {}", answer(&body));
        }
    }

    #[test]
    fn invalid_sessions_get_consuls_error_messages() {
        for (body, want) in [
            (json!({"TTL": "5s"}), "Invalid Session TTL '5000000000', must be between [10s=24h0m0s]"),
            (json!({"TTL": "-10s"}), "Invalid Session TTL '-10000000000', must be between [10s=24h0m0s]"),
            (json!({"TTL": "foo"}), r#"Session TTL 'foo' invalid: time: invalid duration "foo""#),
            (json!({"TTL": "10"}), r#"Session TTL '10' invalid: time: missing unit in duration "10""#),
            (json!({"TTL": 10}), "json: cannot unmarshal number into Go struct field .TTL of type string"),
            (json!({"Behavior": "Delete"}), "Invalid Behavior setting 'Delete'"),
            (json!({"LockDelay": "foo"}), r#"time: invalid duration "foo""#),
            (
                json!([]),
                "json: cannot unmarshal array into Go value of type struct { LockDelay interface {}; *structs.Alias }",
            ),
            (
                json!({"ServiceChecks": ["a"]}),
                "json: cannot unmarshal string into Go struct field .ServiceChecks of type structs.ServiceCheck",
            ),
        ] {
            assert_eq!(answer(&body), want, "{body}");
        }
    }
}
