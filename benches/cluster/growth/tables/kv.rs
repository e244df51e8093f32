//! KV entries, transactions, sessions and locks.

use super::DEFAULTS;
use crate::growth::operation::{DataSet, flat, linear};

const CHANGE: &[&str] = &["PUT kv/db/key value-$n"];
const CREATE_SESSION: &str = r#"PUT session/create {"Name": "session-$n", "TTL": "1h", "LockDelay": "0s"}"#;
const DESTROY_SESSION: &str = "PUT session/destroy/$id";
const ACQUIRE: &str = "PUT kv/locks/$n?acquire=$id";

pub(super) const KEYS: DataSet = DataSet {
    name: "keys",
    size: 10_000,
    fill: &[r#"TXN {"KV": {"Verb": "set", "Key": "dir-$group/key-$n", "Value": "dmFsdWU="}}"#],
    fixed: &[CREATE_SESSION, "PUT kv/db/lock?acquire=$id"],
    change: CHANGE,
    reads: &[
        flat("GET kv/db/key", "db/key"),
        flat("GET kv/db/?recurse", "db/lock"),
        flat("GET kv/?keys&separator=/", "dir-99/"),
        flat("GET kv/d?keys&separator=/", "dir-99/"),
        linear("GET kv/?keys", "key-$last"),
        linear("GET kv/?recurse", "key-$last"),
        flat("GET session/locks", "db/lock"),
        flat(r#"PUT txn [{"KV": {"Verb": "get-tree", "Key": "db/"}}]"#, "db/lock").note("get-tree"),
    ],
    others: &[
        flat("GET kv/db/key?raw&consistent", "value"),
        flat("GET kv/?recurse", "db/key").narrow(CHANGE),
        flat(CHANGE[0], "true"),
        flat("PUT kv/new?cas=0 value", "true").undo(&["DELETE kv/new"]),
        flat("DELETE kv/new", "true").before(&["PUT kv/new value"]),
        flat("DELETE kv/new/?recurse", "true").before(&["PUT kv/new/a value", "PUT kv/new/b value"]),
        flat(r#"PUT txn [{"KV": {"Verb": "set", "Key": "new", "Flags": $n}}]"#, "new").note("set"),
        flat(DESTROY_SESSION, "true").before(&[CREATE_SESSION, ACQUIRE]),
        flat("GET agent/metrics", "Gauges").before(CHANGE),
        linear("GET snapshot", "").before(CHANGE),
        linear("PUT snapshot $snapshot", "").before(&["GET snapshot"]),
        linear("DELETE kv/dir-?recurse", "true").before(&["GET snapshot"]).undo(&["PUT snapshot $snapshot"]),
    ],
    ..DEFAULTS
};

pub(super) const TOMBSTONES: DataSet = DataSet {
    name: "deleted keys",
    fill: &[r#"TXN {"KV": {"Verb": "set", "Key": "db/$n"}}, {"KV": {"Verb": "delete", "Key": "db/$n"}}"#],
    change: CHANGE,
    reads: &[flat("GET kv/db/?recurse", "db/key")],
    others: &[flat("DELETE kv/db/key", "true").before(CHANGE)],
    ..DEFAULTS
};

const DB_NODE: &str = r#"PUT catalog/register {"Node": "db", "Address": "192.0.2.1",
    "Check": {"Name": "alive", "Status": "passing"}}"#;
const DB_FAILS: &str = r#"PUT catalog/register {"Node": "db", "Address": "192.0.2.1",
    "Check": {"Name": "alive", "Status": "critical"}}"#;
const DB_SESSION: &str = r#"PUT session/create {"Node": "db", "TTL": "1h", "NodeChecks": ["alive"]}"#;

pub(super) const SESSIONS: DataSet = DataSet {
    name: "sessions with locks",
    fill: &[CREATE_SESSION, ACQUIRE],
    fixed: &[DB_NODE, DB_SESSION],
    change: &[DESTROY_SESSION, DB_SESSION],
    reads: &[
        flat("GET session/info/$id", "$id"),
        flat("GET session/node/db", "$id"),
        linear("GET session/list", "session-$last"),
        linear("GET session/locks", "locks/$last"),
    ],
    others: &[
        flat("PUT session/renew/$id", "$id"),
        flat("PUT kv/lock?acquire=$id", "true").undo(&["PUT kv/lock?release=$id"]),
        flat("PUT kv/lock?release=$id", "true").before(&["PUT kv/lock?acquire=$id"]),
        flat(CREATE_SESSION, "ID").undo(&[DESTROY_SESSION]),
        flat(DESTROY_SESSION, "true").before(&[CREATE_SESSION, ACQUIRE]),
        flat(DB_FAILS, "true").before(&[DB_NODE, DB_SESSION]).note("invalidates a session"),
    ],
    ..DEFAULTS
};
