//! Tests the web UI in a real browser.
//!
//! Each test with a browser has its own network namespace. Chromium aborts its requests with `ERR_NETWORK_CHANGED` when an
//! interface gains or loses an address, which happens whenever another test starts a container.

mod acl;
mod apps;
pub(super) mod chromium;
mod cluster;
mod datacenters;
mod foreign_pages;
mod routes;
mod scripts;
mod site;
mod units;

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use self::chromium::Page;
use self::scripts::{DROP_WRITE_RESPONSES, FAULTS, HANG_REQUESTS, NO_POLL_TIMEOUT, PROXY, SCROLLED};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::isolate;
use crate::support::soak::at_most;

/// An injection payload that is used for every name and string that users control.
const HOSTILE: &str =
    "\"'><img src=x onerror=window.hacked=1><script>window.hacked=1</script>\n\u{202e}{{7*7}}javascript:0";
/// The part of [`HOSTILE`] that the page must display verbatim.
const SHOWN: &str = "<img src=x onerror=window.hacked=1>";
/// The element that contains the current view, without the page header.
const MAIN: &str = "document.querySelector('main')";

fn started(flags: &[&str]) -> Machine {
    let machine = Machine::agent("m1", flags).started();
    formed(&[&machine], 1);
    machine
}

fn page_of(machine: &Machine, view: &str) -> Page {
    Page::open(&format!("http://{}/#/{view}", machine.socket(8500)))
}

impl Page {
    /// Navigates to a view and waits until it shows `text`.
    #[track_caller]
    fn view(&mut self, view: &str, item: Option<&str>, text: &str) {
        let item = item.map_or(String::new(), |item| format!("/${{encodeURIComponent({})}}", json!(item)));
        // This marker disappears when the previous view is replaced.
        let mark = format!("{MAIN}.prepend(Object.assign(document.createElement('i'), {{ id: 'before' }}))");
        self.value(&format!("{mark}; location.hash = `#/{view}{item}`")).unwrap();
        self.until(&format!("!document.querySelector('#before') && !{MAIN}.hasAttribute('aria-busy')"));
        self.until(&format!("{MAIN}.textContent.includes({})", json!(text)));
    }

    /// Waits until the view displays all `texts`, in which a space stands for any whitespace.
    #[track_caller]
    fn shows(&mut self, texts: &[&str]) {
        for text in texts {
            self.until(&format!(r"{MAIN}.innerText.replace(/\s+/g, ' ').includes({})", json!(text)));
        }
    }

    /// Asserts that the view is accessible at desktop and phone widths, in light and dark mode.
    #[track_caller]
    fn assert_accessible(&mut self, view: &str) {
        for (width, dark) in [(390, false), (1280, true), (1280, false)] {
            self.set_display(width, dark);
            assert_eq!(self.value(FAULTS), Ok(json!([])), "{view}, {width} pixels, dark: {dark}");
            assert_eq!(self.nameless(), [""; 0], "{view}");
        }
    }

    /// Clicks the button that matches the selector, and enters a token in the dialog.
    #[track_caller]
    fn enter_token(&mut self, button: &str, secret: &str) {
        self.until("!document.querySelector('dialog')");
        self.until(&format!("document.querySelector('{button}')"));
        self.value(&format!("document.querySelector('{button}').click()")).unwrap();
        self.value(&format!("document.querySelector('dialog input').value = {}", json!(secret))).unwrap();
        self.value("document.querySelector('dialog .primary').click()").unwrap();
    }
}

/// Puts [`HOSTILE`] into every field that the UI displays.
fn register_hostile(machine: &Machine) {
    let register = |port: u16, status: &str| {
        let service = json!({
            "ID": HOSTILE, "Service": HOSTILE, "Tags": [HOSTILE], "Port": port, "Meta": { HOSTILE: HOSTILE },
        });
        let check = json!({
            "CheckID": HOSTILE, "Name": HOSTILE, "Notes": HOSTILE, "Output": HOSTILE, "Status": status,
            "ServiceID": HOSTILE,
        });
        let node = json!({
            "Node": HOSTILE, "Address": HOSTILE, "NodeMeta": { HOSTILE: HOSTILE }, "Service": service,
            "Checks": [check],
        });
        assert!(machine.put("/v1/catalog/register", &node.to_string()));
    };
    // The agent records change history only after it has heard from the leader.
    let mut port = 0;
    eventually(TIMEOUT, "the agent records a change", || {
        port += 1;
        register(port, "passing");
        let history = machine.get("/v1/agent/history")?;
        history.as_array()?.iter().any(|change| change["Node"] == HOSTILE).then_some(())
    });
    register(port, "critical");
    let session = json!({ "Name": HOSTILE, "Node": HOSTILE, "NodeChecks": [] }).to_string();
    let (status, _, response) = machine.request("PUT", "/v1/session/create", session.as_bytes()).unwrap();
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&response));
    let session: Value = serde_json::from_slice(&response).unwrap();
    let lock = json!({ "Verb": "lock", "Key": HOSTILE, "Value": "", "Session": session["ID"] });
    assert!(machine.put("/v1/txn", &json!([{ "KV": lock }]).to_string()));
}

#[test]
fn every_view_escapes_hostile_names_and_is_accessible() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    register_hostile(&machine);
    let mut page = page_of(&machine, "services");
    page.until("document.querySelector('#agent').textContent.includes('live')");
    for (view, item, text) in [
        ("overview", None, SHOWN),
        ("services", None, SHOWN),
        ("service", Some(HOSTILE), "0 of 1 instance"),
        ("machines", None, SHOWN),
        ("machine", Some(HOSTILE), "0 of 1 instance"),
        ("keys", None, SHOWN),
        ("key", Some(HOSTILE), "Locked by"),
        ("new-key", Some(HOSTILE), "New key"),
        ("sessions", None, SHOWN),
        ("machines?show=servers", None, "A server that is dead for 30s"),
        ("changes", None, "is critical"),
        ("dns", None, SHOWN),
        ("dns", Some(HOSTILE), SHOWN),
        ("dns", Some("m1"), "m1 is a machine at"),
        ("dns", Some("blog"), "corediscover explain blog"),
        ("dns", Some("."), "A browser cannot request the name"),
    ] {
        page.view(view, item, text);
        page.assert_accessible(view);
    }
    assert_eq!(
        page.value("window.hacked ?? document.querySelectorAll('main img, main script').length"),
        Ok(json!(0))
    );
    let of_others = "performance.getEntriesByType('resource').map(({ name }) => name) \
                     .filter(name => !name.startsWith(`${location.origin}/`))";
    assert_eq!(page.value(of_others), Ok(json!([])), "requests to other hosts");
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn prompts_for_an_acl_token_and_then_shows_everything() {
    const SECRET: &str = "11111111-1111-4111-8111-111111111111";
    let _network = isolate();
    let acl = format!(
        "acl {{\n enabled = true\n default_policy = \"deny\"\n tokens {{ initial_management = \"{SECRET}\" }}\n}}"
    );
    let machine = Machine::agent("m1", &["-dev", "-hcl", &acl]).started();
    let services = format!("/v1/catalog/service/consul?token={SECRET}");
    eventually(TIMEOUT, "a server is visible with the token", || {
        machine.get(&services)?.as_array().filter(|found| !found.is_empty()).map(|_| ())
    });
    let mut page = page_of(&machine, "services");
    page.until("document.querySelector('#trouble button')");
    page.until(
        "document.querySelector('main').textContent.includes('There are no services that you have permission to see')",
    );
    assert_eq!(page.value("document.querySelectorAll('tbody a').length"), Ok(json!(0)));
    page.value("document.querySelector('#trouble button').click()").unwrap();
    page.assert_accessible("the token dialog");
    page.value("document.querySelector('dialog button').click()").unwrap();

    page.enter_token("#trouble button", "22222222-2222-4222-8222-222222222222");
    page.until(
        "document.querySelector('#trouble').textContent.includes('This token does not exist in the cluster')",
    );
    page.until("document.querySelector('main .error')?.textContent.includes('ACL not found')");
    assert_eq!(page.value("document.querySelector('#agent').textContent.includes('live')"), Ok(json!(true)));

    page.enter_token("#trouble button", SECRET);
    page.until("document.querySelector('tbody a')?.textContent === 'consul'");
    page.until("!document.querySelector('#trouble button') && !document.querySelector('#part').textContent");

    // A token with `agent` read gets no errors, but results may be filtered, so the page still offers to
    // enter a token.
    let policy = json!({ "Name": "visitor", "Rules": "agent_prefix \"\" { policy = \"read\" }" });
    assert!(machine.put(&format!("/v1/acl/policy?token={SECRET}"), &policy.to_string()));
    let anonymous = format!("/v1/acl/token/00000000-0000-0000-0000-000000000002?token={SECRET}");
    assert!(machine.put(&anonymous, &json!({ "Policies": [{ "Name": "visitor" }] }).to_string()));
    page.enter_token("#agent button", "");
    page.until("document.querySelector('#part button') && !document.querySelector('#trouble button')");
    page.assert_accessible("a view filtered by ACLs");
    page.enter_token("#part button", SECRET);
    page.until("document.querySelector('tbody a')?.textContent === 'consul'");

    // Unsaved input survives a change of token.
    page.view("new-key", None, "New key");
    page.value("document.querySelector('#value').focus()").unwrap();
    page.write("mine");
    page.value("document.querySelector('#value').isOld = true").unwrap();
    page.enter_token("#agent button", "");
    page.until("(field => !field.isOld && field.value === 'mine')(document.querySelector('#value'))");
}

#[test]
fn new_sessions_without_locks_and_services_without_checks_appear_immediately() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "services");
    page.until("document.querySelector('h1')");
    page.value(NO_POLL_TIMEOUT).unwrap();
    page.view("sessions", None, "There are no sessions");
    assert!(machine.put("/v1/session/create", &json!({ "Name": "nightly" }).to_string()));
    page.until("document.querySelector('.card h2')?.textContent === 'nightly'");
    page.view("machine", Some("m1"), "1 instance");
    assert!(machine.put("/v1/agent/service/register", &json!({ "Name": "plain" }).to_string()));
    page.until("document.querySelector('main').textContent.includes('plain')");
}

#[test]
fn empty_cluster_shows_first_steps_and_page_survives_agent_restart() {
    let _network = isolate();
    let mut machine = started(&["-server", "-bootstrap"]);
    let mut page = page_of(&machine, "services");
    page.until("document.querySelector('h2')?.textContent === 'Nothing is registered yet'");
    page.assert_accessible("an empty cluster");

    // Changes appear without a reload. The machine count includes nodes that are not servers.
    assert!(machine.put("/v1/catalog/register", r#"{"Node": "other", "Address": "10.0.0.1"}"#));
    page.until("document.querySelector('main').textContent.includes('The cluster has 2 machines')");
    for name in ["web", "db"] {
        assert!(machine.put("/v1/agent/service/register", &json!({ "Name": name, "Port": 80 }).to_string()));
    }
    page.until("document.querySelectorAll('tbody a').length === 3 && !document.querySelector('h2')");
    let focused: Vec<String> = (0..16).map(|_| page.press("Tab")).collect();
    let head =
        ["Skip to content", "corediscover", "Overview", "Services", "Machines", "Applications", "Units"];
    assert_eq!(focused[..7], head);
    assert_eq!(focused[7..13], ["Routes", "Keys", "Sessions", "Changes", "DNS", "ACLs"]);
    assert_eq!(focused[13..], ["Find services by name, tag or machine", "All 3", "consul"]);
    assert_eq!([page.press("ArrowDown"), page.press("End")], ["db", "web"]);
    page.press("Enter");
    page.until("document.querySelector('h1').textContent === 'web' && document.querySelector('.card')");

    machine.kill();
    page.until("document.querySelector('#trouble').textContent.includes('has not responded')");
    machine.start();
    page.until("!document.querySelector('#trouble').textContent");
    formed(&[&machine], 1);
    assert!(machine.put("/v1/agent/service/maintenance/web?enable=true", ""));
    page.until("document.querySelector('.card .state').textContent === 'maintenance'");
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn works_behind_a_path_prefix_proxy_and_recovers_from_502() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "services");
    page.until("document.querySelector('h1')");
    page.value(PROXY).unwrap();
    page.view("services", None, "/consul/v1/agent/service/register");
    assert!(machine.put("/v1/kv/app/mode", "on"));
    page.view("key", Some("app/mode"), "Last change");
    page.view("machines?show=servers", None, "A server that is dead for 30s");
    page.value("window.isAway = true").unwrap();
    page.until("document.querySelector('#trouble').textContent.includes('has not responded')");
    let is_kept = format!("{MAIN}.textContent.includes('A server that is dead for 30s')");
    assert_eq!(page.value(&is_kept), Ok(json!(true)));
    page.value("window.isAway = false").unwrap();
    page.until("!document.querySelector('#trouble').textContent");
}

#[test]
fn polling_view_detects_an_unresponsive_agent() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "services");
    page.until("document.querySelector('h1')");
    page.view("machines?show=servers", None, "A server that is dead for 30s");
    page.value(HANG_REQUESTS).unwrap();
    page.until("document.querySelector('#trouble').textContent.includes('has not responded')");
}

#[test]
fn key_editor_saves_values_and_detects_concurrent_changes() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    assert!(machine.put("/v1/kv/app/mode?flags=3304740253564472344", "blue"));
    let entry = || machine.get("/v1/kv/app/mode").unwrap()[0].clone();
    let mut page = page_of(&machine, "services");
    page.until("document.querySelector('h1')");
    page.view("key", Some("app/mode"), "Last change");
    let select = "document.querySelector('textarea').focus(); document.querySelector('textarea').select()";
    let click = |text: &str| {
        format!(
            "[...document.querySelectorAll('button')].find(at => at.textContent.startsWith('{text}')).click()"
        )
    };

    // The skip link moves the focus to the content without changing the view.
    page.value("document.querySelector('.skip').focus()").unwrap();
    page.press("Enter");
    let place = page.value("[document.activeElement.nodeName, location.hash.slice(0, 6)]");
    assert_eq!(place, Ok(json!(["MAIN", "#/key/"])));

    // The user's own save is never shown as a conflict.
    let count = "window.conflicts = 0; new MutationObserver(() => { \
                 window.conflicts += document.querySelectorAll('.conflict').length; \
                 }).observe(document.querySelector('main'), { childList: true, subtree: true })";
    page.value(count).unwrap();
    page.value(select).unwrap();
    page.write("green");
    page.value(&click("Save")).unwrap();
    page.until("document.querySelector('.done')");
    assert_eq!(page.value("window.conflicts"), Ok(json!(0)));
    let flags = 3_304_740_253_564_472_344_u64;
    assert_eq!((&entry()["Value"], &entry()["Flags"]), (&"Z3JlZW4=".into(), &flags.into()));

    page.value(select).unwrap();
    page.write("mine");
    assert!(machine.put("/v1/kv/app/mode", "theirs"));
    page.until("document.querySelector('.conflict pre')?.textContent === 'theirs'");
    page.assert_accessible("a conflict");
    assert_eq!(entry()["Value"], "dGhlaXJz");
    page.value(&click("Keep mine")).unwrap();
    page.value(&click("Save")).unwrap();
    page.until("document.querySelector('.done')");
    assert_eq!(entry()["Value"], "bWluZQ==");

    // An error disappears once its cause is resolved.
    let refuse = "{ const ask = window.fetch; window.fetch = async (url, options) => (window.isRefused \
                  ? new Response('No cluster leader', { status: 500 }) : ask(url, options)); } \
                  window.isRefused = true";
    page.value(refuse).unwrap();
    assert!(machine.put("/v1/kv/app/mode", "next"));
    page.until("document.querySelector('main .error')?.textContent === 'No cluster leader'");
    page.value("window.isRefused = false").unwrap();
    page.until("!document.querySelector('main .error')");

    page.value(DROP_WRITE_RESPONSES).unwrap();
    page.value(select).unwrap();
    page.write("kept");
    page.value(&click("Save")).unwrap();
    page.until("window.isLost");
    page.until(&format!("{MAIN}.textContent.includes('index {}')", entry()["ModifyIndex"]));
    assert_eq!(page.value("!document.querySelector('.conflict, .error')"), Ok(json!(true)));

    page.value(&click("Delete")).unwrap();
    page.value("document.querySelector('dialog .danger').click()").unwrap();
    page.until("document.querySelector('h2')?.textContent === 'This folder is empty'");
    assert_eq!(machine.read("/v1/kv/app/mode").0, 404);
}

#[test]
fn user_can_diagnose_a_service_create_a_key_and_end_a_session() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let web = json!({ "Name": "web", "Port": 80, "Check": { "Name": "beat", "TTL": "10m" } });
    assert!(machine.put("/v1/agent/service/register", &web.to_string()));
    let meta = json!({ "corediscover-container": "0123456789ab" });
    let db = json!({ "Name": "db", "Port": 5432, "Tags": ["primary"], "Meta": meta });
    assert!(machine.put("/v1/agent/service/register", &db.to_string()));
    assert!(machine.put("/v1/session/create", &json!({ "Name": "nightly" }).to_string()));
    let mut page = page_of(&machine, "services");
    page.until("document.querySelectorAll('tbody a').length === 3");
    page.value("document.querySelector('[name=health][value=critical]').click()").unwrap();
    page.until("[...document.querySelectorAll('tbody a')].map(link => link.textContent).join() === 'web'");

    page.view("service", Some("db"), "1 of 1 instance healthy");
    let address = machine.socket(5432).to_string();
    for text in [address.as_str(), "primary", "0123456789ab", "1 check passes"] {
        page.until(&format!("document.querySelector('.card').textContent.includes('{text}')"));
    }

    page.view("dns", None, "Leave the field empty");
    page.value("document.querySelector('#asked').focus()").unwrap();
    page.write("web");
    page.press("Enter");
    page.until("location.hash === '#/dns/web' && document.querySelector('.card .state')");
    for text in ["not in DNS", "beat has not passed yet", "Fix: "] {
        page.until(&format!("{MAIN}.textContent.includes('{text}')"));
    }
    page.assert_accessible("an instance that is not in DNS");
    assert!(machine.put("/v1/agent/check/pass/service:web", ""));
    page.until("document.querySelector('.card .state').textContent === 'in DNS'");

    page.view("new-key", None, "New key");
    for (field, text) in [("#name", "app/mode"), ("#value", "on")] {
        page.value(&format!("document.querySelector('{field}').focus()")).unwrap();
        page.write(text);
    }
    page.value("document.querySelector('form .primary').click()").unwrap();
    page.until(&format!("location.hash === '#/key/app/mode' && {MAIN}.textContent.includes('Last change')"));
    assert_eq!(machine.read("/v1/kv/app/mode?raw"), (200, b"on".to_vec()));

    page.view("sessions", None, "nightly");
    page.value("document.querySelector('.card .danger').click()").unwrap();
    page.value("document.querySelector('dialog .danger').click()").unwrap();
    page.until("document.querySelector('h2')?.textContent === 'There are no sessions'");
    assert_eq!(machine.get("/v1/session/list"), Some(json!([])));
}

#[test]
#[allow(clippy::print_stdout, reason = "prints timings for runs with `--nocapture`")]
fn renders_only_the_visible_rows_of_thousands_of_services() {
    const SERVICES: usize = 5000;
    /// A transaction has at most 128 operations.
    const AT_ONCE: usize = 100;
    // The target is one second and no long frames. These bounds leave room for a slow test machine.
    const VIEW_MAX: Duration = Duration::from_secs(5);
    const FRAME_MAX: Duration = Duration::from_millis(250);
    let _network = isolate();
    let machine = started(&["-dev"]);
    assert!(machine.put("/v1/catalog/register", r#"{"Node": "other", "Address": "10.0.0.1"}"#));
    for first in (0..SERVICES).step_by(AT_ONCE) {
        let set = |number: usize| {
            let service = json!({ "Service": format!("s{number:04}"), "Port": 80 });
            json!({ "Service": { "Verb": "set", "Node": "other", "Service": service } })
        };
        let operations: Vec<Value> = (first..first + AT_ONCE).map(set).collect();
        assert!(machine.put("/v1/txn", &json!(operations).to_string()));
    }
    let mut page = page_of(&machine, "services");
    page.set_display(1280, false);
    let is_whole = format!(
        "document.querySelector('table')?.ariaRowCount === '{}' && document.querySelector('tbody a')",
        SERVICES + 2
    );
    page.until(&is_whole);
    let views = (0..3).map(|_| {
        // `window.before` disappears when the page reloads.
        page.value("window.before = setTimeout(() => location.reload())").unwrap();
        let start = Instant::now();
        page.until(&format!("!window.before && {is_whole}"));
        start.elapsed()
    });
    let view = views.min().unwrap();
    assert_eq!(page.value("document.querySelectorAll('tbody tr').length < 100"), Ok(json!(true)));
    let scrolled = page.value(SCROLLED).unwrap();
    let frame = Duration::from_secs_f64(scrolled[1].as_f64().unwrap() / 1000.0);
    println!("{SERVICES} services: first view after {view:.2?}, {frame:.0?} for a frame while scrolling");
    assert_eq!(scrolled[0], 0, "visible rows were missing");
    at_most("the first view", view, VIEW_MAX);
    at_most("a frame while scrolling", frame, FRAME_MAX);

    page.value("document.querySelector('tbody a').focus()").unwrap();
    assert_eq!(page.press("End"), "s4999");
    page.value("scrollTo(0, 0)").unwrap();
    page.until("document.querySelector('tbody a').textContent === 'consul'");
    page.value("document.querySelector('[type=search]').focus()").unwrap();
    page.write("s1234");
    page.until("document.querySelectorAll('tbody a').length === 1");
}
