//! The route table, with one file for each area of the API.
//!
//! An entry has a one-line summary, the method, the path, the handler and a value for every column.
//! The module [`route`] explains the values. Omit `.await` for a handler that is not `async`.
//!
//! The first matching entry is used, so `/v1/a/*/b` must precede `/v1/a/*`. Frequently used routes come first.
//!
//! The permission is checked before the handler is called. `Visible` and `PerItem` leave the check to the
//! handler; a test verifies that by calling every route without a token.

mod acl;
mod agent;
mod cluster;
mod data;
mod network;
mod operator;
#[cfg(test)]
mod tests;
mod upkeep;

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, not_found};
use crate::route::{self, Route};

/// Generates the `ROUTES` and the `dispatch` function of one area.
macro_rules! routes {
    ($(
        #[doc = $summary:literal]
        $method:ident $path:literal => $module:ident::$handler:ident$(.$await:tt)?,
            permission: $permission:ident,
            acls: $acls:ident,
            recheck: $recheck:ident,
            audit: $audit:ident$(($rows:ident))?,
            new_member: $new_member:ident,
            forward: $forward:ident$(($owner:ident))?,
            body: $body:ident,
            headers: $headers:ident,
            log: $log:ident;
    )*) => {
        use super::{Api, ApiResponse, HttpError, Request, Route, not_found, route};

        pub(super) const ROUTES: &[Route] = &[$(Route {
            method: stringify!($method),
            path: $path,
            permission: route::Permission::$permission,
            acls: route::Acls::$acls,
            recheck: route::Recheck::$recheck,
            audit: route::Audit::$audit$((route::Discovery::$rows))?,
            new_member: route::NewMember::$new_member,
            forward: route::Forward::$forward$((route::Owner::$owner))?,
            body: route::BodyKind::$body,
            headers: route::Headers::$headers,
            log: route::Log::$log,
            summary: $summary.trim_ascii(),
            pattern: route::Pattern::new($path),
            number: 0,
        }),*];

        pub(super) async fn dispatch(
            route: &Route,
            api: &Api,
            request: &Request,
        ) -> Result<ApiResponse, HttpError> {
            match (route.path, route.method) {
                $(($path, stringify!($method)) => $module::$handler(api, request)$(.$await)?.into(),)*
                _ => Ok(not_found()),
            }
        }
    };
}
use routes;

/// Joins the areas into one table with one `dispatch` function.
macro_rules! areas {
    ($($area:ident),*) => {
        pub(super) const ROUTES: &[Route] = &joined::<{ 0 $(+ $area::ROUTES.len())* }>(&[$($area::ROUTES),*]);

        /// Calls the handler of a route.
        pub(crate) async fn dispatch(
            route: &Route,
            api: &Api,
            request: &Request,
        ) -> Result<ApiResponse, HttpError> {
            let mut end = 0;
            $(
                end += $area::ROUTES.len();
                if route.number < end {
                    return $area::dispatch(route, api, request).await;
                }
            )*
            Ok(not_found())
        }
    };
}

areas!(data, agent, cluster, acl, operator, network, upkeep);

/// Concatenates the areas, and sets each route's position in the result.
const fn joined<const COUNT: usize>(mut areas: &[&[Route]]) -> [Route; COUNT] {
    let mut routes = [areas[0][0]; COUNT];
    let mut number = 0;
    while let [area, rest @ ..] = areas {
        let start = number;
        while number < start + area.len() {
            routes[number] = Route { number, ..area[number - start] };
            number += 1;
        }
        areas = rest;
    }
    routes
}
