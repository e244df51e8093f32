//! Authorization queries (`/v1/internal/acl/authorize`), which web UIs send to decide which actions to offer.

use serde::Serialize;
use serde_json::Value;

use crate::acl::{Access, Resource};
use crate::encoding::fields::{DecodeError, Table};

const QUESTION: Table = Table {
    type_name: "structs.ACLAuthorizationRequest",
    names: &["Resource", "Segment", "Access"],
    aliases: &[],
};

/// A query whether a token has an access level on a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Question {
    resource: String,
    /// The name of the resource; empty for kinds without names.
    #[serde(skip_serializing_if = "String::is_empty")]
    segment: String,
    access: String,
}

/// An authorization query with its result.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AnswerRow {
    #[serde(flatten)]
    question: Question,
    allow: bool,
}

/// Decodes a request body that holds a list of authorization queries.
///
/// # Errors
/// Returns Go's error messages.
pub fn decode_questions(value: &Value) -> Result<Vec<Question>, DecodeError> {
    let questions: &[Value] = match value {
        Value::Null => return Ok(Vec::new()),
        Value::Array(questions) => questions,
        other => {
            let found = if other.is_object() { "object" } else { "value" }.to_owned();
            return Err(DecodeError::ValueType { found, wanted: "[]structs.ACLAuthorizationRequest" });
        }
    };
    let question = |value: &Value| -> Result<Question, DecodeError> {
        let fields = QUESTION.take(value)?;
        let (resource, segment) = (fields.text("Resource")?, fields.text("Segment")?);
        Ok(Question { resource, segment, access: fields.text("Access")? })
    };
    questions.iter().map(question).collect()
}

impl Question {
    /// Evaluates the query with `allows`.
    ///
    /// # Errors
    /// Returns Consul's error message for an unknown resource or access level.
    pub fn answer(self, allows: impl Fn(Resource<'_>, Access) -> bool) -> Result<AnswerRow, String> {
        let allow = self.wanted()?.is_some_and(|(resource, access)| allows(resource, access));
        Ok(AnswerRow { question: self, allow })
    }

    /// The requested resource and access level; `None` if the request is always denied.
    fn wanted(&self) -> Result<Option<(Resource<'_>, Access)>, String> {
        let (kind, name) = (self.resource.as_str(), self.segment.as_str());
        // Read access to a service includes its intentions.
        let resource = resource(if kind == "intention" { "service" } else { kind }, name)
            .ok_or_else(|| format!("Invalid ACL resource requested: {kind:?}"))?;
        let (resource, access) = with_access(resource, &self.access)
            .ok_or_else(|| format!("Invalid access level for {kind} resource: {}", self.access))?;
        // There is no service mesh, so intentions cannot be written.
        Ok((kind != "intention" || access == Access::Read).then_some((resource, access)))
    }
}

/// Parses a resource kind, as ACL rules spell it.
pub(super) fn resource<'a>(kind: &str, name: &'a str) -> Option<Resource<'a>> {
    Some(match kind {
        "acl" => Resource::Acl,
        "agent" => Resource::Agent(name),
        "event" => Resource::Event(name),
        "key" => Resource::Key(name),
        "keyring" => Resource::Keyring,
        "mesh" => Resource::Mesh,
        "node" => Resource::Node(name),
        "operator" => Resource::Operator,
        "peering" => Resource::Peering,
        "query" => Resource::Query(name),
        "service" => Resource::Service(name),
        "session" => Resource::Session(name),
        _ => return None,
    })
}

/// Parses an access level. For `list` and `write-prefix`, a key's name is a prefix.
pub(super) fn with_access<'a>(resource: Resource<'a>, access: &str) -> Option<(Resource<'a>, Access)> {
    Some(match (resource, access.to_ascii_lowercase().as_str()) {
        (_, "read") => (resource, Access::Read),
        (_, "write") => (resource, Access::Write),
        (Resource::Key(name), "list") => (Resource::KeyPrefix(name), Access::List),
        (Resource::Key(name), "write-prefix") => (Resource::KeyPrefix(name), Access::Write),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::decode_questions;
    use crate::acl::{DefaultPolicy, Permissions, rules};

    #[test]
    fn authorization_queries_follow_the_rules() {
        let rules = "key_prefix \"a/\" { policy = \"write\" }\nkey \"a/b\" { policy = \"read\" }\n\
                     operator = \"read\"\nservice \"web\" { policy = \"write\" }";
        let may = Permissions::of([&rules::parse(rules).unwrap()], DefaultPolicy::Deny);
        for (resource, segment, access, allow) in [
            ("key", "a/c", "write", true),
            ("key", "a/b", "WRITE", false),
            ("key", "a/", "list", true),
            ("key", "a/", "write-prefix", false),
            ("operator", "", "read", true),
            ("peering", "", "read", true),
            ("peering", "", "write", false),
            ("service", "web", "write", true),
            ("intention", "web", "read", true),
            ("intention", "web", "write", false),
            ("acl", "", "read", false),
        ] {
            let request = json!([{ "Resource": resource, "Segment": segment, "Access": access }]);
            let [question] = <[_; 1]>::try_from(decode_questions(&request).unwrap()).unwrap();
            let answer = question.answer(|resource, access| may.allows(resource, access)).unwrap();
            assert_eq!(answer.allow, allow, "{request}");
        }
    }

    #[test]
    fn rejects_unknown_resources_access_levels_and_fields() {
        for (request, expected_error) in [
            (json!([{ "Resource": "x", "Access": "read" }]), "Invalid ACL resource requested: \"x\""),
            (
                json!([{ "Resource": "node", "Access": "list" }]),
                "Invalid access level for node resource: list",
            ),
        ] {
            let question = decode_questions(&request).unwrap().remove(0);
            assert_eq!(question.answer(|_, _| true).unwrap_err(), expected_error);
        }
        for wrong in [json!("x"), json!({ "Resource": "acl" }), json!([{ "Name": "x" }])] {
            assert!(decode_questions(&wrong).is_err(), "{wrong}");
        }
        assert_eq!(decode_questions(&json!(null)), Ok(Vec::new()));
    }
}
