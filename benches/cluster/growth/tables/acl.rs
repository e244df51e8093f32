//! ACL tokens, policies and roles.

use super::DEFAULTS;
use crate::growth::operation::{DataSet, flat, linear};

/// Each new token has a service identity of its own, so that no two tokens have the same permissions.
pub(in crate::growth) const NEW_READ_ALL_TOKEN: &[&str] = &[r#"PUT acl/token {"SecretID": "$uuid",
    "Policies": [{"Name": "everything"}], "ServiceIdentities": [{"ServiceName": "own-$n"}]}"#];
pub(in crate::growth) const NEW_RESTRICTED_TOKEN: &[&str] = &[r#"PUT acl/token {"SecretID": "$uuid",
    "Policies": [{"Name": "restricted"}], "ServiceIdentities": [{"ServiceName": "secret-$n"}]}"#];

const POLICY: &str = r#"PUT acl/policy {"Name": "policy-$n", "Rules": "key \"$n\" { policy = \"read\" }"}"#;
const ROLE: &str = r#"PUT acl/role {"Name": "role-$n", "Policies": [{"Name": "narrow"}]}"#;
const TOKEN: &str = r#"PUT acl/token {"AccessorID": "$uuid", "Policies": [{"Name": "narrow"}]}"#;
const LINKED_TOKEN: &str = r#"PUT acl/token {"AccessorID": "$uuid", "ExpirationTTL": "1h",
    "Policies": [{"Name": "policy-$n"}], "Roles": [{"Name": "role-$n"}]}"#;
const DELETE_POLICY: &str = "DELETE acl/policy/$id";
const DELETE_ROLE: &str = "DELETE acl/role/$id";
const DELETE_TOKEN: &str = "DELETE acl/token/$uuid";
const AUTHORIZE: &str =
    r#"POST internal/acl/authorize [{"Resource": "key", "Segment": "a", "Access": "read"}]"#;

pub(super) const TOKENS: DataSet = DataSet {
    name: "tokens, policies and roles",
    size: 500,
    fill: &[POLICY, ROLE, LINKED_TOKEN],
    change: &[POLICY, DELETE_POLICY, ROLE, DELETE_ROLE, TOKEN, DELETE_TOKEN],
    reads: &[
        linear("GET acl/tokens", "policy-$last"),
        linear("GET acl/policies", "policy-$last"),
        linear("GET acl/roles", "role-$last"),
        flat("GET acl/token/self", "AccessorID"),
        flat("GET acl/policy/name/policy-$last", "policy-$last"),
        flat("GET acl/role/name/role-$last", "role-$last"),
        flat(AUTHORIZE, "true"),
        flat("GET catalog/nodes", "s1"),
    ],
    others: &[
        flat(POLICY, "policy-$n").undo(&[DELETE_POLICY]),
        flat("GET acl/policy/$id", "policy-$n").before(&[POLICY]).undo(&[DELETE_POLICY]),
        flat(r#"PUT acl/policy/$id {"Name": "renamed"}"#, "renamed").before(&[POLICY]).undo(&[DELETE_POLICY]),
        flat(DELETE_POLICY, "true").before(&[POLICY]),
        flat(ROLE, "role-$n").undo(&[DELETE_ROLE]),
        flat("GET acl/role/$id", "role-$n").before(&[ROLE]).undo(&[DELETE_ROLE]),
        flat(r#"PUT acl/role/$id {"Name": "renamed"}"#, "renamed").before(&[ROLE]).undo(&[DELETE_ROLE]),
        flat(DELETE_ROLE, "true").before(&[ROLE]),
        flat(TOKEN, "$uuid").undo(&[DELETE_TOKEN]),
        flat("GET acl/token/$uuid", "$uuid").before(&[TOKEN]).undo(&[DELETE_TOKEN]),
        flat(r#"PUT acl/token/$uuid {"Description": "new"}"#, "new").before(&[TOKEN]).undo(&[DELETE_TOKEN]),
        flat(DELETE_TOKEN, "true").before(&[TOKEN]),
        flat("PUT acl/token/$uuid/clone {}", "narrow").before(&[TOKEN]).undo(&[DELETE_TOKEN]),
    ],
    ..DEFAULTS
};
