//! Tests the view of the proxy's routes.

use serde_json::json;

use super::{HOSTILE, SHOWN, page_of, started};
use crate::support::netns::isolate;

#[test]
fn lists_routes_with_their_health_and_the_tags_that_the_proxy_ignores() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "routes");
    page.shows(&["There are no routes", "with default flags"]);
    for (id, status, tag) in [
        ("web-1", "passing", "urlprefix-shop.test/cart strip=/cart"),
        ("web-2", "critical", "urlprefix-shop.test/cart strip=/cart"),
        ("db-1", "critical", "urlprefix-:5432 proto=tcp"),
        ("odd-1", "passing", &format!("urlprefix-:{HOSTILE} proto=tcp")),
    ] {
        let service = json!({ "ID": id, "Service": id.split('-').next(), "Port": 8000, "Tags": [tag] });
        let check = json!({ "CheckID": id, "Name": id, "ServiceID": id, "Status": status });
        let address = format!("192.0.2.{}", id.rsplit('-').next().unwrap());
        let body = json!({ "Node": id, "Address": address, "Service": service, "Check": check });
        assert!(machine.put("/v1/catalog/register", &body.to_string()));
    }
    page.shows(&[
        "shop.test/cart degraded HTTP web 1 of 2 strip=/cart",
        ":5432 down TCP db 0 of 1",
        "web.*/",
        SHOWN,
    ]);
    let settings = json!({ "Domains": ["shop.test"], "Directory": "https://127.0.0.1:1/directory" });
    assert!(machine.put("/v1/agent/acme", &json!({ "Settings": settings }).to_string()));
    page.shows(&["Certificates", "pending shop.test", "Connection refused"]);
    page.assert_accessible("routes");

    page.value(
        "document.querySelector('.flags').open = true; document.querySelector('[name=domain]').focus()",
    )
    .unwrap();
    page.write("site.test");
    page.press("Enter");
    page.shows(&["with the flags below", "web.site.test/"]);
    page.value("document.querySelector('[type=search]').focus()").unwrap();
    page.write("cart");
    page.until("document.querySelectorAll('tbody a').length === 1");
    assert_eq!(page.value("location.hash"), Ok(json!("#/routes?domain=site.test&find=cart")));
    assert_eq!(page.troubles, [""; 0]);
}
