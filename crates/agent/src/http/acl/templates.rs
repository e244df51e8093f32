//! `/v1/acl/templated-policy`.

use std::collections::BTreeMap;

use super::decoded;
use crate::agent::http::Api;
use crate::agent::http::error::HttpError;
use crate::agent::http::request::Request;
use crate::agent::http::response::Answer;
use crate::model::acl::templates::{TEMPLATES, Template};
use crate::model::api::acl::{PolicyRow, TemplateRow, preview, template_variable};

pub(in crate::agent::http) fn templates(_api: &Api, _request: &Request) -> Result<Answer, HttpError> {
    let all = TEMPLATES.map(|template| (template.name, TemplateRow::from(template)));
    Answer::value(&BTreeMap::from(all))
}

pub(in crate::agent::http) fn template(_api: &Api, request: &Request) -> Result<Answer, HttpError> {
    let name = request.name("Missing templated policy Name")?;
    let unknown = || HttpError::Invalid(format!("Invalid templated policy Name: {name}"));
    Answer::value(&TemplateRow::from(Template::named(name).ok_or_else(unknown)?))
}

/// The policy that a name makes of a template.
pub(in crate::agent::http) fn preview_template(_api: &Api, request: &Request) -> Result<Answer, HttpError> {
    let name = request.name("Missing templated policy Name")?;
    let variable = decoded(request, "Failed to decode request body", template_variable)?;
    Answer::value(&PolicyRow::from(&preview(name, &variable).map_err(HttpError::Invalid)?))
}
