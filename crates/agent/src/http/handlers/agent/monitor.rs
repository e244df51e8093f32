//! `/v1/agent/monitor`: streams the agent's log.

use std::convert::Infallible;
use std::fmt;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use corediscover_host::log::{Monitor, Verbosity, follow};
use corediscover_model::acl::{Access, Resource};
use futures_util::future::BoxFuture;
use hyper::body::{Body, Frame};

use super::Api;
use super::error::HttpError;
use super::request::Request;
use super::response::ApiResponse;
use crate::acl::{Acl, Caller, Peer, RequestSource};

/// Streams log lines until the client disconnects, its token loses the permission, or the agent stops.
pub(super) struct Lines {
    log: Monitor,
    end: BoxFuture<'static, ()>,
}

impl fmt::Debug for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Lines").field(&self.log).finish()
    }
}

impl Body for Lines {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.end.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        self.log.poll_line(context).map(|line| line.map(|line| Ok(Frame::data(line))))
    }
}

pub(super) fn monitor(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let level = match request.query.text("loglevel") {
        "" => "INFO",
        level => level,
    };
    let verbosity =
        Verbosity::parse(level).ok_or_else(|| HttpError::invalid(format!("Unknown log level: {level}")))?;
    let log = follow(verbosity, request.truth("logjson")?);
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
