//! Tests in a real browser that cross-origin writes and DNS rebinding are rejected, while proxies, tunnels
//! and other clients work.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::{Value, json};

use super::chromium::Page;
use super::started;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::isolate;
use crate::support::{Running, bare_command, eventually};

/// The ports of [`front`], on the agent's address.
const FOREIGN_PAGE: u16 = 8080;
const PROXY_KEEPING_HOST: u16 = 8081;
const PROXY_REWRITING_HOST: u16 = 8082;
const TUNNEL: u16 = 18500;
const QUERY: &str = r#"{"Name":"planted","Service":{"Service":"web"}}"#;

/// Starts HAProxy with an empty page, two reverse proxies, and a TCP forwarder like that of `ssh -L`.
fn front(machine: &Machine) -> Running {
    let (address, agent) = (machine.address, machine.socket(8500));
    let configuration = format!(
        "defaults\n mode http\n timeout connect 1m\n timeout client 1m\n timeout server 1m\n\
         frontend page\n bind {address}:{FOREIGN_PAGE}\n \
           http-request return status 200 content-type text/html string <title>foreign</title>\n\
         listen keeping\n bind {address}:{PROXY_KEEPING_HOST}\n server agent {agent}\n\
         listen rewriting\n bind {address}:{PROXY_REWRITING_HOST}\n http-request set-header Host {agent}\n \
           server agent {agent}\n\
         listen tunnel\n mode tcp\n bind {address}:{TUNNEL}\n server agent {agent}\n"
    );
    let file = machine.home().join("front.cfg");
    write_atomic(&file, configuration.as_bytes(), MODE_PRIVATE).unwrap();
    let running = Running::start("haproxy", bare_command("haproxy").args(["-q", "-db", "-f"]).arg(&file));
    eventually(TIMEOUT, "HAProxy listens", || TcpStream::connect(machine.socket(TUNNEL)).ok());
    running
}

impl Page {
    /// Loads a URL, and waits until it has replaced the current page.
    #[track_caller]
    fn load(&mut self, url: &str) {
        self.navigate(url);
        self.until(&format!(
            "location.href.startsWith({}) && document.readyState === 'complete'",
            json!(url)
        ));
    }

    /// Sends a POST request that a page may send to any origin without a preflight. The page cannot read the
    /// response.
    fn post_query(&mut self, api: &str) {
        let options = json!({ "method": "POST", "mode": "no-cors", "body": QUERY });
        let sent = self.value(&format!("fetch('{api}/v1/query', {options}).then(response => response.type)"));
        assert_eq!(sent, Ok(json!("opaque")), "{api}");
    }
}

fn queries(machine: &Machine) -> usize {
    machine.get("/v1/query").unwrap().as_array().unwrap().len()
}

#[test]
fn cross_origin_writes_are_rejected_unless_the_origin_is_allowed() {
    let _network = isolate();
    let names = r#"http_config { allowed_hosts = ["agent.test"] }"#;
    let mut machine = started(&["-server", "-bootstrap", "-hcl", names]);
    let _front = front(&machine);
    let mut page = Page::resolving_test_names_to(machine.address);
    let (by_address, by_name) = (format!("http://{}", machine.socket(8500)), "http://agent.test:8500");
    let foreign = format!("http://foreign.test:{FOREIGN_PAGE}");
    // Chromium sends `Sec-Fetch-Site` to the address, and only `Origin` to the name. The second page is same-site.
    for origin in [&format!("http://{}", machine.socket(FOREIGN_PAGE)), &foreign] {
        page.load(origin);
        page.post_query(&by_address);
        page.post_query(by_name);
    }
    assert_eq!(queries(&machine), 0);

    // Submitting a form displays the response.
    let form = json!({ "method": "POST", "enctype": "text/plain", "action": format!("{by_address}/v1/operator/keyring") });
    page.value(&format!(
        "document.body.appendChild(Object.assign(document.createElement('form'), {form})).submit()"
    ))
    .unwrap();
    page.until("document.body.textContent.includes('http_config.response_headers')");
    page.until(&format!("document.body.textContent.includes('{foreign}')"));

    machine.kill();
    let allowed =
        format!(r#"http_config {{ response_headers {{ Access-Control-Allow-Origin = "{foreign}" }} }}"#);
    machine.append_flags(&["-hcl", &allowed]);
    machine.start();
    formed(&[&machine], 1);
    page.load(&foreign);
    page.post_query(&by_address);
    assert_eq!(queries(&machine), 1);
}

#[test]
fn rejects_dns_rebinding_but_allows_proxies_tunnels_and_allowed_hosts() {
    let _network = isolate();
    let machine =
        started(&["-server", "-bootstrap", "-hcl", r#"http_config { allowed_hosts = ["agent.test"] }"#]);
    let _front = front(&machine);
    let mut page = Page::resolving_test_names_to(machine.address);
    // After rebinding, a page from this origin runs scripts while its name resolves to the agent.
    page.load("http://rebound.test:8500/ui/");
    page.until("document.body.textContent.includes('http_config.allowed_hosts')");
    for request in [
        "'/v1/operator/keyring'",
        "'/v1/agent/self', { headers: { 'User-Agent': 'curl', 'Accept-Language': '' }, referrerPolicy: 'no-referrer' }",
        "'/v1/kv/rebound', { method: 'PUT', body: 'x', headers: { 'X-Requested-With': 'corediscover' } }",
    ] {
        let status = page.value(&format!("fetch({request}).then(response => response.status)"));
        assert_eq!(status, Ok(json!(403)), "{request}");
    }
    assert_eq!(machine.read("/v1/kv/rebound").0, 404);

    for (name, port) in
        [("proxy", PROXY_KEEPING_HOST), ("proxy", PROXY_REWRITING_HOST), ("desk", TUNNEL), ("agent", 8500)]
    {
        page.load(&format!("http://{name}.test:{port}/ui/#/services"));
        page.until("document.querySelector('main').textContent.includes('consul')");
        let write = format!("api.ask('/v1/kv/{port}', {{ method: 'PUT', body: 'x' }})");
        let written =
            page.value(&format!("import('./api.js').then(api => {write}).then(({{ data }}) => data)"));
        assert_eq!(written, Ok(Value::Bool(true)), "{name}:{port}");
    }
}

#[test]
fn clients_that_are_not_browsers_may_use_any_host_name() {
    let machine = started(&["-server", "-bootstrap"]);
    for headers in [
        "User-Agent: Go-http-client/1.1\r\nAccept-Encoding: gzip",
        "User-Agent: python-requests/2.32.3\r\nAccept: */*\r\nAccept-Encoding: gzip, deflate",
        "user-agent: node\r\naccept: */*\r\naccept-language: *\r\nsec-fetch-mode: cors",
    ] {
        let mut stream = TcpStream::connect(machine.socket(8500)).unwrap();
        let start = "PUT /v1/kv/a HTTP/1.1\r\nHost: consul.test:8500\r\nConnection: close";
        write!(stream, "{start}\r\n{headers}\r\nContent-Length: 1\r\n\r\nx").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200 "), "{headers}: {response}");
    }
}
