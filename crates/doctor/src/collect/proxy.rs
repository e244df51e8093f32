//! Finds the services that this machine's proxy makes public.

use std::path::Path;

use serde_json::Value;

use super::machine::LOOK_WAIT;
use super::settings::Settings;
use crate::host::unit_files;
use crate::model::fleet::proxy_exposure::ProxyCommand;
use crate::model::provision::proxy::PROXY;

/// The unit's `RuntimeDirectory=`, which exists only while the unit runs.
const RUN_DIRECTORY: &str = "/run/corediscover-proxy";

/// The command of the proxy's unit, if that unit is running.
pub(in crate::cli) fn running() -> Option<ProxyCommand> {
    let unit = unit_files::find(PROXY).filter(|_| Path::new(RUN_DIRECTORY).exists())?;
    ProxyCommand::of(&unit.texts())
}

/// Returns a note and not a finding, because serving the public is the proxy's purpose.
pub(super) async fn note(settings: &Settings) -> Option<String> {
    let proxy = running()?;
    let routes = async {
        let query = [("stale", ""), ("only-tag", proxy.only_tag().unwrap_or_default())];
        settings.client().ok()?.get_json::<Value>("/v1/catalog/proxy-routes", &query).await.ok()
    };
    match tokio::time::timeout(LOOK_WAIT, routes).await {
        // An empty list may also mean that ACLs hide the services from this user.
        Ok(Some(report)) if !report["Routes"][0].is_null() => proxy.notice_for_routes(&report),
        _ => proxy.general_notice(),
    }
}
