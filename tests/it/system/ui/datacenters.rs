//! Tests the datacenter switch.

use serde_json::json;

use super::chromium::Page;
use super::{MAIN, page_of};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::netns::isolate;

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

/// Starts a one-server datacenter, in which the KV entry `site` contains the datacenter's name.
fn server(name: &str, datacenter: &str, more: &[&str]) -> Machine {
    let flags = ["-server", "-bootstrap", "-encrypt", KEY, "-datacenter", datacenter];
    let machine = Machine::agent(name, &[&flags[..], more].concat()).started();
    formed(&[&machine], 1);
    assert!(machine.put("/v1/kv/site", datacenter));
    machine
}

fn switch_to(page: &mut Page, datacenter: &str) {
    let link = format!("document.querySelector('#datacenter-switch [data-key={datacenter}]')");
    page.until(&link);
    page.value(&format!("setTimeout(() => {link}.click())")).unwrap();
    page.until(&format!("{link}.hasAttribute('aria-current')"));
}

#[test]
fn reads_and_writes_go_to_the_selected_datacenter() {
    let _network = isolate();
    let near = server("near-1", "dc1", &[]);
    let mut page = page_of(&near, "machines");
    page.shows(&["near-1"]);
    assert_eq!(page.value("document.querySelector('#datacenter-switch').hidden"), Ok(json!(true)));

    let mut far = server("far-1", "dc2", &["-retry-join-wan", &near.address.to_string()]);
    eventually(TIMEOUT, "dc1 reaches dc2", || near.get("/v1/kv/site?dc=dc2"));
    page.value("setTimeout(() => location.reload())").unwrap();
    switch_to(&mut page, "dc2");
    page.shows(&["1 of 1 machine healthy", "far-1"]);
    assert_eq!(page.value(&format!("{MAIN}.textContent.includes('near-1')")), Ok(json!(false)));
    page.assert_accessible("a remote datacenter");
    page.view("dns", Some("consul"), "consul.service.dc2.consul");

    page.view("key", Some("site"), "Last change");
    assert_eq!(page.value("location.search"), Ok(json!("?dc=dc2")));
    page.until("document.querySelector('textarea').value === 'dc2'");
    page.value("document.querySelector('textarea').focus(); document.querySelector('textarea').select()")
        .unwrap();
    page.write("edited");
    page.value("[...document.querySelectorAll('button')].find(at => at.textContent === 'Save').click()")
        .unwrap();
    page.until("document.querySelector('.done')");
    assert_eq!(far.read("/v1/kv/site?raw").1, b"edited");
    assert_eq!(near.read("/v1/kv/site?raw").1, b"dc1");

    far.kill();
    page.until("document.querySelector('#trouble').textContent.includes('Datacenter dc2 is unreachable')");
    page.assert_accessible("an unreachable datacenter");
    switch_to(&mut page, "dc1");
    page.until("document.querySelector('textarea').value === 'dc1'");

    page.navigate(&format!("http://{}/ui/?dc=nowhere#/services", near.socket(8500)));
    page.until("document.querySelector('#trouble').textContent.includes('no datacenter named nowhere')");
    assert_eq!(page.troubles, [""; 0]);
}
