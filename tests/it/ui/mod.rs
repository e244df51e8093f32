//! The web interface in a real browser.

mod chromium;
mod foreign_pages;

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use self::chromium::Page;
use crate::replacement::{SOON, cluster, follower};
use crate::support::eventually;
use crate::support::machine::{Machine, PATIENCE, formed};
use crate::support::soak::at_most;

/// As every name and text that users can choose.
const HOSTILE: &str =
    "\"'><img src=x onerror=window.hacked=1><script>window.hacked=1</script>\n\u{202e}{{7*7}}javascript:0";
/// The part of it that is in the page as it was written.
const SHOWN: &str = "<img src=x onerror=window.hacked=1>";
/// Returns what is hard to read, or in the wrong place.
const FAULTS: &str = include_str!("faults.js");
/// From now on the page's queries wait for longer than a test: what it shows, a change has woken.
const ONLY_WOKEN: &str = "{
    const ask = window.fetch;
    window.fetch = (url, options) => ask(url.replace('wait=20s', 'wait=600s'), options);
    AbortSignal.timeout = () => new AbortController().signal;
} 0";
/// From now on the page is behind a proxy, which has the agent at `/consul/` and something else at `/`. As Apache, it refuses
/// encoded slashes.
const PROXY: &str = "{
    const ask = window.fetch;
    const start = '/consul';
    history.replaceState(null, '', `${start}/ui/`);
    window.fetch = async (url, options) => {
        const { pathname, search } = new URL(url, location);
        const isAgent = pathname.startsWith(`${start}/`) && !pathname.includes('%2F');
        if (!isAgent) return new Response('<html>something else</html>', { status: 404 });
        if (window.isAway) return new Response('<html>Bad Gateway</html>', { status: 502 });
        return ask(pathname.slice(start.length) + search, options);
    };
} 0";
/// From now on no request is answered, and the page waits a tenth of a second for each.
const SILENCE: &str = "{
    const limit = AbortSignal.timeout.bind(AbortSignal);
    AbortSignal.timeout = () => limit(100);
    window.fetch = (url, { signal }) => new Promise((done, fail) => {
        signal.addEventListener('abort', () => fail(signal.reason));
    });
} 0";
/// From now on the answers to writes are lost.
const LOSS: &str = "{
    const ask = window.fetch;
    window.fetch = async (url, options) => {
        const answer = await ask(url, options);
        if (options.method !== 'PUT') return answer;
        window.isLost = true;
        throw new TypeError('lost');
    };
} 0";
/// Scrolls down by one window after the other. Returns how often rows were missing in sight, and the median time of a frame in
/// milliseconds.
const SCROLLED: &str = "(async () => {
    const frame = () => new Promise(requestAnimationFrame);
    const times = [];
    let gaps = 0;
    for (let step = 0; step < 40; step += 1) {
        scrollBy(0, innerHeight);
        const start = await frame();
        await frame();
        times.push((await frame() - start) / 2);
        const links = [...document.querySelectorAll('tbody a')].map(link => link.getBoundingClientRect());
        if (links.length === 0 || links[0].top > 0 || links.at(-1).bottom < innerHeight) gaps += 1;
    }
    return [gaps, times.sort((a, b) => a - b)[times.length / 2]];
})()";
/// Rows, links and texts of the view, without the head of the page.
const MAIN: &str = "document.querySelector('main')";

fn started(flags: &[&str]) -> Machine {
    let machine = Machine::agent("m1", flags).started();
    formed(&[&machine], 1);
    machine
}

fn page_of(machine: &Machine) -> Page {
    Page::open(&format!("http://{}/", machine.socket(8500)))
}

impl Page {
    /// Goes to a view, and waits until it shows this text.
    #[track_caller]
    fn view(&mut self, view: &str, item: Option<&str>, text: &str) {
        let item = item.map_or(String::new(), |item| format!("/${{encodeURIComponent({})}}", json!(item)));
        // The mark goes with the view before.
        let mark = format!("{MAIN}.prepend(Object.assign(document.createElement('i'), {{ id: 'before' }}))");
        self.value(&format!("{mark}; location.hash = `#/{view}{item}`")).unwrap();
        self.until(&format!("!document.querySelector('#before') && !{MAIN}.hasAttribute('aria-busy')"));
        self.until(&format!("{MAIN}.textContent.includes({})", json!(text)));
    }

    /// Asserts that the view can be read and used by everybody, on large screens and phones, light and dark.
    #[track_caller]
    fn assert_accessible(&mut self, view: &str) {
        for (width, dark) in [(390, false), (1280, true), (1280, false)] {
            self.look(width, dark);
            assert_eq!(self.value(FAULTS), Ok(json!([])), "{view}, {width} pixels, dark: {dark}");
            assert_eq!(self.nameless(), [""; 0], "{view}");
        }
    }

    /// Presses the button that this selector finds, and answers the question for a token.
    #[track_caller]
    fn enter_token(&mut self, button: &str, secret: &str) {
        self.until("!document.querySelector('dialog')");
        self.value(&format!("document.querySelector('{button}').click()")).unwrap();
        self.value(&format!("document.querySelector('dialog input').value = {}", json!(secret))).unwrap();
        self.value("document.querySelector('dialog .primary').click()").unwrap();
    }
}

/// Puts the hostile text into every field that the interface shows.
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
    // The agent remembers changes from the moment on at which it has heard the leader.
    let mut port = 0;
    eventually(PATIENCE, "the agent remembers a change", || {
        port += 1;
        register(port, "passing");
        let history = machine.get("/v1/agent/history")?;
        history.as_array()?.iter().any(|change| change["Node"] == HOSTILE).then_some(())
    });
    register(port, "critical");
    let session = json!({ "Name": HOSTILE, "Node": HOSTILE, "NodeChecks": [] }).to_string();
    let (status, _, answer) = machine.request("PUT", "/v1/session/create", session.as_bytes()).unwrap();
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&answer));
    let session: Value = serde_json::from_slice(&answer).unwrap();
    let lock = json!({ "Verb": "lock", "Key": HOSTILE, "Value": "", "Session": session["ID"] });
    assert!(machine.put("/v1/txn", &json!([{ "KV": lock }]).to_string()));
}

#[test]
fn hostile_names_are_texts_in_every_view_and_every_view_assert_accessible() {
    let machine = started(&["-dev"]);
    register_hostile(&machine);
    let mut page = page_of(&machine);
    page.until("document.querySelector('#agent').textContent.includes('live')");
    for (view, item, text) in [
        ("services", None, SHOWN),
        ("service", Some(HOSTILE), "0 of 1 instance"),
        ("nodes", None, SHOWN),
        ("node", Some(HOSTILE), "1 service"),
        ("keys", None, SHOWN),
        ("key", Some(HOSTILE), "Locked by"),
        ("new-key", Some(HOSTILE), "New key"),
        ("sessions", None, SHOWN),
        ("servers", None, "A server that is dead for 30s"),
        ("gossip", None, "1 of 1 member"),
        ("changes", None, "is critical"),
        ("dns", None, SHOWN),
        ("dns", Some(HOSTILE), SHOWN),
        ("dns", Some("m1"), "m1 is a machine at"),
        ("dns", Some("blog"), "corediscover explain blog"),
        ("dns", Some("."), "A browser cannot ask for the name"),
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
fn an_agent_with_acls_asks_for_a_token_and_then_shows_all() {
    const SECRET: &str = "11111111-1111-4111-8111-111111111111";
    let acl = format!(
        "acl {{\n enabled = true\n default_policy = \"deny\"\n tokens {{ initial_management = \"{SECRET}\" }}\n}}"
    );
    let machine = Machine::agent("m1", &["-dev", "-hcl", &acl]).started();
    let services = format!("/v1/catalog/service/consul?token={SECRET}");
    eventually(PATIENCE, "the token may see a server", || {
        machine.get(&services)?.as_array().filter(|found| !found.is_empty()).map(|_| ())
    });
    let mut page = page_of(&machine);
    page.until("document.querySelector('#trouble button')");
    page.until(
        "document.querySelector('main').textContent.includes('There are no services that you may see')",
    );
    assert_eq!(page.value("document.querySelectorAll('tbody a').length"), Ok(json!(0)));
    page.value("document.querySelector('#trouble button').click()").unwrap();
    page.assert_accessible("the question for a token");
    page.value("document.querySelector('dialog button').click()").unwrap();

    page.enter_token("#trouble button", "22222222-2222-4222-8222-222222222222");
    page.until("document.querySelector('#trouble').textContent.includes('does not know this token')");
    page.until("document.querySelector('main .error')?.textContent.includes('ACL not found')");
    assert_eq!(page.value("document.querySelector('#agent').textContent.includes('live')"), Ok(json!(true)));

    page.enter_token("#trouble button", SECRET);
    page.until("document.querySelector('tbody a')?.textContent === 'consul'");
    page.until("!document.querySelector('#trouble button') && !document.querySelector('#part').textContent");

    // Who may see the agent is refused nothing, and may still want to see more.
    let policy = json!({ "Name": "visitor", "Rules": "agent_prefix \"\" { policy = \"read\" }" });
    assert!(machine.put(&format!("/v1/acl/policy?token={SECRET}"), &policy.to_string()));
    let anonymous = format!("/v1/acl/token/00000000-0000-0000-0000-000000000002?token={SECRET}");
    assert!(machine.put(&anonymous, &json!({ "Policies": [{ "Name": "visitor" }] }).to_string()));
    page.enter_token("#agent button", "");
    page.until("document.querySelector('#part button') && !document.querySelector('#trouble button')");
    page.assert_accessible("a view that may lack something");
    page.enter_token("#part button", SECRET);
    page.until("document.querySelector('tbody a')?.textContent === 'consul'");

    // What was typed is there again with the new token.
    page.view("new-key", None, "New key");
    page.value("document.querySelector('#value').focus()").unwrap();
    page.write("mine");
    page.value("document.querySelector('#value').isOld = true").unwrap();
    page.enter_token("#agent button", "");
    page.until("(field => !field.isOld && field.value === 'mine')(document.querySelector('#value'))");
}

#[test]
fn a_session_without_a_lock_and_a_service_without_a_check_are_seen_at_once() {
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine);
    page.until("document.querySelector('h1')");
    page.value(ONLY_WOKEN).unwrap();
    page.view("sessions", None, "There are no sessions");
    assert!(machine.put("/v1/session/create", &json!({ "Name": "nightly" }).to_string()));
    page.until("document.querySelector('.card h2')?.textContent === 'nightly'");
    page.view("node", Some("m1"), "1 service");
    assert!(machine.put("/v1/agent/service/register", &json!({ "Name": "plain" }).to_string()));
    page.until("document.querySelector('main').textContent.includes('plain')");
}

#[test]
fn an_empty_cluster_says_what_to_do_first_and_the_page_survives_a_restart() {
    let mut machine = started(&["-server", "-bootstrap"]);
    let mut page = page_of(&machine);
    page.until("document.querySelector('h2')?.textContent === 'Nothing is registered yet'");
    page.assert_accessible("an empty cluster");

    // What happens is seen without a reload. Not only servers are machines.
    assert!(machine.put("/v1/catalog/register", r#"{"Node": "other", "Address": "10.0.0.1"}"#));
    page.until("document.querySelector('main').textContent.includes('The cluster has 2 machines')");
    for name in ["web", "db"] {
        assert!(machine.put("/v1/agent/service/register", &json!({ "Name": name, "Port": 80 }).to_string()));
    }
    page.until("document.querySelectorAll('tbody a').length === 3 && !document.querySelector('h2')");
    let focused: Vec<String> = (0..13).map(|_| page.press("Tab")).collect();
    let head = ["Skip to the content", "corediscover", "Services", "Nodes", "Keys", "Sessions", "Servers"];
    assert_eq!(focused[..7], head);
    assert_eq!(focused[7..10], ["Gossip", "Changes", "DNS"]);
    assert_eq!(focused[10..], ["Find services by name, tag or node", "All 3", "consul"]);
    assert_eq!([page.press("ArrowDown"), page.press("End")], ["db", "web"]);
    page.press("Enter");
    page.until("document.querySelector('h1').textContent === 'web' && document.querySelector('.card')");

    machine.kill();
    page.until("document.querySelector('#trouble').textContent.includes('has not answered')");
    machine.start();
    page.until("!document.querySelector('#trouble').textContent");
    formed(&[&machine], 1);
    assert!(machine.put("/v1/agent/service/maintenance/web?enable=true", ""));
    page.until("document.querySelector('.card .state').textContent === 'maintenance'");
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn behind_a_proxy_the_page_finds_the_api_beside_it_and_waits_for_an_agent_that_is_away() {
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine);
    page.until("document.querySelector('h1')");
    page.value(PROXY).unwrap();
    page.view("services", None, "/consul/v1/agent/service/register");
    assert!(machine.put("/v1/kv/app/mode", "on"));
    page.view("key", Some("app/mode"), "Last change");
    page.view("servers", None, "A server that is dead for 30s");
    page.value("window.isAway = true").unwrap();
    page.until("document.querySelector('#trouble').textContent.includes('has not answered')");
    let is_kept = format!("{MAIN}.textContent.includes('A server that is dead for 30s')");
    assert_eq!(page.value(&is_kept), Ok(json!(true)));
    page.value("window.isAway = false").unwrap();
    page.until("!document.querySelector('#trouble').textContent");
}

#[test]
fn a_view_that_asks_again_and_again_notices_an_agent_that_is_silent() {
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine);
    page.until("document.querySelector('h1')");
    page.view("servers", None, "A server that is dead for 30s");
    page.value(SILENCE).unwrap();
    page.until("document.querySelector('#trouble').textContent.includes('has not answered')");
}

#[test]
fn a_key_is_saved_unless_somebody_else_has_changed_it() {
    let machine = started(&["-dev"]);
    assert!(machine.put("/v1/kv/app/mode?flags=3304740253564472344", "blue"));
    let entry = || machine.get("/v1/kv/app/mode").unwrap()[0].clone();
    let mut page = page_of(&machine);
    page.until("document.querySelector('h1')");
    page.view("key", Some("app/mode"), "Last change");
    let select = "document.querySelector('textarea').focus(); document.querySelector('textarea').select()";
    let click = |text: &str| {
        format!(
            "[...document.querySelectorAll('button')].find(at => at.textContent.startsWith('{text}')).click()"
        )
    };

    // The first link leads to the content of this view, and not to another one.
    page.value("document.querySelector('.skip').focus()").unwrap();
    page.press("Enter");
    let place = page.value("[document.activeElement.nodeName, location.hash.slice(0, 6)]");
    assert_eq!(place, Ok(json!(["MAIN", "#/key/"])));

    // What one saves oneself is never shown as the change of somebody else.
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

    // An error goes when its cause has gone.
    let refuse = "{ const ask = window.fetch; window.fetch = async (url, options) => (window.isRefused \
                  ? new Response('No cluster leader', { status: 500 }) : ask(url, options)); } \
                  window.isRefused = true";
    page.value(refuse).unwrap();
    assert!(machine.put("/v1/kv/app/mode", "next"));
    page.until("document.querySelector('main .error')?.textContent === 'No cluster leader'");
    page.value("window.isRefused = false").unwrap();
    page.until("!document.querySelector('main .error')");

    page.value(LOSS).unwrap();
    page.value(select).unwrap();
    page.write("kept");
    page.value(&click("Save")).unwrap();
    page.until("window.isLost");
    page.until(&format!("{MAIN}.textContent.includes('index {}')", entry()["ModifyIndex"]));
    assert_eq!(page.value("!document.querySelector('.conflict, .error')"), Ok(json!(true)));

    page.value(&click("Delete")).unwrap();
    page.value("document.querySelector('dialog .danger').click()").unwrap();
    page.until("document.querySelector('h2')?.textContent === 'Nothing is in this folder'");
    assert_eq!(machine.read("/v1/kv/app/mode").0, 404);
}

#[test]
fn a_person_finds_what_is_down_learns_why_and_makes_and_ends_things() {
    let machine = started(&["-dev"]);
    let web = json!({ "Name": "web", "Port": 80, "Check": { "Name": "beat", "TTL": "10m" } });
    assert!(machine.put("/v1/agent/service/register", &web.to_string()));
    let meta = json!({ "corediscover-container": "0123456789ab" });
    let db = json!({ "Name": "db", "Port": 5432, "Tags": ["primary"], "Meta": meta });
    assert!(machine.put("/v1/agent/service/register", &db.to_string()));
    assert!(machine.put("/v1/session/create", &json!({ "Name": "nightly" }).to_string()));
    let mut page = page_of(&machine);
    page.until("document.querySelectorAll('tbody a').length === 3");
    page.value("document.querySelector('[name=health][value=critical]').click()").unwrap();
    page.until("[...document.querySelectorAll('tbody a')].map(link => link.textContent).join() === 'web'");

    page.view("service", Some("db"), "1 of 1 instance healthy");
    let address = machine.socket(5432).to_string();
    for text in [address.as_str(), "primary", "0123456789ab", "1 check passes"] {
        page.until(&format!("document.querySelector('.card').textContent.includes('{text}')"));
    }

    page.view("dns", None, "Without a name");
    page.value("document.querySelector('#asked').focus()").unwrap();
    page.write("web");
    page.press("Enter");
    page.until("location.hash === '#/dns/web' && document.querySelector('.card .state')");
    for text in ["not in DNS", "beat has not passed yet", "To do: "] {
        page.until(&format!("{MAIN}.textContent.includes('{text}')"));
    }
    page.assert_accessible("a link that is missing");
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
fn a_dead_server_and_who_came_in_its_place_are_seen() {
    let mut machines = cluster(3, 1, &SOON);
    let mut dead = machines.remove(follower(&machines, 3));
    let mut page = page_of(&machines[0]);
    page.until("document.querySelector('h1')");
    page.view("servers", None, "3 of 3 wanted");
    assert_eq!(page.value("document.querySelectorAll('tbody tr').length"), Ok(json!(3)));
    dead.kill();
    page.until(&format!("{MAIN}.textContent.includes('Last: m4 became a server')"));
    page.until(&format!("{MAIN}.textContent.includes('in the place of {}: it is dead')", dead.name));
    page.assert_accessible("a replacement");
}

#[test]
#[allow(clippy::print_stdout, reason = "the times are for people who run it with `--nocapture`")]
fn of_thousands_of_services_only_those_in_sight_are_in_the_page() {
    const SERVICES: usize = 5000;
    /// A transaction has at most 128 operations.
    const AT_ONCE: usize = 100;
    // One second is promised, and no long frames. The bounds leave room for a slow test machine.
    const VIEW_MAX: Duration = Duration::from_secs(5);
    const FRAME_MAX: Duration = Duration::from_millis(250);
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
    let mut page = page_of(&machine);
    page.look(1280, false);
    let is_whole = format!(
        "document.querySelector('table')?.ariaRowCount === '{}' && document.querySelector('tbody a')",
        SERVICES + 2
    );
    page.until(&is_whole);
    let views = (0..3).map(|_| {
        // The mark goes with the page before.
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
    assert_eq!(scrolled[0], 0, "rows were missing in sight");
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
