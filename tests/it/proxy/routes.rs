//! Tests the kinds of route in the manual: names, domains, each protocol towards instances, and the redirect to HTTPS.

use std::net::Ipv4Addr;

use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::json;

use super::peers::instance;
use super::{HTTP, Proxy, curl, write_certificate};
use crate::support::machine::TIMEOUT;
use crate::support::netns::Network;
use crate::support::{Running, bare_command, corediscover, decode_output, eventually, loopback};

const NO_SERVICE: &str = "No service has this name";

#[test]
fn names_aliases_and_tags_select_instances_within_the_domains() {
    let proxy = Proxy::start(&["--domain", "example.com,example.org", "--only-tag", "public"]);
    let register = |id: &str, name: &str, tags: &[&str]| {
        proxy.register(id, name, instance(proxy.machine.address, id), json!({ "Tags": tags }));
    };
    register("private", "private", &[]);
    register("hidden", "hidden", &["public", "no-proxy"]);
    register("datagrams", "datagrams", &["public", "udp"]);
    register("www", "www", &["public"]);
    register("nginx", "nginx-80", &["public"]);
    register("underscore", "web", &["public", "a_test"]);
    register("dot", "web", &["public", "b.test"]);
    register("api", "api", &["public", "urlprefix-/api", "urlprefix-c.test/v1 strip=/v1"]);
    for (host, path, name, forwarded) in [
        ("example.com", "/", "www", "/"),
        ("www.example.org", "/", "www", "/"),
        ("nginx.example.com", "/", "nginx", "/"),
        ("nginx-80.example.com", "/", "nginx", "/"),
        ("web.a.test", "/", "underscore", "/"),
        ("web.b.test", "/", "dot", "/"),
        ("any.test", "/api/a", "api", "/api/a"),
        ("c.test", "/v1", "api", "/"),
        ("c.test", "/v1/a?b", "api", "/a?b"),
        // A service's name takes precedence over a route for any host.
        ("www.example.com", "/api/a", "www", "/api/a"),
    ] {
        let request = proxy.answers(host, path, name);
        assert!(request.starts_with(&format!("GET {forwarded} ")), "{host}{path}: {request}");
    }
    for name in ["private", "hidden", "datagrams", "consul"] {
        proxy.refuses(&format!("{name}.example.com"), 404, NO_SERVICE);
    }
    proxy.refuses("www.example.net", 404, NO_SERVICE);
    assert_eq!(proxy.get("any.test", "/apiary").unwrap().0, 404);
}

/// Starts two instances, on the ports 9000 and 9001, that accept only what the `bind` options allow. They respond
/// with their port and the HTTP version.
fn instances(proxy: &Proxy, address: Ipv4Addr, options: &str) -> Running {
    let section = |port: u16| {
        format!(
            "frontend on-{port}\n  bind {address}:{port} {options}\n  \
             http-request return status 200 content-type text/plain lf-string \"{port} %[req.ver]\"\n"
        )
    };
    let sections = [9000, 9001].map(section).concat();
    let config = format!("global\n  maxconn 100\ndefaults\n  mode http\n  timeout client 2m\n{sections}");
    let file = proxy.dir.path().join(format!("{address}.cfg"));
    write_atomic(&file, config.as_bytes(), MODE_PRIVATE).unwrap();
    Running::start("two instances", bare_command("haproxy").args(["-q", "-db", "-f"]).arg(&file))
}

#[test]
fn runtime_commands_add_and_remove_instances_of_every_protocol() {
    let proxy = Proxy::start(&[]);
    let certificate = proxy.dir.path().join("instance.pem");
    write_certificate(&certificate);
    let tls = format!("ssl crt {} alpn http/1.1", certificate.display());
    // The service and path, its tag, its `bind` options, the proxy's port, and the HTTP version at the instance.
    for (name, tag, options, port, version) in [
        ("plain", "urlprefix-/plain", "", HTTP, "1.1"),
        ("tls", "urlprefix-/tls proto=https tlsskipverify=true host=a.test:1", tls.as_str(), HTTP, "1.1"),
        ("rpc", "urlprefix-/rpc proto=grpc", "proto h2", HTTP, "2.0"),
        ("stream", "urlprefix-:5432 proto=tcp", "", 5432, "1.1"),
        ("header", "urlprefix-:5433 proto=tcp pxyproto=true", "accept-proxy", 5433, "1.1"),
    ] {
        let address = loopback();
        let _instances = instances(&proxy, address, options);
        let url = format!("http://{}/{name}", proxy.machine.socket(port));
        let get = || decode_output(&bare_command("curl").args(["-s", &url]).output().unwrap()).1;
        let add = |port: u16| {
            proxy.register(
                &format!("{name}-{port}"),
                name,
                port,
                json!({ "Address": address, "Tags": [tag] }),
            );
            let wanted = format!("{port} {version}");
            eventually(TIMEOUT, &format!("{url} responds with {wanted}"), || (get() == wanted).then_some(()));
        };
        add(9000);
        add(9001);
        proxy.deregister(&format!("{name}-9000"));
        eventually(TIMEOUT, &format!("only the second instance of {name} responds"), || {
            (0..4).all(|_| get() == format!("9001 {version}")).then_some(())
        });
    }
    // If a runtime command had no effect, the proxy would log that and fall back to a reload.
    assert!(!proxy.log().contains("reloading HAProxy"), "{}", proxy.log());
}

mod system {
    use super::*;

    #[test]
    fn only_https_redirects_to_the_port_for_https() {
        let directory = tempfile::tempdir().unwrap();
        let certificate = directory.path().join("web.pem");
        write_certificate(&certificate);
        let flags = ["--only-https", "--certificate", certificate.to_str().unwrap()];
        // Use a separate network namespace, in which the ports 80 and 443 are free.
        let network = Network::new(1, 1);
        let _inside = network.enter_machine(0);
        for ([http, https], hosts) in [
            // The request without a port has come through a load balancer on the standard ports.
            ([8080, 8443], [("web:8080", "web:8443"), ("[::1]:8080", "[::1]:8443"), ("web", "web")]),
            ([8080, 443], [("web:8080", "web"), ("[::1]:8080", "[::1]"), ("web", "web")]),
            ([80, 8443], [("web:80", "web:8443"), ("[::1]", "[::1]:8443"), ("web", "web:8443")]),
            ([80, 443], [("web:80", "web"), ("[::1]", "[::1]"), ("web", "web")]),
        ] {
            let proxy = Proxy::start_with(corediscover(), [http, https], &flags);
            let address = proxy.machine.address;
            proxy.register("web", "web", instance(address, "web"), json!({}));
            let resolve = [http, https].map(|port| format!("web:{port}:{address}"));
            let url = format!("http://web:{http}/a?b=c");
            let follow = ["-skL", "--resolve", &resolve[0], "--resolve", &resolve[1], &url];
            let body = eventually(TIMEOUT, &format!("{url} leads to the instance"), || {
                let (_, body, _) = decode_output(&bare_command("curl").args(follow).output().unwrap());
                body.starts_with("web\nGET /a?b=c ").then_some(body)
            });
            assert!(body.contains(&format!("x-forwarded-port: {https}\r\n")), "{body}");
            for (sent, wanted) in hosts {
                let header = format!("Host: {sent}");
                let location =
                    curl(&["--resolve", &resolve[0], "-H", &header, "-w", "%{redirect_url}", &url]);
                assert_eq!(location, format!("https://{wanted}/a?b=c"), "ports {http} and {https}, {header}");
            }
        }
    }
}
