//! `corediscover explain` with a real agent and a real registrator. Docker's API is a mock.

use std::process::Stdio;

use serde_json::{Value, json};

use crate::registrator::engine::Engine;
use crate::support::machine::{Machine, PATIENCE, formed};
use crate::support::{Running, corediscover, eventually};

/// An agent with the mock of Docker beside it.
struct Site {
    machine: Machine,
    engine: Engine,
}

impl Site {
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

    /// Waits until everything that the name stands for is in DNS; returns what `explain` says.
    #[track_caller]
    fn is_whole(&self, name: &str) -> String {
        eventually(PATIENCE, &format!("{name} is in DNS"), || {
            let (code, text, _) = self.explain(&[name]);
            (code == 0).then_some(text)
        })
    }

    /// Types the command in the line that begins with `fix: `.
    #[track_caller]
    fn types_the_remedy(&self, text: &str) {
        let remedy = text.lines().find(|line| line.trim_start().starts_with("fix: "));
        let line = remedy.and_then(|line| line.split('`').nth(1)).unwrap_or_else(|| panic!("{text}"));
        let (code, _, errors) = self.machine.types(line);
        assert_eq!(code, 0, "{line}: {errors}");
    }
}

#[test]
fn a_container_is_followed_from_docker_to_dns() {
    let site = Site::start();
    site.engine.run();
    let (code, text, errors) = site.explain(&["web"]);
    assert_eq!((code, errors.as_str()), (1, ""), "{text}");
    assert!(text.contains("ok       container     web-") && text.contains(" runs on m1\n"), "{text}");
    assert!(text.contains("missing  registration"), "{text}");

    let address = site.machine.address.to_string();
    let mut command = corediscover();
    command.args(["registrator", "-ip", &address, &format!("consul://{address}:8500")]);
    command.env("DOCKER_HOST", site.engine.host()).stdout(Stdio::null()).stderr(Stdio::null());
    let _registrator = Running::start("registrator", &mut command);
    let text = site.is_whole("web.service.consul");
    let (id, port) = site.engine.services().pop_first().unwrap();
    assert!(text.contains(&format!("ok: {id} on m1, {address}:{port}")), "{text}");

    let idle = site.engine.run_idle();
    let id = site.engine.service_of(&idle);
    for name in ["idle", id.split(':').nth(1).unwrap(), &idle[..12]] {
        let (code, text, _) = site.explain(&[name]);
        assert_eq!(code, 1, "{text}");
        assert!(text.contains("it publishes no port") && text.contains("fix: start it with `-P`"), "{text}");
    }
}

#[test]
fn the_printed_commands_bring_an_instance_back_into_dns() {
    let site = Site::start();
    let shop = r#"{"Name": "shop", "Port": 80, "Check": {"Name": "beat", "TTL": "10m"}}"#;
    assert!(site.machine.put("/v1/agent/service/register", shop));
    // The agent writes to the catalog after its response.
    eventually(PATIENCE, "the check is in the catalog", || {
        site.machine.get("/v1/health/checks/shop")?.get(0).map(drop)
    });
    let (code, text, _) = site.explain(&["shop"]);
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("missing  check         `beat` has not passed yet"), "{text}");
    let (_, status, _) = site.machine.command(&["status"]);
    assert!(status.contains("Not in DNS") && status.contains("shop on m1, "), "{status}");
    site.types_the_remedy(&text);
    site.is_whole("shop");

    assert!(site.machine.put("/v1/agent/service/maintenance/shop?enable=true&reason=new%20disk", ""));
    let text = eventually(PATIENCE, "the maintenance is seen", || {
        let (code, text, _) = site.explain(&["shop"]);
        (code == 1).then_some(text)
    });
    assert!(text.contains("the service is in maintenance\n    new disk\n"), "{text}");
    site.types_the_remedy(&text);
    site.is_whole("shop");
    let (code, text, _) = site.explain(&[]);
    assert_eq!((code, text.starts_with("not in DNS: 0 of ")), (0, true), "{text}");
}

#[test]
fn a_wrong_name_is_corrected_and_json_has_the_answer_of_the_route() {
    let site = Site::start();
    assert!(site.machine.put("/v1/agent/service/register", r#"{"Name": "my_shop"}"#));
    site.is_whole("my_shop");
    for (name, meant) in [
        ("my-shop", "my_shop.service.consul"),
        ("my_shop.service.consul.consul", "my_shop.service.consul"),
        ("my_shop.service.dc2.consul", "my_shop.service.consul"),
        ("m1.service.consul", "m1.node.consul"),
    ] {
        let (code, text, _) = site.explain(&[name]);
        assert_eq!(code, 1, "{text}");
        assert!(text.contains(&format!("did you mean `{meant}`? ")), "{text}");
        site.is_whole(meant);
    }
    let (code, _, errors) = site.explain(&["blog"]);
    assert!(code == 1 && errors.contains("run this there, as root"), "{errors}");
    let (code, text, _) = site.explain(&["-json", "MY_SHOP"]);
    let (found, route): (Value, _) =
        (serde_json::from_str(&text).unwrap(), site.machine.get("/v1/agent/explain/MY_SHOP").unwrap());
    assert_eq!((code, &found), (0, &route));
    assert_eq!((&found["Kind"], &found["Subject"]), (&json!("service"), &json!("my_shop")));
}
