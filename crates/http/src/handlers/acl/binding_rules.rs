//! `/v1/acl/binding-rule`: creates, reads, updates and deletes binding rules.

use corediscover_catalog::acl::jwt::JwtConfig;
use corediscover_catalog::api::acl::{BindingRuleRow, decode_binding_rule};
use corediscover_catalog::login::{RULES_MAX, check_rule};
use corediscover_catalog::state::TableCommand;
use corediscover_catalog::state::tables::acl::{
    AclAuthMethodCommand, AclError, AclQuery, AclRow, BindingRule,
};
use corediscover_host::runtime::compute;

use super::auth_methods::{current_rows, delete_row, find_method, read_rows};
use super::{decoded, missing, new_id, same_id, write};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

const NOT_DECODED: &str = "BindingRule decoding failed";
const NO_ID: &str = "Missing binding rule ID";

/// Lists binding rules. `?authmethod=NAME` selects the rules of that auth method.
pub(crate) async fn binding_rules(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let method = request.query.text("authmethod").to_owned();
    let (rows, meta) = read_rows(api, request, AclQuery::BindingRules { method }).await?;
    Ok(ApiResponse::value(&rows.into_iter().filter_map(found).collect::<Vec<_>>())?.meta(meta))
}

pub(crate) async fn binding_rule(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let id = request.name(NO_ID)?.to_owned();
    let (mut rows, meta) = read_rows(api, request, AclQuery::BindingRule { id }).await?;
    match rows.pop().and_then(found) {
        Some(rule) => Ok(ApiResponse::value(&rule)?.meta(meta)),
        None => Ok(missing("binding rule", meta)),
    }
}

fn found(row: AclRow) -> Option<BindingRuleRow> {
    if let AclRow::BindingRule(rule) = row { Some(rule.into()) } else { None }
}

fn invalid(reason: &str) -> HttpError {
    HttpError::Internal(format!("Invalid Binding Rule: {reason}"))
}

pub(crate) async fn create_binding_rule(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let rule = decoded(request, NOT_DECODED, decode_binding_rule)?;
    same_id(request, &rule.id, "BindingRule")?;
    if rule.auth_method.is_empty() {
        return Err(invalid("no AuthMethod is set"));
    }
    if current_rows(api, AclQuery::BindingRules { method: rule.auth_method.clone() }).await?.len()
        >= RULES_MAX
    {
        return Err(invalid(&format!(
            "an auth method is limited to {RULES_MAX} binding rules; combine rules with a variable in BindName"
        )));
    }
    match set(api, BindingRule { id: new_id(), ..rule }, AclAuthMethodCommand::CreateRule).await {
        Err(HttpError::Propose(error)) if error.is_over_limit() => Err(invalid(&error.to_string())),
        result => result,
    }
}

pub(crate) async fn update_binding_rule(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let mut rule = decoded(request, NOT_DECODED, decode_binding_rule)?;
    let id = same_id(request, &rule.id, "BindingRule")?;
    let old = current_rows(api, AclQuery::BindingRule { id: id.clone() }).await?.pop().and_then(found);
    let old = old.ok_or_else(|| HttpError::Internal(AclError::NoBindingRule(id).to_string()))?;
    if rule.auth_method.is_empty() {
        rule.auth_method = old.auth_method;
    }
    set(api, BindingRule { id: old.id, ..rule }, AclAuthMethodCommand::UpdateRule).await
}

async fn set(
    api: &Api,
    rule: BindingRule,
    command: fn(Box<BindingRule>) -> AclAuthMethodCommand,
) -> Result<ApiResponse, HttpError> {
    let Some(method) = find_method(api, &rule.auth_method).await? else {
        return Err(HttpError::Internal(AclError::NoAuthMethod(rule.auth_method).to_string()));
    };
    let has_regex = rule.selector.contains("matches");
    let checked = compute(has_regex, || check_rule(&rule, &JwtConfig::parse(&method.config)?)).await;
    checked.map_err(|reason| invalid(&reason))?;
    let written = write(api, TableCommand::AclAuthMethods(command(Box::new(rule)))).await?;
    ApiResponse::value(&found(written))
}

pub(crate) async fn delete_binding_rule(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let id = request.name(NO_ID)?.to_owned();
    delete_row(api, request, AclAuthMethodCommand::DeleteRule { id }).await
}
