//! The record types of Consul's snapshots, and the conversion of single records into commands.
//!
//! The type numbers and field names are those of Consul's package `agent/structs`, up to release 1.21.

use bytes::Bytes;
use corediscover_catalog::acl::rules;
use corediscover_catalog::api::acl::{
    AuthMethodRequest, decode_binding_rule, decode_policy, decode_role, decode_token,
};
use corediscover_catalog::api::config_entry::decode_config_entry;
use corediscover_catalog::api::prepared_query;
use corediscover_catalog::state::tables::acl::{
    AclAuthMethodCommand, AclPolicyCommand, AclRoleCommand, AclTokenCommand, GLOBAL_MANAGEMENT, Link,
};
use corediscover_catalog::state::tables::config_entries::ConfigEntryCommand;
use corediscover_catalog::state::tables::prepared_queries::PreparedQueryCommand;
use corediscover_catalog::state::{Command, Condition, KvWrite, TableCommand};
use rmpv::Value as Packed;
use serde_json::Value;

use super::nodes::NO_MESH;
use super::values::{as_in_api, check_scope_of, only, text, time, to_json};
use super::{packed, unknown};

pub(super) const NO_SESSIONS: &str = "two clusters cannot share a session";
const LEGACY: &str =
    "legacy tokens are not supported; convert it with `consul acl token update -upgrade-legacy`";
const OWN_CA: &str = "the new cluster creates its own CA";
const NO_PEERING: &str = "cluster peering is not supported";
const GRANTS: [&str; 4] = ["Policies", "ServiceIdentities", "NodeIdentities", "TemplatedPolicies"];
const QUERY: &[&str] = &["ID", "Name", "Session", "Token", "Template", "Service", "DNS"];
const TOKEN: &[&str] = &["AccessorID", "SecretID", "Description", "Roles", "Local", "AuthMethod"];
const AUTH_METHOD: &[&str] = &[
    "Name",
    "Type",
    "DisplayName",
    "Description",
    "MaxTokenTTL",
    "TokenLocality",
    "TokenNameFormat",
    "Config",
];
const BINDING_RULE: &[&str] =
    &["ID", "Description", "AuthMethod", "Selector", "BindType", "BindName", "BindVars"];
const POLICY: &[&str] = &["ID", "Name", "Description", "Rules", "Datacenters"];
const ROLE: &[&str] = &["ID", "Name", "Description"];

type Converted = Result<TableCommand, Box<dyn std::error::Error>>;

/// The treatment of a record type.
#[derive(Clone, Copy)]
pub(super) enum Handling {
    Register,
    Kv,
    Session,
    /// The row of a table. Rows are applied in the order of their ranks, so that their links resolve.
    Row {
        rank: u8,
        convert: fn(&Packed) -> Converted,
    },
    /// Bookkeeping that every cluster derives for itself.
    Internal,
    LeftOut(&'static str),
}

/// The name of a record type, as `consul snapshot inspect` prints it, and its treatment.
pub(super) fn type_of(number: u8) -> (String, Handling) {
    use Handling::{Internal, LeftOut, Row};
    let (name, handling) = match number {
        0 => ("Register", Handling::Register),
        2 => ("KVS", Handling::Kv),
        3 => ("Session", Handling::Session),
        4 => ("ACL", LeftOut("tokens from before Consul 1.4 are not supported; create new tokens")),
        5 => ("Tombstone", Internal),
        6 => ("CoordinateBatchUpdate", Internal),
        7 => ("PreparedQuery", Row { rank: 0, convert: query }),
        9 => ("Autopilot", LeftOut("the new cluster keeps its own autopilot settings")),
        11 => ("ACLBootstrap", Internal),
        12 => ("Intention", LeftOut(NO_MESH)),
        13 => ("ConnectCA", LeftOut(OWN_CA)),
        14 => ("ConnectCAProviderState", Internal),
        15 => ("ConnectCAConfig", Internal),
        16 => ("Index", Internal),
        17 => ("ACLToken", Row { rank: 2, convert: token }),
        19 => ("ACLPolicy", Row { rank: 0, convert: policy }),
        22 => ("ConfigEntry", Row { rank: 0, convert: config_entry }),
        23 => ("ACLRole", Row { rank: 1, convert: role }),
        25 => ("ACLBindingRule", Row { rank: 1, convert: binding_rule }),
        27 => ("ACLAuthMethod", Row { rank: 0, convert: auth_method }),
        29 => ("ChunkingState", Internal),
        30 => ("FederationState", Internal),
        31 => ("SystemMetadata", Internal),
        32 => ("ServiceVirtualIP", LeftOut(NO_MESH)),
        33 => ("FreeVirtualIP", Internal),
        34 => ("KindServiceName", Internal),
        35 => ("Peering", LeftOut(NO_PEERING)),
        38 => ("PeeringTrustBundle", LeftOut(NO_PEERING)),
        40 => ("PeeringSecret", LeftOut(NO_PEERING)),
        42 => ("Resource", LeftOut("the resource API is not supported")),
        _ => {
            return (
                format!("Unknown({number})"),
                LeftOut("the type is from Consul Enterprise or a later release"),
            );
        }
    };
    (name.to_owned(), handling)
}

/// Returns a message for each field with a value that the conversion of this record ignores.
pub(super) fn unknown_fields(kind: &str, record: &Packed) -> Vec<String> {
    let known: &[&[&str]] = match kind {
        "KVS" => &[&["Key", "Value", "Flags", "Session", "LockIndex"]],
        "PreparedQuery" => &[QUERY],
        "ACLPolicy" => &[POLICY, &["Syntax"]],
        "ACLRole" => &[ROLE, &GRANTS],
        "ACLToken" => &[TOKEN, &GRANTS, &["Type", "Rules", "CreateTime", "ExpirationTime", "ExpirationTTL"]],
        "ACLAuthMethod" => &[AUTH_METHOD],
        "ACLBindingRule" => &[BINDING_RULE],
        _ => return Vec::new(),
    };
    // The known fields are not converted, because KV values can be large.
    let fields = record.as_map().into_iter().flatten();
    let others = fields.filter(|(name, _)| !name.as_str().is_some_and(|name| unknown::is_known(name, known)));
    unknown::fields(kind, &others.map(|(name, value)| (text(name), to_json(value))).collect(), known)
}

/// A name by which an operator can find the record. The field `ID` is never used, because it is a secret in some types.
pub(super) fn name_of(record: &Packed) -> String {
    let entry = entry_of(record).unwrap_or(Packed::Nil);
    let fields = ["Key", "Name", "AccessorID", "AuthMethod", "BindName", "SourceName", "DestinationName"];
    let names = fields.map(|field| &record[field]).into_iter().chain([&entry["Kind"], &entry["Name"]]);
    names.map(text).filter(|name| !name.is_empty()).collect::<Vec<_>>().join("/")
}

pub(super) fn kv(record: &Packed) -> Result<Command, String> {
    Ok(Command::KvWrite(KvWrite {
        key: record["Key"].as_str().ok_or("its key is not valid UTF-8; rename it in Consul")?.to_owned(),
        value: Bytes::copy_from_slice(record["Value"].as_slice().unwrap_or_default()),
        flags: record["Flags"].as_u64().unwrap_or_default(),
        condition: Condition::None,
    }))
}

fn query(record: &Packed) -> Converted {
    let query = prepared_query::decode(&only(&to_json(record), QUERY))?;
    if !query.session.is_empty() {
        return Err(format!("it is bound to a session, and {NO_SESSIONS}").into());
    }
    Ok(TableCommand::PreparedQueries(PreparedQueryCommand::Create(Box::new(query))))
}

fn policy(record: &Packed) -> Converted {
    let mut policy = decode_policy(&only(&to_json(record), POLICY))?;
    policy.rules = rules::for_storage(policy.rules);
    Ok(TableCommand::AclPolicies(AclPolicyCommand::Create(Box::new(policy))))
}

fn with_grants(record: &Packed, fields: &[&str]) -> Value {
    only(&to_json(record), &[fields, &GRANTS].concat())
}

fn role(record: &Packed) -> Converted {
    let role = decode_role(&with_grants(record, ROLE))?;
    Ok(TableCommand::AclRoles(AclRoleCommand::Create(Box::new(role))))
}

fn token(record: &Packed) -> Converted {
    let mut token = decode_token(&with_grants(record, TOKEN))?.token;
    if !text(&record["Rules"]).is_empty() || token.accessor_id.is_empty() {
        return Err(LEGACY.into());
    }
    if text(&record["Type"]) == "management" && token.grants.policies.is_empty() {
        token.grants.policies.push(Link { id: GLOBAL_MANAGEMENT.to_owned(), name: String::new() });
    }
    // Go's zero time, which means "unset", is before 1970.
    let nanoseconds = |time: jiff::Timestamp| u64::try_from(time.as_nanosecond()).ok();
    token.created_at = time(&record["CreateTime"]).and_then(nanoseconds).unwrap_or_default();
    if !record["ExpirationTime"].is_nil() {
        token.expires_at =
            nanoseconds(time(&record["ExpirationTime"]).ok_or("its expiration time is unreadable")?);
    }
    // A cluster that has users' tokens must not let anybody bootstrap its ACLs again.
    let manages = token.accessor_id != corediscover_catalog::acl::ANONYMOUS;
    Ok(TableCommand::AclTokens(AclTokenCommand::Configured { token: Box::new(token), manages }))
}

fn auth_method(record: &Packed) -> Converted {
    let method = AuthMethodRequest::decode(&only(&to_json(record), AUTH_METHOD))?.check(false)?;
    Ok(TableCommand::AclAuthMethods(AclAuthMethodCommand::Set(Box::new(method))))
}

fn binding_rule(record: &Packed) -> Converted {
    let rule = decode_binding_rule(&only(&to_json(record), BINDING_RULE))?;
    Ok(TableCommand::AclAuthMethods(AclAuthMethodCommand::CreateRule(Box::new(rule))))
}

/// Unpacks a config entry. Its record is a string that holds the kind, followed by the request.
fn entry_of(record: &Packed) -> Option<Packed> {
    let read = |bytes: &mut &[u8]| packed::read(bytes).ok().map(|(value, _)| value);
    let mut bytes = record.as_slice()?;
    let (kind, request) = (read(&mut bytes)?, read(&mut bytes)?);
    // `proxy-defaults` is packed into a string once more.
    let entry =
        request["Entry"].as_slice().map_or(Some(request["Entry"].clone()), |mut bytes| read(&mut bytes))?;
    let Packed::Map(mut fields) = entry else { return None };
    // Some kinds, such as `mesh`, have no such field.
    fields.push(("Kind".into(), kind));
    Some(Packed::Map(fields))
}

fn config_entry(record: &Packed) -> Converted {
    let mut entry = to_json(&entry_of(record).ok_or("its content is unreadable")?);
    check_scope_of(&entry)?;
    if entry["Kind"] == "service-intentions" {
        // Storing them would suggest that they still protect something.
        return Err(NO_MESH.into());
    }
    if entry["Kind"] == "proxy-defaults"
        && let Some(fields) = entry.as_object_mut()
    {
        // Consul derives this field from `Config.protocol`, and hides it in its API.
        fields.remove("Protocol");
    }
    as_in_api(&mut entry);
    let entry = decode_config_entry(&entry)?;
    let (kind, name, content) = (entry.kind, entry.name, entry.content);
    Ok(TableCommand::ConfigEntries(ConfigEntryCommand::Set { kind, name, content, if_index: None }))
}
