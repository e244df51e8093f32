//! Decodes prepared query definitions and validates them by Consul's rules. Responses serialize the catalog's
//! type directly.

use corediscover_base::duration;
use serde_json::Value;

use super::ApiError;
use super::service_definition::validate_meta_filter;
use crate::encoding::fields::{DecodeError, Fields, Table};
use crate::state::tables::prepared_queries::{
    DnsOptions, Failover, FailoverTarget, HIDDEN, PreparedQuery, ServiceQuery, Template,
};

// Clients may send a response back unchanged, so the indexes are accepted too.
const QUERY: Table = Table {
    type_name: "structs.PreparedQuery",
    names: &["ID", "Name", "Session", "Token", "Template", "Service", "DNS", "CreateIndex", "ModifyIndex"],
    aliases: &[],
};

const TEMPLATE: Table = Table {
    type_name: "structs.QueryTemplateOptions",
    names: &["Type", "Regexp", "RemoveEmptyTags"],
    aliases: &[],
};

const SERVICE: Table = Table {
    type_name: "structs.ServiceQuery",
    names: &[
        "Service",
        "SamenessGroup",
        "Namespace",
        "Partition",
        "Peer",
        "Failover",
        "OnlyPassing",
        "IgnoreCheckIDs",
        "Near",
        "Tags",
        "NodeMeta",
        "ServiceMeta",
        "Connect",
    ],
    aliases: &[],
};

const FAILOVER: Table = Table {
    type_name: "structs.QueryFailoverOptions",
    names: &["NearestN", "Datacenters", "Targets"],
    aliases: &[],
};

const TARGET: Table = Table {
    type_name: "structs.QueryFailoverTarget",
    names: &["Peer", "Datacenter", "Namespace", "Partition"],
    aliases: &[],
};

const DNS: Table = Table { type_name: "structs.QueryDNSOptions", names: &["TTL"], aliases: &[] };

/// Decodes a query definition.
///
/// # Errors
/// Fails if a field is unknown, has the wrong type, or requests an unsupported feature.
pub fn decode(body: &Value) -> Result<PreparedQuery, ApiError> {
    let fields = QUERY.take(body)?;
    let template = TEMPLATE.take(part(&fields, "Template"))?;
    let dns = DNS.take(part(&fields, "DNS"))?;
    Ok(PreparedQuery {
        id: fields.text("ID")?,
        name: fields.text("Name")?,
        session: fields.text("Session")?,
        token: fields.text("Token")?,
        template: Template {
            kind: template.text("Type")?,
            regexp: template.text("Regexp")?,
            remove_empty_tags: template.boolean("RemoveEmptyTags")?,
        },
        service: service(&SERVICE.take(part(&fields, "Service"))?)?,
        dns: DnsOptions { ttl: dns.text("TTL")? },
        create_index: 0,
        modify_index: 0,
    })
}

fn part<'a>(fields: &Fields<'a>, name: &str) -> &'a Value {
    fields.get(name).unwrap_or(&Value::Null)
}

fn texts(fields: &Fields<'_>, name: &'static str) -> Result<Option<Vec<String>>, DecodeError> {
    fields.get(name).map(|_| fields.texts(name)).transpose()
}

fn service(fields: &Fields<'_>) -> Result<ServiceQuery, ApiError> {
    for name in ["SamenessGroup", "Namespace", "Partition", "Peer"] {
        if !matches!(fields.text(name)?.as_str(), "" | "default") {
            let text = format!("Invalid prepared query: Service.{name} is not supported by this agent");
            return Err(ApiError::Invalid(text));
        }
    }
    let failover = FAILOVER.take(part(fields, "Failover"))?;
    Ok(ServiceQuery {
        service: fields.text("Service")?,
        failover: Failover {
            nearest_n: failover.integer("NearestN")?,
            datacenters: texts(&failover, "Datacenters")?,
            targets: failover.get("Targets").map(|_| targets(&failover)).transpose()?,
        },
        only_passing: fields.boolean("OnlyPassing")?,
        ignore_check_ids: texts(fields, "IgnoreCheckIDs")?,
        near: fields.text("Near")?,
        tags: texts(fields, "Tags")?,
        node_meta: fields.text_map("NodeMeta")?,
        service_meta: fields.text_map("ServiceMeta")?,
        connect: fields.boolean("Connect")?,
    })
}

fn targets(failover: &Fields<'_>) -> Result<Vec<FailoverTarget>, DecodeError> {
    let target = |value: &Value| -> Result<FailoverTarget, DecodeError> {
        let fields = TARGET.take(value)?;
        Ok(FailoverTarget { peer: fields.text("Peer")?, datacenter: fields.text("Datacenter")? })
    };
    failover.list("Targets", "[]structs.QueryFailoverTarget")?.iter().map(target).collect()
}

/// Validates a definition, except for its template and for checks that depend on other queries.
///
/// # Errors
/// Returns Consul's error message.
pub fn validate(query: &PreparedQuery) -> Result<(), String> {
    problem(query).map_or(Ok(()), |problem| Err(format!("Invalid prepared query: {problem}")))
}

fn problem(query: &PreparedQuery) -> Option<String> {
    if query.name.is_empty() && query.session.is_empty() && !query.is_template() {
        return Some("Must be bound to a session".to_owned());
    }
    if query.token == HIDDEN {
        let text = "it looks like a query definition with a redacted token was submitted";
        return Some(format!("Bad Token '{HIDDEN}', {text}"));
    }
    let service = &query.service;
    if service.service.is_empty() {
        return Some("Must provide a Service name to query".to_owned());
    }
    if service.failover.nearest_n < 0 {
        return Some(format!("Bad NearestN '{}', must be >= 0", service.failover.nearest_n));
    }
    let filters = [&service.node_meta, &service.service_meta];
    if let Some(problem) = filters.into_iter().flatten().find_map(|pairs| validate_meta_filter(pairs).err()) {
        return Some(problem);
    }
    if query.dns.ttl.is_empty() {
        return None;
    }
    match duration::parse(&query.dns.ttl) {
        Ok(0..) => None,
        Ok(nanoseconds) => Some(format!("DNS TTL '{nanoseconds}', must be >=0")),
        Err(error) => Some(format!("Bad DNS TTL '{}': {error}", query.dns.ttl)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{decode, validate};
    use crate::encoding::go;

    #[test]
    fn a_definition_is_returned_as_consul_returns_it() {
        let given = json!({"name": "a", "service": {"service": "w", "tags": [], "only_passing": true,
            "failover": {"nearestn": 3, "datacenters": ["dc9"]}, "ServiceMeta": {"v": "<1>"}}, "dns": {"ttl": "10s"}});
        let want = concat!(
            r#"{"ID":"","Name":"a","Session":"","Token":"","Template":{"Type":"","Regexp":"","RemoveEmptyTags":false},"#,
            r#""Service":{"Service":"w","Failover":{"NearestN":3,"Datacenters":["dc9"]},"OnlyPassing":true,"#,
            r#""IgnoreCheckIDs":null,"Near":"","Tags":[],"NodeMeta":null,"ServiceMeta":{"v":"\u003c1\u003e"},"#,
            r#""Connect":false},"DNS":{"TTL":"10s"},"CreateIndex":0,"ModifyIndex":0}"#
        );
        let query = decode(&given).unwrap();
        let written = String::from_utf8(go::compact(&query).unwrap()).unwrap();
        assert_eq!((written.as_str(), validate(&query)), (want, Ok(())));
        assert_eq!(
            decode(&serde_json::from_str(&written).unwrap()),
            Ok(query),
            "a response can be sent back"
        );
    }

    #[test]
    fn invalid_definitions_get_consuls_error_messages() {
        for (body, want) in [
            (json!(null), "Must be bound to a session"),
            (json!({"Service": {"Service": "w"}}), "Must be bound to a session"),
            (json!({"Name": "a", "Service": {}}), "Must provide a Service name to query"),
            (
                json!({"Name": "a", "Service": {"Service": "w", "Failover": {"NearestN": -1}}}),
                "Bad NearestN '-1', must be >= 0",
            ),
            (
                json!({"Name": "a", "Service": {"Service": "w", "NodeMeta": {"": "x"}}}),
                "Couldn't load metadata pair ('', 'x'): Key cannot be blank",
            ),
            (
                json!({"Name": "a", "Service": {"Service": "w"}, "DNS": {"TTL": "x"}}),
                "Bad DNS TTL 'x': time: invalid duration \"x\"",
            ),
            (
                json!({"Name": "a", "Service": {"Service": "w"}, "DNS": {"TTL": "-1s"}}),
                "DNS TTL '-1000000000', must be >=0",
            ),
        ] {
            let text = validate(&decode(&body).unwrap()).unwrap_err();
            assert_eq!(text, format!("Invalid prepared query: {want}"), "{body}");
        }
        assert!(decode(&json!({"Name": "a", "Foo": 1})).is_err());
        assert!(decode(&json!({"Service": {"Service": "w", "Peer": "other"}})).is_err());
    }
}
