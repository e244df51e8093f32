//! Tests of `/ui` and the API endpoints added for it.

use corediscover_catalog::history::Change;

use super::{Settings, TestApi};
use crate::UiAccess;

#[tokio::test]
async fn root_redirects_to_the_ui_served_with_a_strict_csp() {
    let subject = TestApi::start().await;
    for path in ["/", "/ui", "/ui/dc1/services", "/ui/dc1/services/web.v1/instances"] {
        let reply = subject.expect(path, 307, "").await;
        assert_eq!(reply.header("Location"), Some("/ui/"));
    }
    for (path, kind, begin) in [
        ("/ui/", "text/html; charset=utf-8", "<!doctype html>"),
        ("/ui/main.js", "text/javascript; charset=utf-8", "// "),
        ("/ui/ui.css", "text/css; charset=utf-8", "/* "),
    ] {
        let reply = subject.get(path).await;
        assert_eq!((reply.status, reply.header("Content-Type")), (200, Some(kind)), "{path}");
        assert!(reply.text().starts_with(begin), "{path}");
        let policy = reply.header("Content-Security-Policy").unwrap();
        assert!(policy.starts_with("default-src 'none'; "), "{policy}");
        assert!(!policy.contains("unsafe") && !policy.contains("http"), "{policy}");
    }
    assert_eq!(subject.connect().await.send("HEAD", "/ui/", "").await.status, 200);
    assert_eq!(subject.get("/ui/none.js").await.status, 404);
    assert_eq!(subject.put("/ui/main.js", "x").await.status, 405);
}

#[tokio::test]
async fn disabled_ui_explains_how_to_enable_it() {
    let settings = Settings { ui: UiAccess::Nobody, ..Settings::default() };
    let subject = TestApi::start_with(settings, &[], false).await;
    for (path, status) in [("/", 200), ("/ui/", 404), ("/ui/main.js", 404)] {
        let reply = subject.get(path).await;
        assert_eq!(reply.status, status, "{path}");
        assert!(reply.text().contains("set ui_config.enabled=true"), "{path}");
    }
}

#[tokio::test]
async fn service_summary_counts_checks_and_instances_by_health() {
    let subject = TestApi::start().await;
    subject.expect("/v1/internal/ui/services", 200, "[]").await;
    let register = |node: &str, status: &str| {
        let service = r#"{"ID":"w","Service":"web","Tags":["b","a"]}"#;
        let check = format!(r#"{{"CheckID":"c","Status":"{status}","ServiceID":"w"}}"#);
        let machine = r#"{"CheckID":"m","Status":"passing"}"#;
        format!(r#"{{"Node":"{node}","Address":"h","Service":{service},"Checks":[{check},{machine}]}}"#)
    };
    for (node, status) in [("n2", "passing"), ("n1", "critical")] {
        subject.expect_put("/v1/catalog/register", &register(node, status), 200, "true").await;
    }
    let row = |health: &str| {
        format!(
            r#"[{{"Name":"web","Datacenter":"dc1","Tags":["a","b"],"Nodes":["n1","n2"],"InstanceCount":2,{health}}}]"#
        )
    };
    let before = r#""ChecksPassing":3,"ChecksWarning":0,"ChecksCritical":1,"InstancesPassing":1,"InstancesWarning":0,"InstancesCritical":1"#;
    let index = subject.expect("/v1/internal/ui/services", 200, &row(before)).await.index();
    // A check update alone changes no registration, but still wakes the blocking query.
    let path = format!("/v1/internal/ui/services?index={index}&wait=60s");
    let check =
        r#"{"Node":"n1","SkipNodeUpdate":true,"Check":{"CheckID":"c","Status":"warning","ServiceID":"w"}}"#;
    let (woken, _) = tokio::join!(subject.get(&path), subject.put("/v1/catalog/register", check));
    let after = r#""ChecksPassing":3,"ChecksWarning":1,"ChecksCritical":0,"InstancesPassing":1,"InstancesWarning":1,"InstancesCritical":0"#;
    assert_eq!(woken.text(), row(after));
}

#[tokio::test]
async fn locked_keys_are_listed_without_their_values() {
    let subject = TestApi::start().await;
    subject.expect("/v1/session/locks", 200, "[]").await;
    let node = r#"{"Node":"n1","Address":"h"}"#;
    subject.expect_put("/v1/catalog/register", node, 200, "true").await;
    let created = subject.put("/v1/session/create", r#"{"NodeChecks":[]}"#).await.json();
    let session = created["ID"].as_str().unwrap();
    subject.expect_put("/v1/kv/free", "x", 200, "true").await;
    subject.expect_put(&format!("/v1/kv/held?acquire={session}"), "secret", 200, "true").await;
    let locks = subject.get("/v1/session/locks").await;
    let begin = r#"[{"LockIndex":1,"Key":"held","Flags":0,"Value":null,"Session":""#;
    assert!(locks.text().starts_with(&format!("{begin}{session}\",")), "{}", locks.text());
    let path = format!("/v1/session/locks?index={}&wait=60s", locks.index());
    let release = format!("/v1/kv/held?release={session}");
    let (woken, _) = tokio::join!(subject.get(&path), subject.put(&release, "secret"));
    assert_eq!(woken.text(), "[]");
}

#[tokio::test]
async fn history_lists_changes_and_supports_blocking_queries() {
    let subject = TestApi::start().await;
    let empty = subject.expect("/v1/agent/history", 200, "[]").await;
    assert_eq!(empty.index(), 1);
    let change = Change { node: "n1".into(), to: "added", ..Change::default() };
    let add = async {
        tokio::task::yield_now().await;
        subject.history.add(vec![change], "2026-01-02T03:04:05Z");
    };
    let (woken, ()) = tokio::join!(subject.get("/v1/agent/history?index=1&wait=60s"), add);
    let row = r#"[{"Index":1,"Time":"2026-01-02T03:04:05Z","Kind":"node","Node":"n1","Service":"","ServiceID":"","Check":"","From":"","To":"added","Text":""}]"#;
    assert_eq!((woken.text(), woken.index()), (row, 2));
    // After an agent restart, the client's index is higher than the agent's.
    subject.expect("/v1/agent/history?index=99&wait=60s", 200, row).await;
}
