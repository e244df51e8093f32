//! The web interface at `/ui/`: files in this program, whose scripts read the API as every other client does.
//!
//! A new file of the page needs its line in [`FILES`].

use std::net::IpAddr;

use hyper::StatusCode;

use super::response::Answer;

/// Consul's answer where it has no interface; it also tells how to get ours.
const DISABLED: &str = "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent configuration and restart.";

/// Who gets the web interface.
///
/// Whoever reaches the API can do all that the interface does. So this protects nothing by itself; but an interface that
/// answers a whole network invites people, and that is for the operator to decide.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UiAccess {
    /// Nobody.
    Nobody,
    /// Browsers on this machine, or with a tunnel to it.
    #[default]
    Loopback,
    /// Every client of the API.
    Everybody,
}

impl UiAccess {
    /// Whether a client gets it; `None` is one at a Unix socket.
    fn admits(self, client: Option<IpAddr>) -> bool {
        match self {
            Self::Nobody => false,
            Self::Loopback => client.is_none_or(|address| address.is_loopback()),
            Self::Everybody => true,
        }
    }
}

/// A file of the page.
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
        "api.js" "changes.js" "dialog.js" "dns.js" "dom.js" "editor.js" "gossip.js" "keys.js" "list.js" "main.js"
        "nodes.js" "search.js" "servers.js" "services.js" "sessions.js" "values.js" "words.js";
};

/// `/`: leads to the interface.
pub(super) fn root(access: UiAccess, client: Option<IpAddr>) -> Answer {
    if access.admits(client) { to_index() } else { Answer::text(StatusCode::OK, DISABLED) }
}

/// `/ui` with what follows it: a file of the page.
pub(super) fn file(access: UiAccess, client: Option<IpAddr>, method: &str, rest: &str) -> Answer {
    if !access.admits(client) {
        return Answer::text(StatusCode::NOT_FOUND, DISABLED);
    }
    // Monitoring asks for the header alone.
    if !["GET", "HEAD"].contains(&method) {
        return Answer::method_not_allowed(method, "GET,HEAD");
    }
    let name = match rest {
        "" => return to_index(),
        "/" => "index.html",
        other => other.trim_start_matches('/'),
    };
    match FILES.iter().find(|file| file.name == name) {
        Some(file) => Answer::page(file.content_type, file.bytes),
        // Consul has a path for each view, to which bookmarks and dashboards lead.
        None if name.contains('/') || !name.contains('.') => to_index(),
        None => super::not_found(),
    }
}

/// For now only: a browser would remember for ever where a permanent redirect leads.
fn to_index() -> Answer {
    Answer::moved_to("/ui/").status(StatusCode::TEMPORARY_REDIRECT)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::{FILES, UiAccess};

    #[test]
    fn every_file_of_the_page_is_served() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/http/ui/page");
        let found = std::fs::read_dir(folder).unwrap();
        let found: BTreeSet<String> =
            found.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        let served: BTreeSet<String> = FILES.iter().map(|file| file.name.to_owned()).collect();
        assert_eq!(served, found);
    }

    #[test]
    fn without_a_setting_only_this_machine_gets_it() {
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
