//! Tests Fabio's tags: the choice of a route, rewrites, redirects, weights and restrictions.

use serde_json::json;

use super::peers::instance;
use super::{HTTP, HTTPS, Proxy, curl, write_certificate};
use crate::support::machine::TIMEOUT;
use crate::support::{bare_command, decode_output, eventually};

/// Registers an instance with a `urlprefix-` tag for each route, and returns its port.
fn register(proxy: &Proxy, name: &str, routes: &[&str]) -> u16 {
    let tags: Vec<String> = routes.iter().map(|route| format!("urlprefix-{route}")).collect();
    let port = instance(proxy.machine.address, name);
    proxy.register(name, name, port, json!({ "Tags": tags }));
    port
}

/// Returns the head and body of the response, or nothing if the connection is closed.
fn response(proxy: &Proxy, port: u16, host: &str, path: &str, more: &[&str]) -> String {
    let (header, url) = (format!("Host: {host}"), format!("http://{}{path}", proxy.machine.socket(port)));
    decode_output(
        &bare_command("curl").args(["-si", "--path-as-is", "-H", &header, &url]).args(more).output().unwrap(),
    )
    .1
}

#[test]
fn the_most_specific_host_takes_precedence_and_then_the_longest_path() {
    let directory = tempfile::tempdir().unwrap();
    let certificate = directory.path().join("web.pem");
    write_certificate(&certificate);
    let proxy = Proxy::start(&["--certificate", certificate.to_str().unwrap()]);
    for (name, route) in [
        ("wild", "*.Site.test/"),
        ("wild-path", "*.site.test/api"),
        ("wild-port", "*.site.test:81/"),
        ("deep", "*.eu.site.test/only"),
        ("middle", "api-*.site.test/"),
        ("www", "www.site.test/"),
        ("secure", "r.test:443/"),
        ("plain", "r.test:80/"),
        ("any-port", "r.test/"),
        ("any-host", "*:82/"),
        ("fallback", "*/"),
    ] {
        register(&proxy, name, &[route]);
    }
    proxy.settle();
    for (host, path, name) in [
        ("a.site.test", "/", "wild"),
        ("A.b.SITE.test.:8080", "/x", "wild"),
        ("a.site.test", "/api/x", "wild-path"),
        ("a.site.test:81", "/api", "wild-port"),
        ("a.eu.site.test", "/only", "deep"),
        ("a.eu.site.test", "/other", "wild"),
        ("api-1.site.test", "/api", "middle"),
        ("www.site.test", "/api", "www"),
        ("plain.site.test", "/", "wild"),
        ("plain.other.test", "/", "plain"),
        ("site.test", "/", "fallback"),
        ("a.site-test", "/", "fallback"),
        ("a.site.test.other", "/", "fallback"),
        ("r.test", "/", "plain"),
        ("r.test:080", "/", "plain"),
        ("r.test:443", "/", "secure"),
        ("r.test:8080", "/", "any-port"),
        ("other.test:82", "/", "any-host"),
    ] {
        assert_eq!(proxy.get(host, path).unwrap().1.lines().next(), Some(name), "{host}{path}");
    }
    assert!(
        curl(&["-H", "Host: r.test", &format!("https://{}/", proxy.machine.socket(HTTPS))])
            .starts_with("secure\n")
    );
    assert!(
        response(&proxy, HTTP, "r.test", "/", &["-H", "X-Forwarded-Proto: https"]).contains("\nsecure\n")
    );
}

#[test]
fn options_rewrite_or_redirect_the_request() {
    let proxy = Proxy::start(&[]);
    // The route and its options, the requested path, the status, and a part of the response.
    let cases = [
        ("/a host=inner.test:81", "/a", 200, "host: inner.test:81\r"),
        ("/b strip=/b prepend=/v%201", "/b/x?q", 200, "GET /v%201/x?q "),
        ("/c redirect=301,https://n.test/", "/c/x?q", 301, "location: https://n.test/\r"),
        ("/d redirect=303,https://n.test$path", "/d/%20?q", 303, "location: https://n.test/d/%20?q\r"),
        ("/e redirect=308,https://$host/$path", "/e", 308, "location: https://o.test/e\r"),
        ("/f strip=/f redirect=302,/new/$path?own", "/f/x?q", 302, "location: /new/x?own\r"),
        ("/g redirect=399,/%[src]%20$HOME#a", "/g", 399, "location: /%[src]%20$HOME#a\r"),
        ("/h redirect=304,/", "/h", 304, "location: /\r"),
    ];
    register(&proxy, "web", &cases.map(|case| case.0));
    proxy.settle();
    for (route, path, status, part) in cases {
        let found = response(&proxy, HTTP, "o.test", path, &[]);
        assert!(found.starts_with(&format!("HTTP/1.1 {status}")) && found.contains(part), "{route}: {found}");
    }
    for id in ["one", "two"] {
        let port = instance(proxy.machine.address, id);
        proxy.register(id, "direct", port, json!({ "Tags": ["urlprefix-/dst host=dst"] }));
        let request = proxy.answers("o.test", "/dst", id);
        assert!(request.contains(&format!("host: {}\r", proxy.machine.socket(port))), "{request}");
    }
}

#[test]
fn a_weight_is_a_share_of_the_requests() {
    let proxy = Proxy::start(&[]);
    register(&proxy, "one", &["w.test/"]);
    register(&proxy, "two", &["w.test/"]);
    for (weight, wanted) in
        [("0.2", 18..=22), ("0.5", 48..=52), ("1", 100..=100), ("0", 32..=35), ("1", 100..=100)]
    {
        register(&proxy, "canary", &[&format!("w.test/ weight={weight}")]);
        eventually(TIMEOUT, &format!("weight={weight} attracts {wanted:?} of 100 requests"), || {
            let responses = (0..100).filter_map(|_| proxy.get("w.test", "/"));
            wanted.contains(&responses.filter(|(_, body)| body.starts_with("canary\n")).count()).then_some(())
        });
    }
    assert!(proxy.machine.put("/v1/agent/service/maintenance/canary?enable=true", ""));
    proxy.answers("w.test", "/", "one");
    assert!(!proxy.log().contains("reloading HAProxy"), "{}", proxy.log());
}

#[test]
fn restrictions_hold_on_every_route_to_the_service() {
    const INSIDE: &str = "127.0.0.2";
    const OUTSIDE: &str = "127.0.0.9";
    let proxy = Proxy::start(&[]);
    let allow = format!("allow={}ip:127.0.0.3/30,IP:fd00::/8", "ip:192.0.2.1,".repeat(70));
    register(&proxy, "shop", &["s.test/", "s.test/public", &format!("s.test/admin {allow}")]);
    register(&proxy, "blog", &["b.test/ deny=ip:127.0.0.9"]);
    register(&proxy, "wiki", &["www.w.test/", "*.w.test/edit deny=ip:127.0.0.9", "/users deny=ip:127.0.0.9"]);
    let split =
        r#"{"Name": "split", "Port": 1, "Tags": ["urlprefix-c.test/ deny=ip:192.0.2.1", "ip:127.0.0.9"]}"#;
    assert!(proxy.machine.put("/v1/agent/service/register", split));
    register(&proxy, "db", &[&format!(":5432 proto=tcp {allow}")]);
    register(&proxy, "staff", &["s.test/staff auth=basic", "open.test/", ":5433 proto=tcp"]);
    proxy.settle();
    let status = |port, host, path, from, forwarded: &str| {
        let more = ["--interface", from, "-H", &format!("X-Forwarded-For:{forwarded}")];
        response(&proxy, port, host, path, &more).split(' ').nth(1).map_or(0, |code| code.parse().unwrap())
    };
    for (port, host, path, wanted) in [
        (HTTP, "s.test", "/", [200, 200]),
        (HTTP, "s.test", "/public/a%20b/.well-known", [200, 200]),
        (HTTP, "s.test", "/admin/x", [200, 403]),
        (HTTP, "s.test", "/%61dmin", [200, 403]),
        (HTTP, "s.test", "//Admin;x", [200, 403]),
        (HTTP, "s.test", "/%61dmin/%zz", [400, 400]),
        (HTTP, "s.test", "/public/%2e./admin", [400, 400]),
        (HTTP, "s.test./public/", "/admin", [400, 400]),
        (HTTP, "shop.any.test", "/admin", [200, 403]),
        (HTTP, "b.test", "/", [200, 403]),
        (HTTP, "blog", "/", [200, 403]),
        (HTTP, "s.test", "/;x/admin", [200, 403]),
        (HTTP, "s.test", "/x/..%5cadmin", [400, 400]),
        (HTTP, "b.test:80,s.test", "/", [400, 400]),
        (HTTP, "www.w.test", "/edit", [200, 403]),
        (HTTP, "www.w.test", "/users", [200, 403]),
        (HTTP, "c.test", "/", [403, 403]),
        (5432, "any", "/", [200, 0]),
        (HTTP, "db", "/", [200, 403]),
        (HTTP, "s.test", "/staff", [403, 403]),
        (HTTP, "open.test", "/", [403, 403]),
        (HTTP, "staff", "/", [403, 403]),
        (5433, "any", "/", [0, 0]),
    ] {
        assert_eq!(
            [INSIDE, OUTSIDE].map(|from| status(port, host, path, from, "")),
            wanted,
            "{host}:{port}{path}"
        );
    }
    for (host, from, forwarded, wanted) in [
        ("shop", OUTSIDE, INSIDE, 403),
        ("shop", INSIDE, "fd00::1, unknown, 192.0.2.1", 200),
        ("shop", INSIDE, "127.0.0.2, unknown, 127.0.0.9, 127.0.0.2", 403),
        ("shop", INSIDE, "2001:db8::1", 403),
        ("shop", INSIDE, &[INSIDE; 9].join(","), 403),
        ("blog", INSIDE, "::ffff:127.0.0.9", 403),
    ] {
        assert_eq!(status(HTTP, host, "/", from, forwarded), wanted, "{host} from {from} for {forwarded}");
    }
    assert_eq!(proxy.log().matches(r#""staff" is closed on every route"#).count(), 1, "{}", proxy.log());

    register(&proxy, "blog", &["b.test/ auth=basic"]);
    proxy.refuses("blog", 403, "This service is closed");
    register(&proxy, "blog", &["b.test/"]);
    proxy.answers("b.test", "/", "blog");
}
