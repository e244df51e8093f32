//! `/v1/catalog/proxy-routes`: the routes that `corediscover proxy` derives from the catalog.

use corediscover_agent_core::handle::Topic;
use corediscover_catalog::encoding::go;
use corediscover_catalog::state::Catalog;
use corediscover_host::runtime::compute;
use corediscover_proxy::model::{AssumedFlags, Report, services_of};

use crate::api::Api;
use crate::api::cache::{CacheKey, Listing};
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) async fn list(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let only_tag = request.query.text("only-tag");
    let flags = AssumedFlags::parse(request.query.all("domain"), only_tag).map_err(HttpError::invalid)?;
    let read = api.read(request, Topic::Discovery, Catalog::discovery_index).await?;
    let selectors = flags.domains().map(|domain| ("domain", domain)).chain([("only-tag", only_tag)]);
    let selectors = selectors.map(|(name, value)| (name, value.to_owned())).collect();
    let key = CacheKey { listing: Listing::ProxyRoutes, selectors };
    let cached = || api.cache.get(&key, &read.whole).filter(|_| read.is_complete);
    if let Some(body) = cached() {
        return Ok(read.response(body));
    }
    compute(read.is_large(), || flags.check_cost(&read.catalog)).await?;
    let _turn = api.routing_table.lock().await;
    // A change wakes all blocking queries together, and only the first of them has to compute the list.
    if let Some(body) = cached() {
        return Ok(read.response(body));
    }
    // The work depends on the number of tags, so it can take long even for a catalog with few rows.
    let body = compute(true, || go::compact(&Report::new(&services_of(&read.catalog), &flags))).await;
    let body = body.map_err(|error| HttpError::Internal(error.to_string()))?;
    Ok(read.response(if read.is_complete { api.cache.insert(key, &read.whole, body) } else { body.into() }))
}
