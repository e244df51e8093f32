//! The endpoints of a service mesh (`/v1/connect`, `/v1/discovery-chain`), which answer as those of a Consul without one.

use corediscover_model::api::json;
use corediscover_model::catalog::Catalog;

use super::Api;
use super::error::HttpError;
use super::request::Request;
use super::response::Answer;
use crate::handle::Topic;

/// Clients, Consul's own interface too, know by this text that there is no mesh.
pub(super) fn disabled(_: &Api, _: &Request) -> Result<Answer, HttpError> {
    Err(HttpError::Internal("Connect must be enabled in order to use this endpoint".to_owned()))
}

/// Which services may talk to each other: nobody has said anything about it.
pub(super) async fn intentions(api: &Api, request: &Request) -> Result<Answer, HttpError> {
    let read = api.read(request, Topic::Services, Catalog::services_index).await?;
    Ok(read.json(|out, _| json::raw(out, "[]")))
}
