//! `/v1/acl/templated-policy`: lists and previews the built-in policy templates.

use std::collections::BTreeMap;

use corediscover_catalog::acl::templates::{TEMPLATES, Template};
use corediscover_catalog::api::acl::{PolicyRow, TemplateRow, preview, template_variable};

use super::decoded;
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) fn templates(_api: &Api, _request: &Request) -> Result<ApiResponse, HttpError> {
    let all = TEMPLATES.map(|template| (template.name, TemplateRow::from(template)));
    ApiResponse::value(&BTreeMap::from(all))
}

pub(crate) fn template(_api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing templated policy Name")?;
    let unknown = || HttpError::Invalid(format!("Invalid templated policy Name: {name}"));
    ApiResponse::value(&TemplateRow::from(Template::named(name).ok_or_else(unknown)?))
}

/// Renders a template with the given name and returns the resulting policy.
pub(crate) fn preview_template(_api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let name = request.name("Missing templated policy Name")?;
    let variable = decoded(request, "Failed to decode request body", template_variable)?;
    ApiResponse::value(&PolicyRow::from(&preview(name, &variable).map_err(HttpError::Invalid)?))
}
