//! Intentional differences between our responses and Consul's recorded ones. `docs/compatibility.md`
//! describes them for users.

/// The scenario name, the step number, a prefix of the reported difference, and the reason for it.
pub(super) type Difference = (&'static str, usize, &'static str, &'static str);
/// A step number that matches every step.
pub(super) const ANY_STEP: usize = 0;

/// Returns the prefixes of the differences that are allowed in a step.
pub(super) fn of_step(scenario: &str, step: usize) -> Vec<&'static str> {
    let all = INTENTIONAL.iter().chain(INTERMITTENT);
    let own = all.filter(|one| one.0 == scenario && [step, ANY_STEP].contains(&one.1));
    own.map(|one| one.2).collect()
}

const NEWER_CONSUL: &str = "we follow Consul 1.21, which behaves this way";
/// Consul redirects paths with `//` and `..`, after which clients send GET instead of PUT. It also rejects
/// unprintable keys.
const KEYS_AS_WRITTEN: &str = "any string is a valid key and is stored verbatim";
const UNKNOWN_STATUS: &str = "a check with an unknown status would be neither healthy nor unhealthy";
const NEW_LINK: &str = "the error links to the current address of Consul's documentation";
const FILTER_ERROR: &str =
    "all list endpoints return the same error for an invalid filter, naming what is missing";
const NO_ID: &str = "a request without an id is a client error";
const GO_TYPE: &str = "the error names the type, not its Go definition";
const IS_TEXT: &str = "plain text is not labelled as JSON";
const NO_PORT: &str = "DNS would serve an out-of-range port";
const OLD_SCRIPT: &str = "old registrators send `Script`, which is run if script checks are enabled";
const NO_STATUS: &str = "a TTL update without a status means passing";
const OUR_VERSION: &str = "servers report the Consul version that we follow";
const UNKNOWN_SERVICE: &str =
    "the index of an unknown service changes when it is registered, not when others are";
const NO_NODE: &str = "any change to the node table may add the missing node";
const EMPTY_LIST: &str = "empty lists are always `[]`, never `null`";
const NO_NAME: &str = "a service without a name could not be looked up";
const ANY_ID: &str = "node IDs do not have to be UUIDs";
const NAMES_MISSING: &str = "the error names what is missing";
const EMPTY: &str = "`is empty` works on every string";
const BEFORE_READING: &str = "an invalid parameter is rejected before anything is read";
const NO_CHECK: &str = "removing a node without checks does not change the checks index";
const FROM_A_STREAM: &str =
    "Consul builds these responses from an event stream, which has less data than its catalog";
const REPAIRED: &str = "an agent repairs its node and its services immediately, not at the next full sync";
const TEMPORARY_REDIRECT: &str = "a browser would cache a permanent redirect forever";
const NO_PAGE: &str = "clients follow the `Location` header and need no body";
const NO_QUERY: &str = "the methods are listed in `Allow`, as for every other path";
const NOT_IN_THE_LOG: &str = "the settings have no Raft log entry until they are changed";
const OMITTED_SETTING: &str =
    "an omitted setting gets its default, because zeros would make healthy servers look unhealthy";
const NO_CHANGE: &str = "a write that changes nothing does not raise the index";
const FIRST_TERM: &str = "the first leader of a cluster is elected in term 1";
const RENAMED: &str = "a renamed node counts as a new node";
const WRITTEN_ONCE: &str = "an agent's node is written in full once, and its first sync does not modify it";

const TWO_BUILTIN: &str = "there is a built-in global read-only policy, as in Consul 1.16";
const UNKNOWN_TOKEN: &str = "an unknown token is rejected before anything is read";
const NO_SILENT_RULE: &str = "rules that would have no effect are rejected, with their line and name";
const RULES_FIRST: &str = "rules are parsed before names are looked up";
const SORTED: &str = "tokens are sorted by their ids";
const HIDDEN_BY_ACL: &str = "the index does not reveal changes to data that the token cannot read";

const OWN_GOSSIP: &str = "members have the tags of our own gossip protocol";
const NO_WAN_POOL: &str = "a cluster without a key or certificates has no WAN pool";
const NO_MESH: &str = "there is no service mesh";
const ONCE: &str = "the error names the address only once";

/// Differences that occur in every run.
pub(super) const INTENTIONAL: &[Difference] = &[
    ("acl-acl", ANY_STEP, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-acl", ANY_STEP, "body[2].Description: expected \"Master Token\"", NEWER_CONSUL),
    ("acl-acl", ANY_STEP, "body: expected 3 elements, got 4", TWO_BUILTIN),
    ("acl-bootstrap", ANY_STEP, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-bootstrap", 9, "body[", SORTED),
    ("acl-bootstrap", 13, "body: expected 1 elements, got 2", TWO_BUILTIN),
    ("acl-catalog", ANY_STEP, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-catalog", ANY_STEP, "X-Consul-Results-Filtered-By-ACLs: expected None", NEWER_CONSUL),
    ("acl-catalog", 10, "X-Consul-Index: {{index:7}} was", HIDDEN_BY_ACL),
    ("acl-catalog", 11, "X-Consul-Index: {{index:6}} is 1,", HIDDEN_BY_ACL),
    ("acl-catalog", 28, "X-Consul-Index: {{index:6}} is 1,", HIDDEN_BY_ACL),
    ("acl-catalog", 29, "X-Consul-Index: {{index:7}} was", HIDDEN_BY_ACL),
    ("acl-catalog", 31, "X-Consul-Index: {{index:7}} was", HIDDEN_BY_ACL),
    ("acl-catalog", 45, "X-Consul-Index: {{index:6}} is 1,", HIDDEN_BY_ACL),
    ("acl-catalog", 46, "X-Consul-Index: {{index:7}} was", HIDDEN_BY_ACL),
    ("acl-catalog", 48, "X-Consul-Index: {{index:7}} was", HIDDEN_BY_ACL),
    ("acl-config", ANY_STEP, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-config", ANY_STEP, "X-Consul-Results-Filtered-By-ACLs: expected None", NEWER_CONSUL),
    ("acl-disabled", 13, "status: expected 401, got 404", NEWER_CONSUL),
    ("acl-disabled", 14, "status: expected 401, got 404", NEWER_CONSUL),
    ("acl-disabled", 15, "status: expected 401, got 404", NEWER_CONSUL),
    ("acl-disabled", 18, "body[0].CreateIndex: {{index:1}} is the same", WRITTEN_ONCE),
    ("acl-disabled", ANY_STEP, "Content-Type: expected None, got Some(\"text", NEWER_CONSUL),
    ("acl-disabled", ANY_STEP, "body: expected \"\", got \"Invalid URL path", NEWER_CONSUL),
    ("acl-event", ANY_STEP, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-event", ANY_STEP, "X-Consul-Results-Filtered-By-ACLs: expected None", NEWER_CONSUL),
    ("acl-expiration", 10, "X-Consul-", UNKNOWN_TOKEN),
    ("acl-expiration", 12, "body[2].Description: expected \"Master Token\"", NEWER_CONSUL),
    ("acl-identities", ANY_STEP, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-identities", ANY_STEP, "body[0].CreateIndex: {{index:1}} is the same", WRITTEN_ONCE),
    ("acl-kv", ANY_STEP, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-kv", ANY_STEP, "X-Consul-Results-Filtered-By-ACLs: expected None", NEWER_CONSUL),
    ("acl-kv", 13, "X-Consul-Index: {{index:6}} is 1,", HIDDEN_BY_ACL),
    ("acl-kv", ANY_STEP, "X-Consul-Index: {{index:7}} is 1,", HIDDEN_BY_ACL),
    ("acl-kv", ANY_STEP, "X-Consul-Index: {{index:7}} was", HIDDEN_BY_ACL),
    ("acl-policies", 1, "body: expected 1 elements, got 2", TWO_BUILTIN),
    ("acl-policies", 6, "status: expected 403, got 404", NEWER_CONSUL),
    ("acl-policies", 8, "body: expected 2 elements, got 3", TWO_BUILTIN),
    ("acl-policies", 10, "body.ModifyIndex: {{index:4}} is the same as {{index:3}}", NO_CHANGE),
    ("acl-policies", 11, "X-Consul-Index: {{index:4}} is the same as {{index:3}}", NO_CHANGE),
    ("acl-policies", 11, "body.ModifyIndex: {{index:4}} is the same as {{index:3}}", NO_CHANGE),
    ("acl-policies", 17, "status: expected 500, got 200", NEWER_CONSUL),
    ("acl-policies", 18, "body: expected \"Failed to parse ACL rules: At", NO_SILENT_RULE),
    ("acl-policies", 19, "body: expected \"Invalid key policy", NO_SILENT_RULE),
    ("acl-policies", 20, "status: expected 200, got 500", NO_SILENT_RULE),
    ("acl-policies", 21, "body: expected \"Invalid Policy: A Policy", RULES_FIRST),
    ("acl-policies", 22, "body: expected \"Invalid Policy: A Policy", RULES_FIRST),
    ("acl-policies", 23, "body: expected \"Invalid Policy: A Policy", RULES_FIRST),
    ("acl-policies", 24, "status: expected 500, got 200", NO_SILENT_RULE),
    ("acl-policies", ANY_STEP, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("acl-policies", 34, "status: expected 403, got 404", NEWER_CONSUL),
    ("acl-policies", 38, "status: expected 403, got 404", NEWER_CONSUL),
    ("acl-query", ANY_STEP, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-query", 19, "X-Consul-Results-Filtered-By-ACLs: expected None", NEWER_CONSUL),
    ("acl-query", ANY_STEP, "body.Nodes[0].Checks[0].ServiceTags: expected null, got []", EMPTY_LIST),
    ("acl-query", ANY_STEP, "body.Nodes[0].Service.Tags: expected null, got []", EMPTY_LIST),
    ("acl-roles", 6, "Content-Type: expected None", NEWER_CONSUL),
    ("acl-roles", 6, "X-Consul-", NEWER_CONSUL),
    ("acl-roles", 6, "body: expected \"\"", NEWER_CONSUL),
    ("acl-roles", 14, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-roles", 20, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("acl-roles", 21, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("acl-roles", 27, "Content-Type: expected None", NEWER_CONSUL),
    ("acl-roles", 27, "X-Consul-", NEWER_CONSUL),
    ("acl-roles", 27, "body: expected \"\"", NEWER_CONSUL),
    ("acl-session", ANY_STEP, "body: expected \"Permission denied", NEWER_CONSUL),
    ("acl-token-errors", ANY_STEP, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("acl-token-errors", 13, "status: expected 500, got 200", NEWER_CONSUL),
    ("acl-token-errors", 40, "X-Consul-", UNKNOWN_TOKEN),
    ("acl-tokens", ANY_STEP, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("acl-tokens", 1, "body[0].Description: expected \"Master Token\"", NEWER_CONSUL),
    ("acl-tokens", 16, "body[3].Description: expected \"Master Token\"", NEWER_CONSUL),
    ("acl-tokens", 26, "X-Consul-", UNKNOWN_TOKEN),
    ("agent-health", 10, "status: expected 500, got 400", NEWER_CONSUL),
    ("agent-health", 14, "status: expected 500, got 400", NEWER_CONSUL),
    ("agent-health", 18, "Content-Type: expected \"application/json\"", IS_TEXT),
    ("agent-health", 18, "body: the content type differs", IS_TEXT),
    ("agent-maintenance", 11, "body[0].Node.ModifyIndex: {{index:2}} is", WRITTEN_ONCE),
    ("agent-maintenance", 11, "body[0].Service.Meta.version: expected", OUR_VERSION),
    ("agent-misc", ANY_STEP, "body[0].Tags.", OWN_GOSSIP),
    ("agent-misc", 2, "body: expected 1 elements, got 0", NO_WAN_POOL),
    ("agent-misc", 6, "body.Config.Revision: expected", OUR_VERSION),
    ("agent-misc", 6, "body.Config.Version: expected", OUR_VERSION),
    ("agent-misc", 6, "body.Member.Tags.", OWN_GOSSIP),
    ("agent-misc", 6, "body.xDS.SupportedProxies: missing", NO_MESH),
    ("agent-misc", 8, "body: expected \"1 error occurred", ONCE),
    ("agent-misc", 9, "status: expected 200, got 500", NO_WAN_POOL),
    ("agent-misc", 10, "status: expected 500, got 400", NO_ID),
    ("agent-misc", 14, "status: expected 500, got 400", NO_ID),
    ("agent-misc", 18, "status: expected 404, got 200", NEWER_CONSUL),
    ("agent-misc", 22, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("agent-misc", ANY_STEP, "Content-Type: expected None, got Some(\"text", NEWER_CONSUL),
    ("agent-misc", ANY_STEP, "body: expected \"\", got \"Invalid URL path", NEWER_CONSUL),
    ("agent-reload", 11, "body.Node.ModifyIndex: {{index:2}} is", WRITTEN_ONCE),
    ("agent-reload", 11, "body.Services.consul.Meta.version: expected", OUR_VERSION),
    ("agent-service", 7, "body[0].Node.ModifyIndex: {{index:2}} is", WRITTEN_ONCE),
    ("agent-service", 7, "body[1].Node.ModifyIndex: {{index:2}} is", WRITTEN_ONCE),
    ("agent-service", 8, "body.Node.ModifyIndex: {{index:2}} is", WRITTEN_ONCE),
    ("agent-service", 8, "body.Services.consul.Meta.version: expected", OUR_VERSION),
    ("agent-service", 9, "body.Node.ModifyIndex: {{index:2}} is", WRITTEN_ONCE),
    ("agent-service", 9, "body.Services[0].Meta.version: expected", OUR_VERSION),
    ("agent-service", 19, "status: expected 200, got 404", NEWER_CONSUL),
    ("agent-service", 20, "status: expected 500, got 400", NO_ID),
    ("agent-service-errors", 8, "status: expected 200, got 400", NO_PORT),
    ("agent-service-errors", 9, "status: expected 200, got 400", NO_PORT),
    ("agent-service-errors", 24, "status: expected 400, got 500", OLD_SCRIPT),
    ("agent-service-errors", 26, "body: expected \"Invalid check: Interval must be > 0", NEWER_CONSUL),
    ("agent-service-errors", 34, "body: expected \"Request decode failed: json: cannot", GO_TYPE),
    ("agent-service-errors", 40, "body: expected \"Bad request: Invalid query parameter", NEWER_CONSUL),
    ("check-errors", 5, "body: expected \"Invalid check: Interval must be > 0", NEWER_CONSUL),
    ("check-errors", 6, "body: expected \"Invalid check: Interval must be > 0", NEWER_CONSUL),
    ("check-errors", 7, "body: expected \"Invalid check: Interval must be > 0", NEWER_CONSUL),
    ("check-errors", 8, "body: expected \"Invalid check: Interval must be > 0", NEWER_CONSUL),
    ("check-errors", 9, "body: expected \"Invalid check: Interval must be > 0", NEWER_CONSUL),
    ("check-errors", 15, "status: expected 500, got 404", NEWER_CONSUL),
    ("check-errors", 18, "status: expected 400, got 500", OLD_SCRIPT),
    ("check-errors", 27, "body: expected \"Request decode failed: json: cannot", GO_TYPE),
    ("check-errors", 29, "body: expected \"Invalid check: Interval must be > 0", NEWER_CONSUL),
    ("check-errors", 30, "body: expected \"Invalid check: Interval must be > 0", NEWER_CONSUL),
    ("check-errors", 33, "body: expected \"Bad request: Invalid query parameter", NEWER_CONSUL),
    ("check-errors", 35, "body: expected \"Selector", FILTER_ERROR),
    ("check-errors", 36, "body: expected \"Failed to create boolean", FILTER_ERROR),
    ("check-ttl", 15, "status: expected 400, got 200", NO_STATUS),
    ("check-ttl", 16, "body.t.Status: expected \"warning\"", NO_STATUS),
    ("check-ttl", 22, "status: expected 500, got 404", NEWER_CONSUL),
    ("check-ttl", 23, "status: expected 500, got 400", NO_ID),
    ("check-ttl", 24, "status: expected 500, got 404", NEWER_CONSUL),
    ("check-ttl", 27, "status: expected 200, got 404", NEWER_CONSUL),
    ("check-ttl", 28, "status: expected 500, got 400", NO_ID),
    ("anti-entropy", 4, "body[0].Node.", REPAIRED),
    ("anti-entropy", 9, "body[0].Node.", REPAIRED),
    ("anti-entropy", 11, "body.Node.", REPAIRED),
    ("anti-entropy", 11, "body.Services.consul.Meta.version: expected", OUR_VERSION),
    ("catalog-blocking", ANY_STEP, "X-Consul-KnownLeader: expected \"false\"", FROM_A_STREAM),
    ("catalog-blocking", ANY_STEP, "X-Consul-Query-Backend: expected \"streaming\"", FROM_A_STREAM),
    ("catalog-blocking", ANY_STEP, "body[0].Node.Meta: expected null", FROM_A_STREAM),
    ("catalog-blocking", ANY_STEP, "body[0].Service.Meta: expected null", FROM_A_STREAM),
    ("catalog-blocking", ANY_STEP, "body[2].Node.Meta: expected null", FROM_A_STREAM),
    ("catalog-blocking", ANY_STEP, "body[2].Service.Meta: expected null", FROM_A_STREAM),
    ("catalog-blocking", ANY_STEP, "body[3].Node.Meta: expected null", FROM_A_STREAM),
    ("catalog-blocking", ANY_STEP, "body[3].Service.Meta: expected null", FROM_A_STREAM),
    ("catalog-blocking", 15, "X-Consul-Index: {{index:9}} was", UNKNOWN_SERVICE),
    ("catalog-blocking", 21, "body[5].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("catalog-blocking", 22, "body[6].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("catalog-blocking", 25, "X-Consul-Index: {{index:11}} was", NO_CHECK),
    ("catalog-errors", 5, "status: expected 200, got 500", NO_NAME),
    ("catalog-errors", 7, "status: expected 200, got 400", UNKNOWN_STATUS),
    ("catalog-errors", 8, "body: expected \"failed inserting check", NAMES_MISSING),
    ("catalog-errors", 10, "status: expected 500, got 200", ANY_ID),
    ("catalog-errors", 15, "body: expected \"Request decode failed: json: cannot", GO_TYPE),
    ("catalog-errors", 25, "body[0].ID: expected \"\", got \"zz\"", ANY_ID),
    ("catalog-errors", 25, "body[1].CreateIndex: {{index:7}} is the same", RENAMED),
    ("catalog-errors", 25, "body[3].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("catalog-errors", 40, "body: expected 1 elements, got 0", UNKNOWN_STATUS),
    ("catalog-errors", 41, "X-Consul-", BEFORE_READING),
    ("catalog-errors", 42, "Content-Type: expected None", NEWER_CONSUL),
    ("catalog-errors", 42, "body: expected \"\"", NEWER_CONSUL),
    ("catalog-index", 5, "body[3].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("catalog-index", 9, "X-Consul-Index: {{index:6}} was", UNKNOWN_SERVICE),
    ("catalog-index", 12, "X-Consul-Index: {{index:6}} was", UNKNOWN_SERVICE),
    ("catalog-index", 31, "X-Consul-Index: expected \"1\"", NO_NODE),
    ("catalog-index", 34, "body[2].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("catalog-read", 5, "body[3].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("catalog-read", 24, "body: expected null, got []", EMPTY_LIST),
    ("catalog-read", 31, "X-Consul-Index: {{index:6}} was", UNKNOWN_SERVICE),
    ("catalog-read", 33, "X-Consul-Index: {{index:5}} was", UNKNOWN_SERVICE),
    ("config-errors", 1, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("config-errors", 2, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("config-errors", 3, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("config-errors", 6, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("config-errors", 13, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("config-errors", 14, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("config-errors", 15, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("config-errors", 16, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("config-errors", 17, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("config-errors", 18, "body: expected \"Bad request: Request decoding", NEWER_CONSUL),
    ("filter-catalog", 7, "body[2].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("filter-catalog", 15, "body[0].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("filter-catalog", 17, "body[1].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("filter-catalog", 18, "body[0].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("filter-catalog", 21, "body[3].ModifyIndex: {{index:2}} is the same", WRITTEN_ONCE),
    ("filter-catalog", 13, "status: expected 500, got 200", EMPTY),
    ("filter-catalog", 19, "status: expected 500, got 200", EMPTY),
    ("filter-catalog", 27, "body: expected \"Failed to create boolean", FILTER_ERROR),
    ("filter-catalog", 43, "body.consul: missing, expected []", NEWER_CONSUL),
    ("filter-catalog", 43, "body.db: missing, expected []", NEWER_CONSUL),
    ("filter-health", ANY_STEP, "body: expected \"Failed to create boolean", FILTER_ERROR),
    ("http-rules", 1, "status: expected 301, got 307", TEMPORARY_REDIRECT),
    ("http-rules", 2, "status: expected 301, got 307", TEMPORARY_REDIRECT),
    ("http-rules", ANY_STEP, "Content-Type: expected None, got Some(\"text", NEWER_CONSUL),
    ("http-rules", ANY_STEP, "body: expected \"\", got \"Invalid URL path", NEWER_CONSUL),
    ("http-rules", 8, "Content-Type: expected Some(\"text/html", NO_PAGE),
    ("http-rules", 8, "body: expected \"<a href", NO_PAGE),
    ("http-rules", 9, "Content-Type: expected Some(\"text/html", NO_PAGE),
    ("http-rules", 9, "body: expected \"<a href", NO_PAGE),
    ("http-rules", 21, "Content-Type: expected Some(\"application/json\")", NO_QUERY),
    ("http-rules", 21, "body: the content type differs", NO_QUERY),
    ("http-rules", ANY_STEP, "body[0].CreateIndex: {{index:1}} is the same", WRITTEN_ONCE),
    ("http-rules", 28, "status: expected 200, got 400", NEWER_CONSUL),
    ("http-rules", 30, "status: expected 200, got 400", NEWER_CONSUL),
    ("http-rules", 31, "status: expected 200, got 400", NEWER_CONSUL),
    ("operator-autopilot", 3, "body.CreateIndex: {{index:1}} was", NOT_IN_THE_LOG),
    ("operator-autopilot", 6, "body.CreateIndex: {{index:1}} was", NOT_IN_THE_LOG),
    ("operator-autopilot", 15, "body.CreateIndex: {{index:1}} was", NOT_IN_THE_LOG),
    ("operator-autopilot", 6, "body.LastContactThreshold: expected", OMITTED_SETTING),
    ("operator-autopilot", 6, "body.MaxTrailingLogs: expected", OMITTED_SETTING),
    ("operator-autopilot", 6, "body.ServerStabilizationTime: expected", OMITTED_SETTING),
    ("operator-autopilot", 8, "body: expected \"Bad request: Error parsing", NEWER_CONSUL),
    ("operator-autopilot", 9, "body: expected \"Bad request: Error parsing", NEWER_CONSUL),
    ("operator-autopilot", 10, "body: expected \"Bad request: Error parsing", NEWER_CONSUL),
    ("operator-autopilot", 11, "body: expected \"Bad request: Error parsing", NEWER_CONSUL),
    ("operator-autopilot", 12, "body: expected \"Bad request: Error parsing", NEWER_CONSUL),
    ("operator-autopilot", 15, "body.CleanupDeadServers: expected false", OMITTED_SETTING),
    ("operator-autopilot", 15, "body.MaxTrailingLogs: expected 0", OMITTED_SETTING),
    ("operator-autopilot", 15, "body.ModifyIndex: {{index:4}} is the same", NO_CHANGE),
    ("operator-autopilot", 16, "body.Servers[0].LastIndex: {{index:1}} was", NOT_IN_THE_LOG),
    (
        "operator-autopilot",
        17,
        "body.Servers.0a0a0a0a-1111-4222-8333-444444444444.LastIndex: {{index:1}} was",
        NOT_IN_THE_LOG,
    ),
    ("operator-autopilot", 16, "body.Servers[0].LastTerm: expected 2, got 1", FIRST_TERM),
    (
        "operator-autopilot",
        17,
        "body.Servers.0a0a0a0a-1111-4222-8333-444444444444.LastTerm: expected 2, got 1",
        FIRST_TERM,
    ),
    ("operator-autopilot", 16, "body.Servers[0].Version: expected", OUR_VERSION),
    (
        "operator-autopilot",
        17,
        "body.Servers.0a0a0a0a-1111-4222-8333-444444444444.Version: expected",
        OUR_VERSION,
    ),
    ("operator-autopilot", 20, "Content-Type: expected None", NEWER_CONSUL),
    ("operator-autopilot", 20, "body: expected \"\"", NEWER_CONSUL),
    ("operator-keyring", 13, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("operator-keyring", 15, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("operator-raft", 21, "status: expected 404, got 200", NEWER_CONSUL),
    ("operator-raft", 1, "body.Servers[0].LastIndex: not expected", NEWER_CONSUL),
    ("operator-raft", 2, "body.Servers[0].LastIndex: not expected", NEWER_CONSUL),
    ("operator-raft", 5, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("operator-raft", 8, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("operator-raft", 16, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("operator-raft", 17, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("operator-raft", 18, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("operator-raft", 19, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("operator-raft", 20, "body: expected \"Bad request: ", NEWER_CONSUL),
    ("operator-raft", ANY_STEP, "Content-Type: expected None, got Some(\"text", NEWER_CONSUL),
    ("operator-raft", ANY_STEP, "body: expected \"\", got \"Invalid URL path", NEWER_CONSUL),
    ("operator-raft", 11, "status: expected 404, got 500", NEWER_CONSUL),
    ("operator-raft", 12, "status: expected 404, got 500", NEWER_CONSUL),
    ("kv-encoding", 16, "status: expected 301, got 200", KEYS_AS_WRITTEN),
    ("kv-encoding", 17, "status: expected 301, got 200", KEYS_AS_WRITTEN),
    ("kv-encoding", 18, "X-Consul-Index: {{index:6}} was", KEYS_AS_WRITTEN),
    ("kv-encoding", 19, "status: expected 301, got 200", KEYS_AS_WRITTEN),
    ("kv-encoding", 20, "status: expected 301, got 200", KEYS_AS_WRITTEN),
    ("kv-encoding", 21, "status: expected 301, got 200", KEYS_AS_WRITTEN),
    ("kv-encoding", 22, "status: expected 301, got 200", KEYS_AS_WRITTEN),
    ("kv-encoding", 23, "status: expected 400, got 200", KEYS_AS_WRITTEN),
    ("kv-encoding", 24, "status: expected 400, got 200", KEYS_AS_WRITTEN),
    ("kv-encoding", 28, "body: expected", KEYS_AS_WRITTEN),
    ("kv-encoding", 29, "body: expected 7 elements, got 13", KEYS_AS_WRITTEN),
    (
        "kv-list",
        39,
        "X-Consul-Index: {{index:13}} was",
        "deleting all keys changes every prefix, which must wake blocking queries",
    ),
    ("query-near", 25, "body[1].ModifyIndex: {{index:2}} is the same as {{index:1}}", WRITTEN_ONCE),
    ("query-near", 27, "body[4].ModifyIndex: {{index:2}} is the same as {{index:1}}", WRITTEN_ONCE),
    ("query-near", 28, "body[4].ModifyIndex: {{index:2}} is the same as {{index:1}}", WRITTEN_ONCE),
    ("session-errors", 24, "body: expected \"Bad request: Invalid query parameter", NEWER_CONSUL),
    ("txn-check", 9, "status: expected 200, got 409", UNKNOWN_STATUS),
    ("txn-check", 11, "X-Consul-Index: {{index:4}} is the same as {{index:3}}", UNKNOWN_STATUS),
    ("txn-check", 11, "body: expected 3 elements, got 2", UNKNOWN_STATUS),
    ("txn-check", 13, "body: expected 4 elements, got 3", UNKNOWN_STATUS),
    ("txn-check", 20, "body[0].Checks: expected 3 elements, got 2", UNKNOWN_STATUS),
    ("txn-kv", 8, "status: expected 409, got 200", NEWER_CONSUL),
    ("txn-kv", 9, "status: expected 409, got 200", NEWER_CONSUL),
    ("txn-limits", 2, "status: expected 413, got 200", NEWER_CONSUL),
    ("txn-limits", 3, "X-Consul-Index: {{index:1}} was", NEWER_CONSUL),
    ("txn-limits", 3, "body: expected 64 elements, got 65", NEWER_CONSUL),
    ("txn-limits", 5, "body: expected \"Request body(", NEW_LINK),
    ("txn-limits", 6, "body: expected \"Request body(", NEW_LINK),
    ("txn-limits", 7, "status: expected 413, got 200", NEWER_CONSUL),
    ("txn-readonly", 7, "status: expected 409, got 200", NEWER_CONSUL),
    ("txn-readonly", 10, "body.Errors: expected 2 elements, got 1", NEWER_CONSUL),
];

const NODE_WRITE_RACE: &str = "the agent may write its node before the leader adds the check";

/// Differences that depend on timing and occur only in some runs.
pub(super) const INTERMITTENT: &[Difference] = &[
    ("agent-maintenance", 11, "body[0].Node.CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("agent-reload", 11, "body.Node.CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("agent-service", 7, "body[0].Node.CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("agent-service", 7, "body[1].Node.CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("agent-service", 8, "body.Node.CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("agent-service", 9, "body.Node.CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("anti-entropy", 2, "body[0].ID: expected", REPAIRED),
    ("anti-entropy", 2, "body: expected 1 elements, got 0", REPAIRED),
    ("anti-entropy", 6, "body: expected 0 elements, got 1", REPAIRED),
    ("anti-entropy", 9, "X-Consul-Index: {{index:5}} is the same", REPAIRED),
    ("anti-entropy", 9, "body[0].Service.CreateIndex: {{index:5}} was", REPAIRED),
    ("anti-entropy", 9, "body[0].Service.ModifyIndex: {{index:5}} was", REPAIRED),
    ("anti-entropy", 9, "body[0].Checks[1].CreateIndex: {{index:5}} was", REPAIRED),
    ("anti-entropy", 10, "X-Consul-Index: {{index:7}} is", REPAIRED),
    ("anti-entropy", 11, "X-Consul-Index: {{index:7}} is", REPAIRED),
    ("anti-entropy", 11, "body.Services.mine.", REPAIRED),
    ("catalog-read", 37, "body[3].CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("catalog-read", 37, "body[3].ModifyIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("catalog-read", 38, "body[1].CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("catalog-read", 38, "body[1].ModifyIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("catalog-index", 13, "body[3].CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("catalog-index", 13, "body[3].ModifyIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("query-near", 26, "body[3].CreateIndex: {{index:1}} was", NODE_WRITE_RACE),
    ("query-near", 26, "body[3].ModifyIndex: {{index:1}} was", NODE_WRITE_RACE),
    (
        "snapshot",
        7,
        "body: {{bytes:2}} is the same as {{bytes:1}}",
        "both may be taken in the same millisecond",
    ),
];
