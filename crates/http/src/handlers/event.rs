//! `/v1/event`: user events, which gossip delivers to all agents.

use corediscover_agent_core::telemetry::BLOCKING_QUERIES;
use corediscover_base::regexp::{self, Budget};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::encoding::go;
use corediscover_gossip::{USER_EVENT_BYTES_MAX, UserEvent, UserEventId};
use corediscover_host::runtime::compute;
use serde::Serialize;
use tokio::time::Instant;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// The version of Consul's user event format, which has never changed.
const VERSION: u8 = 1;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    #[serde(rename = "ID")]
    id: String,
    name: &'a str,
    #[serde(serialize_with = "go::bytes")]
    payload: &'a [u8],
    node_filter: &'a str,
    service_filter: &'a str,
    tag_filter: &'a str,
    version: u8,
    #[serde(rename = "LTime")]
    time: u64,
}

impl<'a> From<&'a UserEvent> for Row<'a> {
    fn from(event: &'a UserEvent) -> Self {
        Self {
            id: event.id.to_string(),
            name: &event.name,
            payload: &event.payload,
            node_filter: &event.node_filter,
            service_filter: &event.service_filter,
            tag_filter: &event.tag_filter,
            version: VERSION,
            time: event.time,
        }
    }
}

pub(crate) async fn fire(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let text = |name| request.query.text(name).to_owned();
    let event = UserEvent {
        id: UserEventId(uuid::Uuid::new_v4().into_bytes()),
        // Set by the gossip layer.
        time: 0,
        name: request.name("Missing name")?.to_owned(),
        payload: request.body.to_vec(),
        node_filter: text("node"),
        service_filter: text("service"),
        tag_filter: text("tag"),
    };
    check(&event).await?;
    let response = ApiResponse::value(&Row::from(&event))?;
    api.agent.members.fire(event).await;
    Ok(response)
}

/// Validates an event as Consul does. Also rejects expensive filters, because every agent compiles them.
async fn check(event: &UserEvent) -> Result<(), HttpError> {
    if !event.tag_filter.is_empty() && event.service_filter.is_empty() {
        return Err(HttpError::Internal("Cannot provide tag filter without service filter".to_owned()));
    }
    if event.size() > USER_EVENT_BYTES_MAX {
        return Err(HttpError::EventTooLarge(USER_EVENT_BYTES_MAX));
    }
    let filters =
        [("node", &event.node_filter), ("service", &event.service_filter), ("tag", &event.tag_filter)];
    let mut budget = Budget::default();
    for (what, filter) in filters.into_iter().filter(|(_, filter)| !filter.is_empty()) {
        let compiled = compute(true, || budget.compile(filter, regexp::COMPILED_BYTES_MAX)).await;
        if compiled.map_err(|error| HttpError::Invalid(format!("Invalid {what} filter: {error}")))?.is_none()
        {
            regexp::compile(filter)
                .map_err(|error| HttpError::Internal(format!("Invalid {what} filter: {error}")))?;
        }
    }
    Ok(())
}

/// Lists events. The index is derived from the latest event and is not monotonic, so a blocking query waits
/// until it differs.
pub(crate) async fn list(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    // As in Consul, the list is always this agent's, whatever the datacenter.
    let local = Request {
        query: request.query.without(&["dc", "datacenter"]),
        waits: request.waits,
        ..Request::default()
    };
    let options = local.read_options(&api.agent.identity)?;
    let name = request.query.text("name");
    let mut recent = api.agent.members.user_events().recent();
    let deadline = Instant::now() + options.wait;
    let is_wanted = |event: &UserEvent| {
        (name.is_empty() || event.name == name)
            && request.caller.allows(Resource::Event(&event.name), Access::Read)
    };
    loop {
        let events = recent.borrow_and_update().clone();
        let wanted: Vec<Row<'_>> =
            events.iter().filter(|event| is_wanted(event)).map(|event| Row::from(&**event)).collect();
        let is_hidden =
            |event: &UserEvent| !request.caller.allows(Resource::Event(&event.name), Access::Read);
        request.hide(|| events.iter().any(|event| is_hidden(event)));
        let latest = events.iter().rfind(|event| is_wanted(event));
        let index = latest.map_or(1, |event| event.id.index());
        let waits = options.index > 0 && options.index == index;
        let _waiting = waits.then(|| BLOCKING_QUERIES.enter());
        if !waits || !matches!(tokio::time::timeout_at(deadline, recent.changed()).await, Ok(Ok(()))) {
            return Ok(ApiResponse::value(&wanted)?.index(index));
        }
    }
}
