//! Tests `GET /v1/catalog/proxy-routes`.

use serde_json::{Value, json};

use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};

#[test]
fn the_agent_lists_the_routes_and_problems_that_a_token_may_read() {
    let acl = r#"acl { enabled = true, default_policy = "deny", tokens { initial_management = "root" } }"#;
    let machine = Machine::agent("m1", &["-server", "-bootstrap", "-hcl", acl]).started();
    let put = |path: &str, body: Value| -> Value {
        eventually(TIMEOUT, path, || {
            let (status, _, body) =
                machine.request("PUT", &format!("/v1/{path}?token=root"), body.to_string().as_bytes())?;
            (status == 200).then(|| serde_json::from_slice(&body).unwrap())
        })
    };
    let register = |name: &str, tags: &[&str]| {
        let service = json!({ "Service": name, "Port": 80, "Tags": tags });
        put("catalog/register", json!({ "Node": "n", "Address": "127.0.0.1", "Service": service }));
    };
    register(
        "web",
        &["public", "urlprefix-*.a.test:443/api strip=/api weight=.5 deny=ip:::1", "urlprefix-:x"],
    );
    register("staff", &["urlprefix-:25 proto=tcp auth=basic"]);
    let path = |query: &str| format!("/v1/catalog/proxy-routes?{query}");
    let list = |query: &str| machine.get(&path(query)).unwrap();
    let row = |route: &str, options: &[&str]| {
        json!({
            "Match": route, "Protocol": "http", "Services": ["web"], "Instances": 1, "Healthy": 1,
            "Options": options, "Closed": false,
        })
    };
    let wanted = json!({
        "Assumed": { "Domains": ["b.test"], "OnlyTag": "public" },
        "Routes": [
            row("*.a.test:443/api", &["deny=ip:::1", "strip=/api", "weight=0.5"]),
            row("web-80.b.test/", &["deny=ip:::1"]),
            row("web.b.test/", &["deny=ip:::1"]),
        ],
        "Problems": [{ "Kind": "ignored-tag", "Service": "web", "Tag": "urlprefix-:x", "Reason": "invalid port number" }],
    });
    assert_eq!(list("token=root&domain=b.test&only-tag=public"), wanted);
    assert_eq!(machine.request("GET", &path("domain=a%20b"), b"").unwrap().0, 400);
    assert_eq!(
        list(""),
        json!({ "Assumed": { "Domains": [], "OnlyTag": "" }, "Routes": [], "Problems": [] })
    );

    let rules = r#"service "staff" { policy = "read" } node "n" { policy = "read" }"#;
    put("acl/policy", json!({ "Name": "staff", "Rules": rules }));
    let token = put("acl/token", json!({ "Policies": [{ "Name": "staff" }] }));
    let token = format!("token={}", token["SecretID"].as_str().unwrap());
    let found = list(&token);
    let routes: Value =
        found["Routes"].as_array().unwrap().iter().map(|row| json!([row["Match"], row["Closed"]])).collect();
    assert_eq!(routes, json!([[":25", true], ["staff-80.*/", true], ["staff.*/", true]]));
    assert!(found["Problems"][0]["Kind"] == "closed" && !found.to_string().contains("web"), "{found}");

    let head = machine.request("GET", &path(&token), b"").unwrap().1.to_lowercase();
    let index = head.lines().find_map(|line| line.strip_prefix("x-consul-index: ")).unwrap();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| list(&format!("{token}&index={index}")));
        register("staff", &[]);
        assert_eq!(waiting.join().unwrap()["Problems"], json!([]));
    });
}

#[test]
fn many_domains_are_refused_for_a_large_catalog_and_the_cached_list_follows_changes() {
    let machine = Machine::agent("m1", &["-dev"]).started();
    assert!(machine.put("/v1/catalog/register", r#"{"Node": "n", "Address": "127.0.0.1"}"#));
    let path = |domains: usize| {
        let names: Vec<String> = (0..domains).map(|number| format!("d{number}.test")).collect();
        format!("/v1/catalog/proxy-routes?domain={}", names.join(","))
    };
    let routes = |domains| machine.get(&path(domains)).unwrap()["Routes"].as_array().unwrap().len();
    assert_eq!([1, 16].map(routes), [0, 0]);
    for batch in 0..20 {
        let set = |number| {
            let name = format!("s{batch}x{number}");
            json!({ "Service": { "Verb": "set", "Node": "n", "Service": { "ID": name, "Service": name, "Port": 80 } } })
        };
        assert!(machine.put("/v1/txn", &(0..64).map(set).collect::<Value>().to_string()));
    }
    assert_eq!([1, 2, 1].map(routes), [2560, 5120, 2560]);
    let (status, _, body) = machine.request("GET", &path(16), b"").unwrap();
    let message = String::from_utf8(body).unwrap();
    assert!(status == 400 && message.contains("is 20480, and the limit is 20000"), "{message}");
}
