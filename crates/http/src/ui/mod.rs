//! The web UI at `/ui/`. Its files are embedded in the binary, and its scripts use the API like any other
//! client.
//!
//! Each new file must be listed in [`FILES`].

use std::net::IpAddr;

use hyper::StatusCode;

use crate::message::response::{ApiResponse, not_found};

/// Consul's response when its UI is disabled. The instructions also apply here.
const DISABLED: &str = "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent configuration and restart.";

/// The clients that may load the web UI.
///
/// This is not a security boundary: anyone who can reach the API can do everything that the UI does. But a UI
/// that is open to a whole network invites use, so the operator must opt in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UiAccess {
    /// The UI is disabled.
    Nobody,
    /// Browsers on this machine, or with a tunnel to it.
    #[default]
    Loopback,
    /// Every client of the API.
    Everybody,
}

impl UiAccess {
    /// Whether a client may load the UI. `None` is a Unix socket client.
    fn admits(self, client: Option<IpAddr>) -> bool {
        match self {
            Self::Nobody => false,
            Self::Loopback => client.is_none_or(|address| address.is_loopback()),
            Self::Everybody => true,
        }
    }
}

/// An embedded UI file.
struct File {
    name: &'static str,
    content_type: &'static str,
    bytes: &'static [u8],
}

macro_rules! files {
    ($($content_type:literal: $($name:literal)+;)+) => {
        &[$($(File {
            name: $name,
            content_type: $content_type,
            bytes: include_bytes!(concat!("page/", $name)),
        }),+),+]
    };
}

const FILES: &[File] = files! {
    "text/html; charset=utf-8": "index.html";
    "text/css; charset=utf-8": "ui.css";
    "image/svg+xml": "icon.svg";
    "text/javascript; charset=utf-8":
        "acl.js" "acl-explain.js" "acl-fields.js" "acl-form.js" "acl-item.js" "acl-list.js" "apps.js" "backups.js"
        "api.js" "certificates.js" "changes.js" "cluster.js" "datacenters.js" "dialog.js" "dns.js" "dom.js" "editor.js"
        "health.js" "jobs.js" "keys.js" "list.js" "machines.js" "main.js" "overview.js" "routes.js" "search.js"
        "servers.js" "services.js" "sessions.js" "units.js" "values.js" "words.js";
};

/// Handles `/` by redirecting to the UI.
pub(crate) fn root(access: UiAccess, client: Option<IpAddr>) -> ApiResponse {
    if access.admits(client) { to_index() } else { ApiResponse::text(StatusCode::OK, DISABLED) }
}

/// Serves a UI file. `rest` is the path after `/ui`.
pub(crate) fn file(access: UiAccess, client: Option<IpAddr>, method: &str, rest: &str) -> ApiResponse {
    if !access.admits(client) {
        return ApiResponse::text(StatusCode::NOT_FOUND, DISABLED);
    }
    // Monitoring tools send `HEAD`.
    if !["GET", "HEAD"].contains(&method) {
        return ApiResponse::method_not_allowed(method, "GET,HEAD");
    }
    let name = match rest {
        "" => return to_index(),
        "/" => "index.html",
        other => other.trim_start_matches('/'),
    };
    match FILES.iter().find(|file| file.name == name) {
        Some(file) => ApiResponse::page(file.content_type, file.bytes),
        // Consul's UI has a path for each view. Redirect these, because bookmarks and dashboards may link to
        // them.
        None if name.contains('/') || !name.contains('.') => to_index(),
        None => not_found(),
    }
}

/// Redirects temporarily, because browsers cache a permanent redirect forever.
fn to_index() -> ApiResponse {
    ApiResponse::moved_to("/ui/").status(StatusCode::TEMPORARY_REDIRECT)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::{FILES, UiAccess};

    #[test]
    fn every_ui_file_is_embedded() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/ui/page");
        let found = std::fs::read_dir(dir).unwrap();
        let found: BTreeSet<String> =
            found.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        let served: BTreeSet<String> = FILES.iter().map(|file| file.name.to_owned()).collect();
        assert_eq!(served, found);
    }

    #[test]
    fn ui_is_limited_to_loopback_by_default() {
        for (client, want) in [
            (None, [false, true, true]),
            (Some("127.0.1.1"), [false, true, true]),
            (Some("::1"), [false, true, true]),
            (Some("10.0.0.1"), [false, false, true]),
        ] {
            let client = client.map(|text| text.parse().unwrap());
            let admitted = [UiAccess::Nobody, UiAccess::default(), UiAccess::Everybody]
                .map(|access| access.admits(client));
            assert_eq!(admitted, want, "{client:?}");
        }
    }
}
