//! `/v1/acl/rules/translate`: converts legacy rules (Consul 0.6 to 1.3) to the current syntax.

use corediscover_catalog::acl::rules::translate;
use hyper::StatusCode;

use super::tokens::{unknown, with_id};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) fn translate_rules(_api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let rules = std::str::from_utf8(&request.body)
        .map_err(|error| HttpError::Invalid(format!("The rules are not UTF-8: {error}")))?;
    let translated = translate(rules).map_err(|error| HttpError::Invalid(error.to_string()))?;
    Ok(ApiResponse::text(StatusCode::OK, translated.trim_end().to_owned()))
}

/// Handles a request to translate the rules embedded in a legacy token (before Consul 1.4). Always fails,
/// because corediscover's tokens have no embedded rules.
pub(crate) async fn translate_token(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (rows, meta) = with_id(api, request).await?;
    if rows.is_empty() {
        return Ok(unknown(meta));
    }
    let text = "The specified token does not have any rules to translate";
    Err(HttpError::Internal(text.to_owned()))
}
