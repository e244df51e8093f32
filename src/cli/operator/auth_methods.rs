//! Auth methods and their binding rules in `operator export` and `operator import`.

use corediscover_base::url::escape;
use corediscover_catalog::api::acl::{AuthMethodRow, BindingRuleRow};
use corediscover_client::{Client, ClientError, Query};
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ExportedMethod {
    pub(super) method: AuthMethodRow,
    /// The rules without ids and indexes, which belong to one cluster.
    rules: Vec<BindingRuleRow>,
}

/// Reads all auth methods. Returns `None` if the token may not read them.
pub(super) async fn export(
    client: &Client,
    query: Query<'_>,
) -> Result<Option<Vec<ExportedMethod>>, ClientError> {
    let stubs: Vec<AuthMethodRow> = match client.get_json("/v1/acl/auth-methods", query).await {
        // ACLs are disabled, or the agent's release has none.
        Err(error) if matches!(error.code(), Some(401 | 404 | 501)) => Vec::new(),
        Err(error) if error.is_forbidden() => return Ok(None),
        result => result?,
    };
    let mut methods = Vec::new();
    for AuthMethodRow { name, .. } in stubs {
        let method = client.get_json(&path(&name), query).await?;
        methods.push(ExportedMethod { method, rules: rules(client, &name, query).await? });
    }
    Ok(Some(methods))
}

/// Creates an auth method and its missing rules, so that an interrupted import can be repeated. Returns false,
/// and changes nothing, if the name belongs to an auth method with another configuration.
pub(super) async fn import(
    client: &Client,
    exported: &ExportedMethod,
    query: Query<'_>,
) -> Result<bool, ClientError> {
    let method = &exported.method;
    match client.get_json::<AuthMethodRow>(&path(&method.name), query).await {
        Ok(existing) if existing.config == method.config => {}
        Ok(_) => return Ok(false),
        Err(error) if error.code() == Some(404) => {
            client.put("/v1/acl/auth-method", query, json!(method).to_string()).await?.accepted()?;
        }
        Err(error) => return Err(error),
    }
    let existing = rules(client, &method.name, query).await?;
    for rule in exported.rules.iter().filter(|rule| !existing.contains(rule)) {
        client.put("/v1/acl/binding-rule", query, json!(rule).to_string()).await?.accepted()?;
    }
    Ok(true)
}

fn path(name: &str) -> String {
    format!("/v1/acl/auth-method/{}", escape(name))
}

async fn rules(client: &Client, method: &str, query: Query<'_>) -> Result<Vec<BindingRuleRow>, ClientError> {
    let query = [query, &[("authmethod", method)]].concat();
    let rules: Vec<BindingRuleRow> = client.get_json("/v1/acl/binding-rules", &query).await?;
    Ok(rules
        .into_iter()
        .map(|rule| BindingRuleRow { id: String::new(), create_index: 0, modify_index: 0, ..rule })
        .collect())
}
