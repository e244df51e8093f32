//! Tokens, policies and roles as the agent returns them, and their output in Consul's format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_client::null_is_default;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::cli::table::visible;

/// Human-readable output of an ACL object.
pub(super) trait Pretty: Serialize {
    /// Formats the object; `meta` adds the hash and the create and modify indexes.
    fn pretty(&self, meta: bool) -> String;
}

/// A reference to a policy or role.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Link {
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub(super) id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ServiceIdentity {
    pub(super) service_name: String,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(super) datacenters: Vec<String>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct NodeIdentity {
    pub(super) node_name: String,
    pub(super) datacenter: String,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct TemplatedPolicy {
    pub(super) template_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) template_variables: Option<Variables>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(super) datacenters: Vec<String>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Variables {
    #[serde(rename = "Name", alias = "name")]
    pub(super) name: String,
}

/// The policies, roles and identities that are attached to a token or role. Only tokens have roles.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Grants {
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(super) policies: Vec<Link>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(super) roles: Vec<Link>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(super) service_identities: Vec<ServiceIdentity>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(super) node_identities: Vec<NodeIdentity>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(super) templated_policies: Vec<TemplatedPolicy>,
}

/// A token. The field order matches Consul's Go client.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Token {
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
    #[serde(rename = "AccessorID")]
    pub(super) accessor_id: String,
    #[serde(rename = "SecretID")]
    pub(super) secret_id: String,
    pub(super) description: String,
    #[serde(flatten)]
    pub(super) grants: Grants,
    pub(super) local: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) auth_method: String,
    #[serde(rename = "ExpirationTTL", skip_serializing_if = "String::is_empty")]
    pub(super) expiration_ttl: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expiration_time: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) create_time: String,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "String::is_empty")]
    pub(super) hash: String,
}

/// A policy. List responses omit the rules.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Policy {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) name: String,
    pub(super) description: String,
    pub(super) rules: String,
    #[serde(deserialize_with = "null_is_default")]
    pub(super) datacenters: Vec<String>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "String::is_empty")]
    pub(super) hash: String,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Role {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) name: String,
    pub(super) description: String,
    #[serde(flatten)]
    pub(super) grants: Grants,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "String::is_empty")]
    pub(super) hash: String,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
}

impl Grants {
    fn pretty(&self, before: &str) -> String {
        let places = |places: &[String]| match places {
            [] => "all".to_owned(),
            places => visible(&places.join(", ")),
        };
        let link = |link: &Link| format!("{} - {}", link.id, visible(&link.name));
        let services = self.service_identities.iter().map(|service| {
            format!("{} (Datacenters: {})", visible(&service.service_name), places(&service.datacenters))
        });
        let nodes = self
            .node_identities
            .iter()
            .map(|node| format!("{} (Datacenter: {})", visible(&node.node_name), visible(&node.datacenter)));
        let templates = self.templated_policies.iter().map(|policy| {
            let name = policy.template_variables.as_ref().map(|variables| visible(&variables.name));
            let name = name.map_or_default(|name| format!("\n{before}      Name: {name}"));
            let places = places(&policy.datacenters);
            format!("{}{name}\n{before}      Datacenters: {places}", visible(&policy.template_name))
        });
        let groups: [(&str, Vec<String>); 5] = [
            ("Policies", self.policies.iter().map(link).collect()),
            ("Roles", self.roles.iter().map(link).collect()),
            ("Service Identities", services.collect()),
            ("Node Identities", nodes.collect()),
            ("Templated Policies", templates.collect()),
        ];
        let group = |(title, lines): (&str, Vec<String>)| {
            let lines: String = lines.iter().map(|line| format!("{before}   {line}\n")).collect();
            format!("{before}{title}:\n{lines}")
        };
        groups.into_iter().filter(|(_, lines)| !lines.is_empty()).map(group).collect()
    }
}

impl Pretty for Token {
    fn pretty(&self, meta: bool) -> String {
        let end = self.expiration_time.as_deref().map(|end| format!("Expiration Time:  {}\n", time(end)));
        let method = (!self.auth_method.is_empty()).then(|| format!("{} (Namespace: )", self.auth_method));
        let method = labelled("", 18, &[("Auth Method:", method)]);
        let history = if meta {
            let (hash, created, modified) = (digits(&self.hash), self.create_index, self.modify_index);
            format!("Hash:             {hash}\nCreate Index:     {created}\nModify Index:     {modified}\n")
        } else {
            String::new()
        };
        format!(
            "AccessorID:       {}\nSecretID:         {}\nDescription:      {}\nLocal:            {}\n\
             {method}Create Time:      {}\n{}{history}{}",
            self.accessor_id,
            self.secret_id,
            visible(&self.description),
            self.local,
            time(&self.create_time),
            end.unwrap_or_default(),
            self.grants.pretty("")
        )
    }
}

impl Pretty for Vec<Token> {
    fn pretty(&self, meta: bool) -> String {
        self.iter().map(|token| token.pretty(meta)).collect::<Vec<_>>().join("\n")
    }
}

impl From<corediscover_catalog::state::tables::acl::Policy> for Policy {
    fn from(policy: corediscover_catalog::state::tables::acl::Policy) -> Self {
        Self {
            id: policy.id,
            name: policy.name,
            description: policy.description,
            rules: policy.rules,
            datacenters: policy.datacenters,
            hash: policy.hash,
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        }
    }
}

impl Policy {
    fn lines(&self, before: &str, meta: bool) -> String {
        let mut text = format!(
            "{before}Description:  {}\n{before}Datacenters:  {}\n",
            visible(&self.description),
            visible(&self.datacenters.join(", "))
        );
        if meta {
            text += &history(before, &self.hash, self.create_index, self.modify_index);
        }
        text
    }
}

impl Pretty for Policy {
    fn pretty(&self, meta: bool) -> String {
        let lines = self.lines("", meta);
        format!(
            "ID:           {}\nName:         {}\n{lines}Rules:\n{}",
            self.id,
            visible(&self.name),
            text(&self.rules)
        )
    }
}

impl Pretty for Role {
    fn pretty(&self, meta: bool) -> String {
        let mut text = format!(
            "ID:           {}\nName:         {}\nDescription:  {}\n",
            self.id,
            visible(&self.name),
            visible(&self.description)
        );
        if meta {
            text += &history("", &self.hash, self.create_index, self.modify_index);
        }
        text + &self.grants.pretty("")
    }
}

impl Pretty for Vec<Role> {
    fn pretty(&self, meta: bool) -> String {
        let role = |role: &Role| {
            let (name, description) = (visible(&role.name), visible(&role.description));
            let mut text = format!("{name}:\n   ID:           {}\n   Description:  {description}\n", role.id);
            if meta {
                text += &history("   ", &role.hash, role.create_index, role.modify_index);
            }
            text + &role.grants.pretty("   ")
        };
        self.iter().map(role).collect()
    }
}

/// A policy as shown in a list, without its rules.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PolicySummary<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    description: &'a str,
    datacenters: Option<&'a [String]>,
    pub(super) hash: &'a str,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
    #[serde(skip)]
    policy: &'a Policy,
}

impl<'a> From<&'a Policy> for PolicySummary<'a> {
    fn from(policy: &'a Policy) -> Self {
        Self {
            id: &policy.id,
            name: &policy.name,
            description: &policy.description,
            datacenters: Some(policy.datacenters.as_slice()).filter(|places| !places.is_empty()),
            hash: &policy.hash,
            create_index: policy.create_index,
            modify_index: policy.modify_index,
            policy,
        }
    }
}

impl Pretty for Vec<PolicySummary<'_>> {
    fn pretty(&self, meta: bool) -> String {
        let one = |row: &PolicySummary<'_>| {
            let name = visible(row.name);
            format!("{name}:\n   ID:           {}\n{}", row.id, row.policy.lines("   ", meta))
        };
        self.iter().map(one).collect()
    }
}

/// Formats a line for each field that has a value, with the labels padded to `width`.
pub(super) fn labelled(indent: &str, width: usize, fields: &[(&str, Option<String>)]) -> String {
    fields
        .iter()
        .filter_map(|(label, value)| Some(format!("{indent}{label:width$}{}\n", visible(value.as_ref()?))))
        .collect()
}

fn history(before: &str, hash: &str, create_index: u64, modify_index: u64) -> String {
    let hash = digits(hash);
    format!(
        "{before}Hash:         {hash}\n{before}Create Index: {create_index}\n{before}Modify Index: {modify_index}\n"
    )
}

/// Converts base64 to hexadecimal.
fn digits(base64: &str) -> String {
    let bytes = STANDARD.decode(base64).unwrap_or_default();
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Formats a timestamp as Go does.
fn time(text: &str) -> String {
    match text.parse::<Timestamp>() {
        Ok(time) => time.strftime("%Y-%m-%d %H:%M:%S%.f +0000 UTC").to_string(),
        Err(_) => visible(text),
    }
}

/// Escapes control characters other than newlines and tabs, so that they cannot hide content in a terminal.
fn text(text: &str) -> String {
    let lines = text.split('\n').map(|line| line.split('\t').map(visible).collect::<Vec<_>>().join("\t"));
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::encoding::go;
    use serde_json::json;

    use super::{Policy, Pretty as _, Role, Token};

    #[test]
    fn output_matches_consul_format() {
        let token: Token = serde_json::from_value(json!({
            "AccessorID": "a", "SecretID": "s", "Description": "t1", "Policies": [{"ID": "p", "Name": "p1"}],
            "ServiceIdentities": [{"ServiceName": "web"}], "NodeIdentities": null, "Local": false, "Hash": "AQI=",
            "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"name": "db"}}],
            "CreateTime": "2024-01-02T03:04:05.5Z", "CreateIndex": 3, "ModifyIndex": 4,
        }))
        .unwrap();
        assert_eq!(
            token.pretty(true),
            "AccessorID:       a\nSecretID:         s\nDescription:      t1\nLocal:            false\n\
             Create Time:      2024-01-02 03:04:05.5 +0000 UTC\nHash:             0102\nCreate Index:     3\n\
             Modify Index:     4\nPolicies:\n   p - p1\nService Identities:\n   web (Datacenters: all)\n\
             Templated Policies:\n   builtin/service\n      Name: db\n      Datacenters: all\n"
        );
        let sent = String::from_utf8(go::compact(&token).unwrap()).unwrap();
        assert!(
            sent.starts_with(r#"{"CreateIndex":3,"ModifyIndex":4,"AccessorID":"a","SecretID":"s""#),
            "{sent}"
        );
        let role: Role = serde_json::from_value(json!({"ID": "r", "Name": "r1"})).unwrap();
        assert_eq!(vec![role].pretty(false), "r1:\n   ID:           r\n   Description:  \n");
        let rules = "a\n\tb\u{1b}[2J";
        let policy: Policy =
            serde_json::from_value(json!({"ID": "p", "Name": "p1", "Rules": rules})).unwrap();
        let shown = policy.pretty(false);
        let head = "ID:           p\nName:         p1\nDescription:  \nDatacenters:  \nRules:\na\n\tb";
        assert!(shown.starts_with(head) && !shown.contains('\u{1b}'), "{shown}");
    }
}
