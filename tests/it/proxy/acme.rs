//! Tests ACME certificates with Pebble. The names end in `.localhost`, so that the leader's probe needs no DNS server.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use corediscover_host::tls::{Authority, CertificateRequest};
use nix::sys::signal::Signal;
use openssl::ssl::{SslConnector, SslMethod, SslVerifyMode};
use serde_json::{Value, json};

use super::peers::instance;
use super::{HTTP, HTTPS, Proxy, curl};
use crate::manual;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::pebble::Pebble;
use crate::support::{corediscover, eventually, loopback};

const DOMAIN: &str = "--acme-domain=example.localhost";
const SHOP: &str = "shop.example.localhost";
const DAYS_90: u32 = 90 * 86_400;

impl Proxy {
    fn route(&self, host: &str) {
        let id = host.replace(['.', '*'], "-");
        self.register(
            &id,
            &id,
            instance(self.machine.address, "web"),
            json!({"Tags": [format!("urlprefix-{host}/")]}),
        );
    }

    /// Sends a request over HTTPS, and returns the certificate's serial number. With `root`, the certificate is verified.
    fn serial(&self, host: &str, root: Option<&str>) -> Option<String> {
        let mut builder = SslConnector::builder(SslMethod::tls()).unwrap();
        match root {
            Some(path) => builder.set_ca_file(path).unwrap(),
            None => builder.set_verify(SslVerifyMode::NONE),
        }
        let mut stream =
            builder.build().connect(host, TcpStream::connect(self.machine.socket(HTTPS)).ok()?).ok()?;
        stream.write_all(format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes()).ok()?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).ok()?;
        let serial = stream.ssl().peer_certificate()?.serial_number().to_bn().unwrap().to_string();
        (&status == b"HTTP/1.1 200").then_some(serial)
    }

    #[track_caller]
    fn until_trusted(&self, host: &str, root: &str) -> String {
        eventually(TIMEOUT, &format!("{} serves a trusted certificate for {host}", self.machine.name), || {
            self.serial(host, Some(root))
        })
    }

    #[track_caller]
    fn until_error(&self, host: &str, part: &str) {
        eventually(TIMEOUT, &format!("the last error of {host} contains `{part}`"), || {
            self.certificates()[host]["LastError"].as_str()?.contains(part).then_some(())
        });
    }

    fn certificates(&self) -> Value {
        self.machine.get("/v1/operator/acme").unwrap_or_default()["Certificates"].take()
    }

    #[track_caller]
    fn assert_prints(&self, words: &[&str], code: i32, part: &str) {
        let (found, output, errors) = self.machine.command(words);
        assert!(
            found == code && (output.contains(part) || errors.contains(part)),
            "{words:?}: {found}\n{output}{errors}"
        );
    }
}

#[test]
fn three_proxies_share_certificates_through_the_death_of_the_leader_and_of_the_quorum() {
    let mut ca = Pebble::new(loopback(), HTTP, DAYS_90);
    ca.start(0);
    let (root, [directory, ca_file]) = (ca.file("root.pem"), ca.flags());
    let flags = [DOMAIN, &directory, &ca_file, "--acme-email=ops@example.com"];
    let first = Machine::agent("m1", &["-server", "-bootstrap-expect=3"]).started();
    let join = format!("-retry-join={}", first.address);
    let [second, third] =
        ["m2", "m3"].map(|name| Machine::agent(name, &["-server", "-bootstrap-expect=3", &join]).started());
    formed(&[&first, &second, &third], 3);
    let mut proxies =
        [first, second, third].map(|machine| Proxy::launch(machine, corediscover(), [HTTP, HTTPS], &flags));

    let names = ["a.example.localhost", "b.example.localhost", "example.localhost"];
    for other in ["a-broken.example.localhost", "*.example.localhost", "notexample.localhost"] {
        proxies[0].route(other);
    }
    for (name, proxy) in names.iter().zip(&proxies) {
        ca.point(name, &proxy.machine.address.to_string());
        proxy.route(name);
    }
    for name in names {
        assert_eq!(
            proxies.iter().map(|proxy| proxy.until_trusted(name, &root)).collect::<BTreeSet<_>>().len(),
            1
        );
    }
    only_names_with_certificates_are_redirected(&proxies[1]);
    failure_is_reported(&proxies[2]);
    assert_eq!(ca.issued(), names.len());

    // The CA's request reaches a listener that never responds, so the leader dies in the middle of this order.
    let leader = proxies[0].machine.leader().unwrap();
    proxies.sort_by_key(|proxy| proxy.machine.socket(8300).to_string() != leader);
    let [mut leader, mut follower, mut survivor] = proxies;
    let trap = TcpListener::bind((loopback(), HTTP)).unwrap();
    trap.set_nonblocking(true).unwrap();
    ca.point(SHOP, &trap.local_addr().unwrap().ip().to_string());
    survivor.route(SHOP);
    let _connection = eventually(TIMEOUT, "the CA validates the name", || trap.accept().ok());
    leader.machine.kill();
    ca.point(SHOP, &follower.machine.address.to_string());
    let serial = survivor.until_trusted(SHOP, &root);

    follower.machine.kill();
    survivor.process.signal(Signal::SIGTERM);
    assert_eq!(survivor.process.exit_code(TIMEOUT), Some(0));
    survivor.machine.kill();
    let restarted = Proxy::launch(survivor.machine.started(), corediscover(), [HTTP, HTTPS], &flags);
    assert_eq!(restarted.until_trusted(SHOP, &root), serial);
}

fn only_names_with_certificates_are_redirected(proxy: &Proxy) {
    let url = format!("http://{}/a?b=c", proxy.machine.socket(HTTP));
    let redirect = |host: &str| {
        curl(&["-o/dev/null", "-w%{http_code} %{redirect_url}", &format!("-HHost: {host}"), &url])
    };
    eventually(TIMEOUT, "HTTP is redirected", || {
        (redirect("A.example.localhost") == "308 https://a.example.localhost/a?b=c").then_some(())
    });
    assert_eq!(redirect("a.example.localhost:8080"), "308 https://a.example.localhost:8443/a?b=c");
    proxy.answers("a-broken.example.localhost", "/", "web");
    proxy.answers("notexample.localhost", "/.well-known/acme-challenge/token", "web");
    // The service may have its own ACME client.
    proxy.answers("a.example.localhost", "/.well-known/acme-challenge/token", "web");
}

fn failure_is_reported(proxy: &Proxy) {
    proxy.until_error("a-broken.example.localhost", "cannot validate the name");
    assert_eq!(proxy.certificates().as_object().unwrap().len(), 4);
    proxy.assert_prints(&["status"], 0, "warning: a-broken.example.localhost has no certificate");
    proxy.assert_prints(&["status"], 0, "in 89 days");
    let (_, doctor, _) = proxy.machine.command(&["doctor"]);
    assert!(
        doctor.contains("acme renew a-broken.example.localhost") && doctor.contains("expires in 89 days"),
        "{doctor}"
    );
    let metrics = proxy.machine.get("/v1/agent/metrics").unwrap();
    let gauge = |name: &str, host: &str| {
        let mut gauges = metrics["Gauges"].as_array().unwrap().iter();
        gauges
            .find(|one| one["Name"].as_str().unwrap().ends_with(name) && one["Labels"]["name"] == host)
            .unwrap()["Value"]
            .as_f64()
    };
    assert_eq!(gauge("acme.failing", "a-broken.example.localhost"), Some(1.0));
    assert_eq!(
        gauge("acme.expiry", "example.localhost"),
        proxy.certificates()["example.localhost"]["ExpiresAt"].as_f64()
    );
}

#[test]
fn short_lived_certificates_are_renewed_without_a_failed_request_despite_rejected_nonces() {
    let mut ca = Pebble::new(loopback(), HTTP, 6);
    ca.start(50);
    let [directory, ca_file] = ca.flags();
    let proxy = Proxy::start(&[DOMAIN, &directory, &ca_file]);
    for name in [SHOP, "example.localhost"] {
        ca.point(name, &proxy.machine.address.to_string());
    }
    proxy.route(SHOP);
    eventually(TIMEOUT, "the first certificate is served", || proxy.serial(SHOP, None));
    proxy.route("example.localhost");
    let mut serials = BTreeSet::new();
    eventually(TIMEOUT, "the certificate is renewed twice", || {
        serials.insert(proxy.serial(SHOP, None).expect("no request fails"));
        (serials.len() == 3).then_some(())
    });
    assert!(!proxy.log().contains("did not apply"), "{}", proxy.log());
    assert!(!proxy.machine.log().contains("badNonce"), "{}", proxy.machine.log());
}

#[test]
fn certificate_stays_in_use_while_the_ca_is_down() {
    let mut ca = Pebble::new(loopback(), HTTP, DAYS_90);
    let (proxy, root, [directory, ca_file]) =
        (Proxy::start(&["--domain=example.localhost"]), ca.file("root.pem"), ca.flags());
    ca.point(SHOP, &proxy.machine.address.to_string());
    proxy.register("shop", "shop", instance(proxy.machine.address, "web"), json!({}));
    proxy.assert_prints(&["acme", "enable", DOMAIN, &directory, &ca_file], 1, "Connection refused");
    proxy.until_error(SHOP, "Connection refused");
    proxy.answers(SHOP, "/", "web");
    ca.start(0);
    let serial = proxy.until_trusted(SHOP, &root);

    let [status, renew] = manual::lines("Checking the certificates");
    let [remove] = manual::lines("Changing the ACME settings");
    let assert_example = |line: &str, code, part: &str| {
        let line =
            line.strip_prefix("sudo corediscover ").unwrap().replace("example.com", "example.localhost");
        proxy.assert_prints(&line.split(' ').collect::<Vec<_>>(), code, part);
    };
    assert_example(&status, 0, SHOP);

    ca.stop();
    assert_example(&renew, 1, "Connection refused");
    assert_eq!(proxy.serial(SHOP, Some(&root)), Some(serial.clone()));
    // The restarted CA has also forgotten the account.
    ca.start(0);
    assert_ne!(proxy.until_trusted(SHOP, &root), serial);

    assert_example(&remove, 0, "ACME is off");
    proxy.answers(SHOP, "/", "web");
    assert!(!proxy.machine.data().join("proxy-certificates.json").exists());
}

#[test]
fn operators_wildcard_certificate_takes_precedence() {
    let mut ca = Pebble::new(loopback(), HTTP, DAYS_90);
    ca.start(0);
    let request = CertificateRequest {
        name: "own".to_owned(),
        names: vec!["*.example.localhost".to_owned()],
        addresses: Vec::new(),
        days: 1,
    };
    let own = Authority::read(ca.file("ca.pem").as_ref(), ca.file("ca-key.pem").as_ref())
        .unwrap()
        .sign(&request)
        .unwrap();
    write_atomic(ca.file("own.pem").as_ref(), (own.certificate + &own.key).as_bytes(), MODE_PRIVATE).unwrap();
    let [directory, ca_file] = ca.flags();
    let proxy =
        Proxy::start(&[DOMAIN, &directory, &ca_file, "--certificate", &ca.file("own.pem"), "--only-https"]);
    for name in [SHOP, "example.localhost"] {
        ca.point(name, &proxy.machine.address.to_string());
        proxy.route(name);
    }
    proxy.until_trusted("example.localhost", &ca.file("root.pem"));
    proxy.until_trusted(SHOP, &ca.file("ca.pem"));
    assert!(proxy.certificates()[SHOP].is_null());
}
