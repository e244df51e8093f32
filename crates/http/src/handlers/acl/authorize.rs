//! `/v1/internal/acl/authorize`: checks a list of permissions for the request's token.

use corediscover_catalog::api::acl::decode_questions;

use super::decoded;
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// Maximum number of authorizations in one request, as in Consul.
const QUESTIONS_MAX: usize = 64;

/// Requires no permission, because trying the operation would reveal the same information.
pub(crate) fn authorize(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let questions = decoded(request, "Failed to decode request body", decode_questions)?;
    if questions.len() > QUESTIONS_MAX {
        let text = format!("Refusing to process more than {QUESTIONS_MAX} authorizations at once");
        return Err(HttpError::Invalid(text));
    }
    let decisions = questions
        .into_iter()
        .map(|question| question.answer(|resource, access| request.caller.allows(resource, access)));
    ApiResponse::value(&decisions.collect::<Result<Vec<_>, _>>().map_err(HttpError::Internal)?)
}
