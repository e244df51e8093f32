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
