//! Finds the services that this machine's proxy makes public.

use serde_json::Value;

use super::machine::INSPECTION_TIMEOUT;
use crate::access::AgentAccess;
use crate::installation::Installation;
use crate::proxy::running;

/// Returns a note and not a finding, because serving the public is the proxy's purpose.
pub(super) async fn note(settings: &Installation, access: &dyn AgentAccess) -> Option<String> {
    let proxy = running()?;
    let routes = async {
        let query = [("stale", ""), ("only-tag", proxy.only_tag().unwrap_or_default())];
        settings.client(access).ok()?.get_json::<Value>("/v1/catalog/proxy-routes", &query).await.ok()
    };
    match tokio::time::timeout(INSPECTION_TIMEOUT, routes).await {
        // An empty list may also mean that ACLs hide the services from this user.
        Ok(Some(report)) if !report["Routes"][0].is_null() => proxy.notice_for_routes(&report),
        _ => proxy.general_notice(),
    }
}
