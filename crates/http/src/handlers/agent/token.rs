//! `/v1/agent/token`: sets the agent's own tokens.

use corediscover_agent_core::acl::TokenKind;
use corediscover_base::secret::Secret;
use corediscover_catalog::api::ApiError;
use corediscover_catalog::encoding::fields::Table;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

const TOKEN: Table = Table { type_name: "api.AgentToken", names: &["Token"], aliases: &[] };

pub(crate) async fn set(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let body = request.json()?;
    let token = TOKEN.take(&body).and_then(|fields| fields.text("Token")).map_err(ApiError::from)?;
    let unknown = || HttpError::NotFound(format!("Token {:?} is unknown", request.rest));
    let kind = TokenKind::parse(&request.rest).ok_or_else(unknown)?;
    let kept = api.agent.acl.set_token(kind, Secret::from(token)).await;
    kept.map_err(|error| HttpError::Internal(format!("failed persisting: {error:#}")))?;
    Ok(ApiResponse::empty())
}
