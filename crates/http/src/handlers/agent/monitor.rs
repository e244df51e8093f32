//! `/v1/agent/monitor`: streams the agent's log.

use std::net::IpAddr;

use corediscover_agent_core::acl::{Acl, Caller, Peer, RequestSource};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_host::log::{Verbosity, follow};

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::log_stream::Lines;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

pub(crate) fn monitor(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let level = match request.query.text("loglevel") {
        "" => "INFO",
        level => level,
    };
    let verbosity =
        Verbosity::parse(level).ok_or_else(|| HttpError::invalid(format!("Unknown log level: {level}")))?;
    let log = follow(verbosity, request.flag("logjson")?);
    let denied = until_denied(
        api.agent.acl.clone(),
        request.caller.clone(),
        request.client,
        api.agent.identity.node_name.clone(),
    );
    let stop = api.stop.clone();
    let end = Box::pin(async move { _ = stop.run_until_cancelled(denied).await });
    Ok(ApiResponse::lines(Lines { log, end }))
}

/// Completes when the token may no longer read the agent on `node`.
async fn until_denied(acl: Acl, mut caller: Caller, client: Option<IpAddr>, node: String) {
    // An audit that begins later lists the stream by its address alone.
    let peer =
        client.map_or(Peer::Unix { uid: None }, |ip| Peer::Tcp { client: (ip, 0).into(), listener: None });
    while caller.check(Resource::Agent(&node), Access::Read).is_ok() {
        acl.changed(&caller).await;
        let Ok(current) = acl.caller(caller.secret().clone()).await else { return };
        caller = acl.audited(current, || RequestSource {
            method: "GET",
            route: "/v1/agent/monitor",
            peer,
            user_agent: b"",
        });
    }
}
