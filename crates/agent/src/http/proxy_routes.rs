//! `/v1/catalog/proxy-routes`: the routes that `corediscover proxy` derives from the catalog.

use corediscover_host::runtime::compute;
use corediscover_model::catalog::Catalog;
use corediscover_proxy::model::{AssumedFlags, Report, services_of};

use super::Api;
use super::error::HttpError;
use super::request::Request;
use super::response::ApiResponse;
use crate::handle::Topic;

pub(super) async fn list(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let flags = AssumedFlags::parse(request.query.all("domain"), request.query.text("only-tag"))
        .map_err(HttpError::invalid)?;
    let read = api.read(request, Topic::Discovery, Catalog::discovery_index).await?;
    let report = || ApiResponse::value(&Report::new(&services_of(&read.catalog), &flags));
    // The work depends on the number of tags, so it can take long even for a catalog with few rows.
    Ok(compute(true, report).await?.meta(read.meta))
}
