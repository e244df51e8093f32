//! `/v1/agent/token`: gives the agent its own tokens.

use super::Api;
use super::error::HttpError;
use super::request::Request;
use super::response::Answer;
use crate::agent::acl::TokenKind;
use crate::model::acl::Secret;
use crate::model::api::ApiError;
use crate::model::api::fields::Table;

const TOKEN: Table = Table { type_name: "api.AgentToken", names: &["Token"], aliases: &[] };

pub(super) async fn set(api: &Api, request: &Request) -> Result<Answer, HttpError> {
    let body = request.json()?;
    let token = TOKEN.take(&body).and_then(|fields| fields.text("Token")).map_err(ApiError::from)?;
    let unknown = || HttpError::NotFound(format!("Token {:?} is unknown", request.rest));
    let kind = TokenKind::parse(&request.rest).ok_or_else(unknown)?;
    let kept = api.agent.acl.set_token(kind, Secret::from(token)).await;
    kept.map_err(|error| HttpError::Internal(format!("failed persisting: {error:#}")))?;
    Ok(Answer::empty())
}
