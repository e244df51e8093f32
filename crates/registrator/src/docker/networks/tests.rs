//! Tests the recognition of networks against a mock of Docker's API.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use corediscover_registration::{Rules, read};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{DockerEngine, Engine as _};

const PRIVATE: &str = "10.188.32.2:80 no-proxy";
const PUBLIC: &str = "10.0.0.1:8080 ";

struct Mock {
    /// The status and body, by the end of the request's path.
    responses: Arc<Mutex<HashMap<&'static str, (u16, Value)>>>,
    engine: DockerEngine,
    _directory: tempfile::TempDir,
}

impl Mock {
    /// Starts an engine with the container `web` in the cluster's network `front`, whose ID is `f1`.
    async fn start() -> Self {
        let network = |name| (200, json!({ "Name": name, "Labels": { "corediscover.network": name } }));
        let responses = Arc::new(Mutex::new(HashMap::from([
            ("/version", (200, json!({ "ApiVersion": "1.41" }))),
            ("/containers/json", (200, json!([{ "Id": "web" }]))),
            ("/web/json", (200, container("front", &["front"]))),
            ("/networks/f1", network("front")),
            ("/networks/front", network("front")),
            ("/networks/b1", network("back")),
        ])));
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("docker.sock");
        let (listener, shared) = (UnixListener::bind(&socket).unwrap(), Arc::clone(&responses));
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let path = head.split([' ', '?']).nth(1).unwrap();
                let responses = shared.lock();
                let (_, (status, body)) = responses.iter().find(|(end, _)| path.ends_with(*end)).expect(path);
                write!(stream, "HTTP/1.1 {status} Mock\r\nConnection: close\r\n\r\n{body}").unwrap();
            }
        });
        let engine = DockerEngine::connect(Some(&format!("unix://{}", socket.display()))).await.unwrap();
        Self { responses, engine, _directory: directory }
    }

    fn respond(&self, path: &'static str, status: u16, body: Value) {
        self.responses.lock().insert(path, (status, body));
    }

    /// Replaces the container, with the event of `docker network connect` or `disconnect`.
    fn reconnect(&self, container: Value) {
        self.respond("/web/json", 200, container);
        let event =
            json!({ "Type": "network", "Actor": { "ID": "f1", "Attributes": { "container": "web" } } });
        self.engine.note_event(&serde_json::from_value(event).unwrap());
    }

    /// The address, port and tags of each service, or `None` if a container is unreadable.
    async fn services(&self) -> Option<String> {
        let rules = Rules { forced_address: Some("10.0.0.1".to_owned()), ..Rules::default() };
        let listing = self.engine.list(false, false).await.unwrap();
        let desired = listing.containers.iter().flat_map(|facts| read(facts, &rules).services);
        let lines: Vec<String> = desired
            .map(|desired| desired.service)
            .map(|service| format!("{}:{} {}", service.address, service.port, service.tags.join(",")))
            .collect();
        listing.unreadable.is_empty().then(|| lines.join("\n"))
    }
}

/// A container that publishes its port while it is in any network.
fn container(mode: &str, networks: &[&str]) -> Value {
    let endpoints = json!({
        "bridge": { "NetworkID": "d1", "IPAddress": "172.17.0.2" },
        "front": { "NetworkID": "f1", "IPAddress": "10.188.32.2" },
        "back": { "NetworkID": "b1", "IPAddress": "10.188.64.2" },
    });
    let networks: HashMap<_, _> = networks.iter().map(|name| (name, &endpoints[name])).collect();
    let ports = (!networks.is_empty()).then(|| json!({ "80/tcp": [{ "HostPort": "8080" }] }));
    json!({
        "Id": "web",
        "State": { "Status": "running" },
        "Config": { "Image": "web", "ExposedPorts": { "80/tcp": {} } },
        "HostConfig": { "NetworkMode": mode },
        "NetworkSettings": { "Networks": networks, "Ports": ports },
    })
}

#[tokio::test]
async fn registration_follows_connect_and_disconnect() {
    let mock = Mock::start().await;
    for (mode, networks, expected) in [
        ("default", &["bridge"][..], PUBLIC),
        ("default", &["bridge", "front"], PRIVATE),
        ("default", &["bridge"], PUBLIC),
        ("f1", &["back", "front"], PRIVATE),
        ("front", &["back"], "10.188.64.2:80 no-proxy"),
        ("front", &[], ""),
    ] {
        mock.reconnect(container(mode, networks));
        assert_eq!(mock.services().await.unwrap(), expected, "{mode} {networks:?}");
    }
}

#[tokio::test]
async fn container_that_shares_a_members_network_is_private_too() {
    let mock = Mock::start().await;
    mock.respond("/owner/json", 200, container("front", &["back", "bridge", "front"]));
    mock.reconnect(container("container:owner", &[]));
    assert_eq!(mock.services().await.unwrap(), PRIVATE);
}

#[tokio::test]
async fn failed_lookup_delays_the_registration() {
    let mock = Mock::start().await;
    let (_, network) = mock.responses.lock()["/networks/f1"].clone();
    for (status, message) in [(500, "busy"), (404, "network f1 not found")] {
        mock.respond("/networks/f1", status, json!({ "message": message }));
        assert_eq!(mock.services().await, None, "{status}");
    }
    mock.respond("/networks/f1", 200, network);
    assert_eq!(mock.services().await.unwrap(), PRIVATE);
}

#[tokio::test]
async fn unlabelled_and_denied_networks_are_ordinary() {
    for (status, body) in
        [(200, json!({ "Name": "front" })), (403, json!("Forbidden")), (404, json!("No route"))]
    {
        let mock = Mock::start().await;
        mock.respond("/networks/f1", status, body);
        assert_eq!(mock.services().await.unwrap(), PUBLIC, "{status}");
    }
}
