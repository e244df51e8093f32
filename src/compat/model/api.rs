//! The released paths below `corediscover::model::api`.

pub use corediscover_catalog::api::{ApiError, decode_check, decode_service};
pub use corediscover_catalog::encoding::fields::DecodeError;
pub mod acl {
    pub use corediscover_catalog::api::acl::{
        AnswerRow, AuthMethodRequest, AuthMethodRow, BindingRuleRow, DecidedBy, Explanation, GivenToken,
        LoginRequest, PolicyRow, PolicyStub, Question, ReplicationRow, RoleRow, RuleRow, TemplateRow,
        TokenRow, bootstrap_secret, changed_token, check_id, check_policy, check_role, decode_binding_rule,
        decode_policy, decode_questions, decode_role, decode_token, new_token, parse_permission, preview,
        template_variable,
    };
}
pub mod agent {
    pub use corediscover_catalog::api::agent::{
        AgentSelf, AgentSelf as Myself, aggregated_status, check, check_of_health, decode_check_update,
        member, myself, service,
    };
}
pub mod authorize {
    pub use corediscover_catalog::api::authorize::{Authorization, decide, decode_target};
}
pub mod catalog {
    pub use corediscover_catalog::api::catalog::{
        Addressed, decode_deregister, decode_register, node, node_service, node_with_service_list,
        node_with_services, service_names, service_node,
    };
}
pub mod check_definition {
    pub use corediscover_catalog::api::check_definition::CHECK;
    pub use corediscover_catalog::api::decode_check;
}
pub mod config_entry {
    pub use corediscover_catalog::api::config_entry::{
        ConfigEntryError, NewConfigEntry, check_kind, config_entry, decode_config_entry,
    };
}
pub mod debug_config {
    pub use corediscover_catalog::api::debug_config::{
        CLUSTER_ACL_POLICY, CLUSTER_SECURITY_MODE, IGNORED_PROTECTION, OLD_SERVERS_HAVE_TOKENS,
        WAITS_FOR_ACLS,
    };
}
pub mod fields {
    pub use corediscover_catalog::encoding::fields::{DecodeError, Fields, Table};
}
pub mod filter {
    pub use corediscover_catalog::api::filter::{
        CHECK, CONFIG_ENTRY, Filter, FilterError, HEALTH, LimitError, MEMBER, NODE, SERVICE, SERVICE_NODE,
        Shape, Work,
    };
}
pub mod go {
    pub use corediscover_catalog::encoding::go::{
        append_f64, append_lossy_str, bytes, compact, indent, indent_with, indent_within,
    };
}
pub mod health {
    pub use corediscover_catalog::api::health::{check, service_row};
}
pub mod json {
    pub use corediscover_catalog::encoding::json::{
        base64, boolean, field, list, number, number_field, object, raw, text, text_map, text_map_or_null,
        texts, value,
    };
}
pub mod kv {
    pub use corediscover_catalog::api::kv::{entry, rows};
}
pub mod mesh {
    pub use corediscover_catalog::api::mesh::{
        CONNECT, KIND_HAS_NO_EFFECT, LOCALITY, NO_SIDECARS, PROXY, UPSTREAM, asks_for_mesh, is_proxy_kind,
    };
}
pub mod ports {
    pub use corediscover_catalog::api::ports::NAMED_PORT;
}
pub mod prepared_query {
    pub use corediscover_catalog::api::prepared_query::{decode, validate};
}
pub mod service_definition {
    pub use corediscover_catalog::api::decode_service;
    pub use corediscover_catalog::api::service_definition::{
        ADDRESS, SERVICE, WEIGHTS, validate_meta, validate_meta_filter,
    };
}
pub mod session {
    pub use corediscover_catalog::api::session::{SessionError, SessionRow, decode_session};
}
pub mod summary {
    pub use corediscover_catalog::api::summary::{NodeSummary, ServiceSummary};
}
pub mod syntax {
    pub use corediscover_catalog::encoding::syntax::{parse_first, parse_whole};
}
pub mod txn {
    pub use corediscover_catalog::api::txn::{
        MISSING_SESSION, OPERATIONS_MAX, ReadFields, Transaction, TxnBodyError, answer, decode_txn,
    };
}
