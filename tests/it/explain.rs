//! Tests `corediscover explain` with a real agent, a real registrator and a mock Docker API.

use std::process::Stdio;

use serde_json::{Value, json};

use crate::registrator::engine::Engine;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, corediscover, eventually};

/// An agent and a mock Docker engine.
struct Fixture {
    machine: Machine,
    engine: Engine,
}

impl Fixture {
    fn start() -> Self {
        let machine = Machine::agent("m1", &["-dev"]).started();
        formed(&[&machine], 1);
        Self { machine, engine: Engine::start() }
    }

    /// Exit code, stdout and stderr of `explain`.
    fn explain(&self, arguments: &[&str]) -> (i32, String, String) {
        let host = self.engine.host();
        self.machine.command(&[&["explain", "--docker-host", &host][..], arguments].concat())
    }

    /// Waits until all instances behind `name` are in DNS, and returns the output of `explain`.
    #[track_caller]
    fn wait_until_in_dns(&self, name: &str) -> String {
        eventually(TIMEOUT, &format!("{name} is in DNS"), || {
            let (code, text, _) = self.explain(&[name]);
            (code == 0).then_some(text)
        })
    }

    /// Runs the command that the `fix: ` line suggests.
    #[track_caller]
    fn run_suggested_fix(&self, text: &str) {
        let fix = text.lines().find(|line| line.trim_start().starts_with("fix: "));
        let line = fix.and_then(|line| line.split('`').nth(1)).unwrap_or_else(|| panic!("{text}"));
        let (code, _, errors) = self.machine.types(line);
        assert_eq!(code, 0, "{line}: {errors}");
    }
}

#[test]
fn explain_traces_a_container_from_docker_to_dns() {
    let site = Fixture::start();
    site.engine.run();
    let (code, text, errors) = site.explain(&["web"]);
    assert_eq!((code, errors.as_str()), (1, ""), "{text}");
    assert!(text.contains("ok       container     web-") && text.contains(" is running on m1\n"), "{text}");
    assert!(text.contains("missing  registration"), "{text}");

    let address = site.machine.address.to_string();
    let mut command = corediscover();
    command.args(["registrator", "-ip", &address, &format!("consul://{address}:8500")]);
    command.env("DOCKER_HOST", site.engine.host()).stdout(Stdio::null()).stderr(Stdio::null());
    let _registrator = Running::start("registrator", &mut command);
    let text = site.wait_until_in_dns("web.service.consul");
    let (id, port) = site.engine.services().pop_first().unwrap();
    assert!(text.contains(&format!("ok: {id} on m1, {address}:{port}")), "{text}");

    let idle = site.engine.run_idle();
    let id = site.engine.service_of(&idle);
    for name in ["idle", id.split(':').nth(1).unwrap(), &idle[..12]] {
        let (code, text, _) = site.explain(&[name]);
        assert_eq!(code, 1, "{text}");
        assert!(
            text.contains("the container publishes no ports")
                && text.contains("fix: start the container with `-P`"),
            "{text}"
        );
    }
}

#[test]
fn suggested_fixes_bring_an_instance_back_into_dns() {
    let site = Fixture::start();
    let shop = r#"{"Name": "shop", "Port": 80, "Check": {"Name": "beat", "TTL": "10m"}}"#;
    assert!(site.machine.put("/v1/agent/service/register", shop));
    // The agent syncs to the catalog only after it has responded.
    eventually(TIMEOUT, "the check is in the catalog", || {
        site.machine.get("/v1/health/checks/shop")?.get(0).map(drop)
    });
    let (code, text, _) = site.explain(&["shop"]);
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("missing  check         `beat` has not passed yet"), "{text}");
    let (_, status, _) = site.machine.command(&["status"]);
    assert!(status.contains("Not in DNS") && status.contains("shop on m1, "), "{status}");
    site.run_suggested_fix(&text);
    site.wait_until_in_dns("shop");

    assert!(site.machine.put("/v1/agent/service/maintenance/shop?enable=true&reason=new%20disk", ""));
    let text = eventually(TIMEOUT, "`explain` reports maintenance mode", || {
        let (code, text, _) = site.explain(&["shop"]);
        (code == 1).then_some(text)
    });
    assert!(text.contains("the service is in maintenance mode\n    new disk\n"), "{text}");
    site.run_suggested_fix(&text);
    site.wait_until_in_dns("shop");
    let (code, text, _) = site.explain(&[]);
    assert_eq!((code, text.starts_with("not in DNS: 0 of ")), (0, true), "{text}");
}

#[test]
fn explain_suggests_similar_names_and_its_json_matches_the_endpoint() {
    let site = Fixture::start();
    assert!(site.machine.put("/v1/agent/service/register", r#"{"Name": "my_shop"}"#));
    site.wait_until_in_dns("my_shop");
    for (name, meant) in [
        ("my-shop", "my_shop.service.consul"),
        ("my_shop.service.consul.consul", "my_shop.service.consul"),
        ("my_shop.service.dc2.consul", "my_shop.service.consul"),
        ("m1.service.consul", "m1.node.consul"),
    ] {
        let (code, text, _) = site.explain(&[name]);
        assert_eq!(code, 1, "{text}");
        assert!(text.contains(&format!("did you mean `{meant}`? ")), "{text}");
        site.wait_until_in_dns(meant);
    }
    let (code, _, errors) = site.explain(&["blog"]);
    assert!(code == 1 && errors.contains("run this command there as root"), "{errors}");
    let (code, text, _) = site.explain(&["-json", "MY_SHOP"]);
    let (found, route): (Value, _) =
        (serde_json::from_str(&text).unwrap(), site.machine.get("/v1/agent/explain/MY_SHOP").unwrap());
    assert_eq!((code, &found), (0, &route));
    assert_eq!((&found["Kind"], &found["Subject"]), (&json!("service"), &json!("my_shop")));
}

#[test]
fn explain_and_status_show_the_output_of_a_check_that_has_never_passed() {
    let site = Fixture::start();
    let url = format!("http://{}/v1/kv/none", site.machine.socket(8500));
    let checks =
        json!([{ "Name": "beat", "TTL": "10m" }, { "Name": "ready", "HTTP": url, "Interval": "1s" }]);
    let shop = json!({ "Name": "shop", "Checks": checks });
    assert!(site.machine.put("/v1/agent/service/register", &shop.to_string()));
    let output = format!("HTTP GET {url}: 404 Not Found");
    eventually(TIMEOUT, "`explain` shows the output", || {
        let want = format!("`ready` is critical (and 1 more critical)\n    {output}");
        site.explain(&["shop"]).1.contains(&want).then_some(())
    });
    let (_, status, _) = site.machine.command(&["status"]);
    assert!(status.contains(&output), "{status}");
}

#[test]
fn mistakes_in_labels_are_explained_and_logged_on_one_line_each() {
    let site = Fixture::start();
    let typo = json!({ "SERVICE_80_CHECK_HTPP": "/health", "SERVICE_A\nforged": "1" });
    for (id, name, labels) in [("a", "typo", typo), ("b", "dots", json!({ "SERVICE_ID": ".." }))] {
        site.engine.put(&json!({
            "Id": id.repeat(64), "Name": format!("/{name}"), "State": { "Status": "running", "Running": true },
            "Config": { "Image": name, "Labels": labels },
            "NetworkSettings": { "Ports": { "80/tcp": [{ "HostIp": "0.0.0.0", "HostPort": "8000" }] } },
        }));
    }
    let address = site.machine.address;
    let line =
        format!("exec corediscover registrator -ip {address} consul://{address}:8500 2>registrator.log");
    let mut command = site.machine.shell(&line);
    let _registrator = Running::start("registrator", command.env("DOCKER_HOST", site.engine.host()));

    let text = site.wait_until_in_dns("typo");
    assert!(text.contains("warning  check         `SERVICE_80_CHECK_HTPP` is ignored"), "{text}");
    assert!(text.contains("fix: rename it to `SERVICE_80_CHECK_HTTP`"), "{text}");
    let (code, text, _) = site.explain(&["dots"]);
    assert!(code == 1 && text.contains("`SERVICE_ID` for port 80/tcp is `..`"), "{text}");
    let log = std::fs::read_to_string(site.machine.home().join("registrator.log")).unwrap();
    for want in ["ignoring SERVICE_80_CHECK_HTPP: ", "SERVICE_ID is `..`", r"`a\nforged`"] {
        assert!(log.contains(want), "{log}");
    }
}
