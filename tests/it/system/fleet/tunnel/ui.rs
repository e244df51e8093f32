//! Tests `corediscover ui` with a real browser.

use nix::sys::signal::Signal;
use serde_json::json;

use super::Site;
use crate::manual::lines;
use crate::support::machine::TIMEOUT;
use crate::system::ui::chromium::Page;

const PROD: &str = "--cluster prod --ssh-timeout 1m";
const AS_NOBODY: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";

fn open(site: &Site, link: &str) -> Page {
    let _inside = site.network.enter();
    Page::open(link)
}

#[track_caller]
fn shows(page: &mut Page, text: &str) {
    page.until(&format!("document.body.innerText.includes({})", json!(text)));
}

/// Writes a KV entry with the page's own code. Returns `true`, or the error.
fn write(page: &mut Page) -> String {
    let code =
        "import('./api.js').then(api => api.ask('/v1/kv/from-page', { method: 'PUT', body: 'written' }))
        .then(response => String(response.data), error => error.message)";
    page.value(code).unwrap().as_str().unwrap().to_owned()
}

#[test]
fn browser_is_logged_in_to_a_secured_cluster_and_nobody_else_is() {
    let site = Site::new(1, "--secure");
    site.run(&format!("corediscover kv put {PROD} private-key-name secret"));
    site.write("browser", "#!/bin/sh\necho \"$1\" >opened\n");
    site.run("chmod +x browser");
    let [ui] = lines("The web interface");
    let mut command = site.start("ui", &format!("env BROWSER=./browser {ui} --ssh-timeout 1m"));
    let (printed, opened) = (site.line_with("ui", "http://"), site.line_with("opened", "http://"));
    let (login, ticket) = opened.split_once('#').unwrap();
    let origin = login.strip_suffix("/login").unwrap();

    // Another user has read the ticket in the browser's command line.
    site.run(&format!("! {AS_NOBODY} curl -q -s --data {ticket} {login}"));
    site.line_with("ui", "another user of this computer (UID 65534)");
    let mut page = open(&site, &opened);
    shows(&mut page, "0-host");
    shows(&mut page, "Security mode on");
    page.value("location.hash = '#/keys'").unwrap();
    shows(&mut page, "private-key-name");
    assert_eq!(write(&mut page), "true");
    site.expect(&format!("corediscover kv get {PROD} from-page"), 0, "written");
    assert_eq!(page.value("document.cookie"), Ok(json!("")));

    let key = page.value("localStorage.getItem('session')").unwrap();
    let key = format!("-H 'X-Corediscover-Session: {}'", key.as_str().unwrap());
    let read = format!("curl -s {origin}/v1/kv/private-key-name?raw");
    site.expect(&format!("{read} {key}"), 0, "secret");
    site.expect(&read, 0, "Permission denied");
    let as_root = format!("{read} {key} -H 'X-Consul-Token: corediscover-machine-token'");
    site.expect(&as_root, 0, "cannot use the machine's token");
    site.expect(&format!("{read} {key} -H 'Host: other.test'"), 0, "Use the address");
    site.expect(&format!("{read} {key} -H 'Origin: http://127.0.0.1:1'"), 0, "other web pages");

    let mut second = open(&site, &opened);
    shows(&mut second, "This link has been used already");
    second.navigate(&format!("{origin}/ui/"));
    shows(&mut second, "This browser is not logged in");
    second.navigate(&printed);
    shows(&mut second, "Security mode on");
    drop(second);

    // The session survives the loss of its SSH connection.
    site.run(
        "corediscover fleet --timeout 1m --machines web-1 ssh web-1 \
        'kill -9 $(grep -l \"relay-[a]gent\" /proc/[0-9]*/cmdline | cut -d / -f 3)'",
    );
    site.run(&format!("corediscover kv put {PROD} after-the-loss 1"));
    shows(&mut page, "after-the-loss");

    let tokens = format!("corediscover acl token list {PROD}");
    site.expect(&tokens, 0, "Web UI token");
    command.signal(Signal::SIGINT);
    assert_eq!(command.exit_code(TIMEOUT), Some(0), "{}", site.read("ui"));
    assert!(!site.run(&tokens).contains("Web UI token"));
    shows(&mut page, "has ended, run it again");
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn read_only_session_changes_nothing_in_a_cluster_without_acls() {
    let site = Site::new(1, "");
    let ui = "corediscover ui --read-only --no-browser --port 8555 --ssh-timeout 1m";
    let mut command = site.start("ui", ui);
    let mut page = open(&site, &site.line_with("ui", "http://127.0.0.1:8555/"));
    shows(&mut page, "read-only");
    assert!(write(&mut page).contains("--read-only"));
    site.expect(&format!("corediscover kv get {PROD} from-page"), 1, "No key exists");
    site.expect(ui, 1, "choose another --port");
    command.signal(Signal::SIGHUP);
    assert_eq!(command.exit_code(TIMEOUT), Some(0), "{}", site.read("ui"));
}
