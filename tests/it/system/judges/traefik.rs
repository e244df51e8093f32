//! Traefik, configured as for Consul, routes requests using its catalog and KV providers.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::Ipv4Addr;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::conda_program;
use crate::datacenters;
use crate::migrate::write;
use crate::support::machine::{Machine, TIMEOUT, formed, request};
use crate::support::{Running, bare_command, eventually, loopback, target};

/// Traefik's ports for proxied requests and for its own API.
const PORT: u16 = 8080;
const API_PORT: u16 = 8081;
/// The port of a Connect-native service.
const NATIVE_PORT: u16 = 8443;

/// A Traefik process on an agent's machine.
struct Traefik<'a> {
    machine: &'a Machine,
    _process: Running,
    _folder: TempDir,
}

impl<'a> Traefik<'a> {
    fn start(machine: &'a Machine, provider: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = File::create(dir.path().join("log")).unwrap();
        let mut command = bare_command(&conda_program("traefik"));
        command
            .args(["--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"])
            .args(["--api.insecure=true", "--providers.providersThrottleDuration=10ms"])
            .arg(format!("--entryPoints.web.address={}", machine.socket(PORT)))
            .arg(format!("--entryPoints.traefik.address={}", machine.socket(API_PORT)))
            .args(provider)
            .current_dir(dir.path())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        Self { machine, _process: Running::start("traefik", &mut command), _folder: dir }
    }

    /// Waits until the service has exactly these servers and one of them responds to a request for `/web`.
    #[track_caller]
    fn routes_to(&self, service: &str, instances: &[Ipv4Addr]) {
        let wanted: BTreeSet<String> = instances.iter().map(|address| url(*address)).collect();
        eventually(TIMEOUT, &format!("Traefik's {service} has {wanted:?}"), || {
            let path = format!("/api/http/services/{service}");
            let (_, _, body) = request(self.machine.socket(API_PORT), "GET", &path, b"")?;
            let reported: Value = serde_json::from_slice(&body).ok()?;
            let servers = reported["loadBalancer"]["servers"].as_array()?.iter();
            let urls: BTreeSet<String> =
                servers.filter_map(|server| server["url"].as_str().map(str::to_owned)).collect();
            (urls == wanted && self.get("/web")? == (200, b"GET /web - -\n".to_vec())).then_some(())
        });
    }

    #[track_caller]
    fn has_no_route(&self) {
        eventually(TIMEOUT, "Traefik has no route", || (self.get("/web")?.0 == 404).then_some(()));
    }

    fn get(&self, path: &str) -> Option<(u16, Vec<u8>)> {
        request(self.machine.socket(PORT), "GET", path, b"").map(|(status, _, body)| (status, body))
    }
}

fn url(address: Ipv4Addr) -> String {
    format!("http://{address}:{}", target::PORT)
}

/// Starts a server, a client and two HTTP service instances. Returns the machines and the instances' addresses.
fn cluster() -> ([Machine; 2], [Ipv4Addr; 2]) {
    let server = Machine::agent("m1", &["-server", "-bootstrap"]).started();
    let client = Machine::agent("m2", &["-retry-join", &server.address.to_string()]).started();
    formed(&[&server, &client], 2);
    let instances = [loopback(), loopback()];
    instances.into_iter().for_each(target::serve);
    ([server, client], instances)
}

#[test]
fn traefik_follows_the_catalog_by_blocking_queries() {
    let ([server, client], [one, two]) = cluster();
    let endpoint = format!("--providers.consulCatalog.endpoint.address={}", client.socket(8500));
    let provider = [
        endpoint.as_str(),
        "--providers.consulCatalog.watch=true",
        "--providers.consulCatalog.exposedByDefault=false",
    ];
    let traefik = Traefik::start(&client, &provider);
    let register = |machine: &Machine, id: &str, address: Ipv4Addr| {
        let service = json!({
            "ID": id, "Name": "web", "Address": address.to_string(), "Port": target::PORT,
            "Tags": ["traefik.enable=true", "traefik.http.routers.web.rule=PathPrefix(`/web`)"],
            // Traefik watches the lists of services and of checks, and a second instance changes only the latter.
            "Check": { "TTL": "1h", "Status": "passing" },
        });
        assert!(machine.put("/v1/agent/service/register", &service.to_string()));
    };
    let routes_to = |instances: &[Ipv4Addr]| traefik.routes_to("web@consulcatalog", instances);
    traefik.has_no_route();
    register(&client, "one", one);
    routes_to(&[one]);
    register(&server, "two", two);
    routes_to(&[one, two]);
    for (enable, instances) in [(true, &[two][..]), (false, &[one, two])] {
        assert!(client.put(&format!("/v1/agent/service/maintenance/one?enable={enable}"), ""));
        routes_to(instances);
    }
    assert!(server.put("/v1/agent/service/deregister/two", ""));
    routes_to(&[one]);
    assert!(client.put("/v1/agent/service/deregister/one", ""));
    traefik.has_no_route();
}

#[test]
fn traefik_follows_its_configuration_in_the_kv_store() {
    let ([server, client], [one, two]) = cluster();
    let put = |key: &str, value: &str| assert!(server.put(&format!("/v1/kv/traefik/http/{key}"), value));
    put("services/web/loadbalancer/servers/0/url", &url(one));
    put("routers/web/service", "web");
    put("routers/web/rule", "PathPrefix(`/web`)");
    let traefik =
        Traefik::start(&client, &[&format!("--providers.consul.endpoints={}", client.socket(8500))]);
    traefik.routes_to("web@consul", &[one]);
    put("services/web/loadbalancer/servers/1/url", &url(two));
    traefik.routes_to("web@consul", &[one, two]);
    assert_eq!(server.request("DELETE", "/v1/kv/traefik/http/routers?recurse", b"").unwrap().0, 200);
    traefik.has_no_route();
}

/// Registers a Connect-native service, and starts an HTTPS server for it that requires a certificate of the cluster CA.
fn native_service(machine: &Machine) -> Running {
    let get = |path: &str| eventually(TIMEOUT, path, || machine.get(&format!("/v1/agent/connect/ca/{path}")));
    let (roots, leaf) = (get("roots"), get("leaf/web"));
    for (name, pem) in [
        ("root.pem", &roots["Roots"][0]["RootCert"]),
        ("leaf.pem", &leaf["CertPEM"]),
        ("key.pem", &leaf["PrivateKeyPEM"]),
    ] {
        write(&machine.home().join(name), pem.as_str().unwrap());
    }
    let service = json!({
        "Name": "web", "Port": NATIVE_PORT, "Connect": { "Native": true },
        "Tags": ["traefik.enable=true", "traefik.http.routers.web.rule=PathPrefix(`/web`)"],
    });
    assert!(machine.put("/v1/agent/service/register", &service.to_string()));
    let line = format!(
        "exec openssl s_server -www -accept {} -cert leaf.pem -cert_chain leaf.pem -key key.pem -CAfile root.pem \
         -Verify 2 -verify_return_error >openssl.log 2>&1",
        machine.socket(NATIVE_PORT)
    );
    Running::start("openssl", &mut machine.shell(&line))
}

#[test]
fn traefik_reaches_native_services_of_both_datacenters_with_mutual_tls() {
    let first = datacenters::server("dc1", &[]);
    let second = datacenters::joined("dc2", &first, &["-hcl", r#"primary_datacenter = "dc1""#]);
    eventually(TIMEOUT, "dc2 has the root of dc1", || {
        second.get("/v1/connect/ca/roots")?["Roots"].get(1).cloned()
    });
    let endpoint = format!("--providers.consulCatalog.endpoint.address={}", first.socket(8500));
    let common = [
        endpoint.as_str(),
        "--providers.consulCatalog.connectAware=true",
        "--providers.consulCatalog.connectByDefault=true",
        "--providers.consulCatalog.exposedByDefault=false",
        "--providers.consulCatalog.refreshInterval=200ms",
    ];
    let remote = ["--providers.consulCatalog.endpoint.datacenter=dc2"];
    for (machine, datacenter, flags) in [(&first, "dc1", &remote[..0]), (&second, "dc2", &remote[..])] {
        let _service = native_service(machine);
        let traefik = Traefik::start(machine, &[&common[..], flags].concat());
        // OpenSSL's page shows the client's certificate.
        eventually(TIMEOUT, &format!("the service in {datacenter} accepts Traefik"), || {
            let (_, page) = traefik.get("/web")?;
            String::from_utf8_lossy(&page).contains(&format!("/dc/{datacenter}/svc/traefik")).then_some(())
        });
    }
}
