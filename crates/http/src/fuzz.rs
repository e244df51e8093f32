//! Fuzz target for `corediscover::fuzz`: parses arbitrary bytes as a query string.

use corediscover_agent_core::handle::Identity;
use corediscover_catalog::fuzz::filter_text;

use crate::message::request::{Query, Request, decode};

/// Parses a query string and all options in it.
pub fn query(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    drop(decode(text, false));
    let Some(query) = Query::parse(text) else { return };
    let again = Query::parse(&query.encoded()).map(|query| query.encoded());
    assert_eq!(again.as_ref(), Some(&query.encoded()), "an encoded query parses to itself");
    for text in query.all("filter") {
        filter_text(text);
    }
    let identity = Identity {
        node_id: String::new(),
        node_name: "node".to_owned(),
        datacenter: "dc1".to_owned(),
        domain: "consul".to_owned(),
        advertise: [127, 0, 0, 1].into(),
        server: true,
        node_meta: [].into(),
        listeners: [].into(),
        debug_config: [].into(),
        pretty: false,
    };
    let cache_control = text.to_owned();
    let request = Request { query, cache_control, ..Request::default() };
    if let Ok(options) = request.read_options(&identity) {
        assert!(options.wait.as_secs() <= 640, "the wait is at most ten minutes plus 1/16 jitter");
    }
    drop(request.write_options(&identity));
    drop(request.flag("cas"));
    drop(request.cached());
}
