//! A mock Docker engine on a Unix socket that keeps its containers in memory, for tests that need more
//! containers than a machine can run.

use std::collections::BTreeMap;
use std::io::{BufReader, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::{Condvar, Mutex};
use serde_json::{Value, json};

use super::agent::read_request;

/// The host name that the engine reports. The registrator may resolve it, and `localhost` needs no DNS server.
pub(crate) const HOSTNAME: &str = "localhost";
/// The first published port.
const FIRST_PORT: u16 = 10_000;

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The name and published port (0 for none) of each running container, by ID.
    containers: BTreeMap<String, (String, u16)>,
    /// Complete responses to inspecting further containers, by ID.
    prepared: BTreeMap<String, Value>,
    is_podman: bool,
    /// The number of ports allocated so far. Container IDs are derived from the ports.
    count: u16,
    /// The events since the last start, with their times.
    events: Vec<(u64, String)>,
    connections: Vec<UnixStream>,
    is_down: bool,
    /// How often the engine was killed.
    deaths: usize,
}

impl State {
    fn publish(&mut self) -> u16 {
        self.count += 1;
        FIRST_PORT + self.count
    }

    fn emit(&mut self, id: &str, action: &str, attributes: &Value) {
        self.emit_as("container", id, action, attributes);
    }

    fn emit_as(&mut self, kind: &str, id: &str, action: &str, attributes: &Value) {
        if self.is_down {
            return;
        }
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos();
        let time = u64::try_from(time).unwrap();
        let actor = json!({ "ID": id, "Attributes": attributes });
        let event = json!({ "Type": kind, "Action": action, "Actor": actor, "timeNano": time });
        self.events.push((time, event.to_string()));
    }
}

/// A mock engine.
pub(crate) struct Engine {
    dir: tempfile::TempDir,
    shared: Arc<Shared>,
}

impl Engine {
    /// Starts an engine without containers.
    pub(crate) fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap())
    }

    /// Starts an engine that identifies itself as Podman.
    pub(crate) fn podman() -> Self {
        let engine = Self::start();
        engine.change(|state| state.is_podman = true);
        engine
    }

    /// Starts an engine whose socket is `docker.sock` in this directory.
    pub(crate) fn start_in(dir: tempfile::TempDir) -> Self {
        let engine = Self { dir, shared: Arc::default() };
        let listener = UnixListener::bind(engine.dir.path().join("docker.sock")).unwrap();
        let shared = Arc::clone(&engine.shared);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let stream = stream.unwrap();
                let mut state = shared.state.lock();
                if state.is_down {
                    continue;
                }
                state.connections.push(stream.try_clone().unwrap());
                drop(state);
                let shared = Arc::clone(&shared);
                // Ends when either side closes the connection.
                std::thread::spawn(move || drop(serve_connection(&stream, &shared)));
            }
        });
        engine
    }

    /// The value for `DOCKER_HOST`.
    pub(crate) fn host(&self) -> String {
        format!("unix://{}/docker.sock", self.dir.path().display())
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let changed = change(&mut self.shared.state.lock());
        self.shared.changed.notify_all();
        changed
    }

    /// Starts a container of the image `web` with one published port; returns its id.
    pub(crate) fn run(&self) -> String {
        self.run_image("web", true)
    }

    /// Starts a container of the image `idle`, which publishes no port; returns its id.
    pub(crate) fn run_idle(&self) -> String {
        self.run_image("idle", false)
    }

    fn run_image(&self, image: &str, publishes: bool) -> String {
        self.change(|state| {
            let port = state.publish();
            let id = format!("{port:012x}{:052x}", 0);
            let published = if publishes { port } else { 0 };
            state.containers.insert(id.clone(), (format!("{image}-{port}"), published));
            state.emit(&id, "start", &json!({}));
            id
        })
    }

    /// Adds or replaces a container, given as the response to inspecting it. Sends no event.
    pub(crate) fn put(&self, container: &Value) {
        let id = container["Id"].as_str().unwrap().to_owned();
        self.change(|state| drop(state.prepared.insert(id, container.clone())));
    }

    /// Sends an event whose type is `kind`.
    pub(crate) fn send_event(&self, kind: &str, id: &str, action: &str) {
        self.change(|state| state.emit_as(kind, id, action, &json!({})));
    }

    /// Kills a container, which is then removed.
    pub(crate) fn kill(&self, id: &str) {
        self.change(|state| {
            state.containers.remove(id);
            state.prepared.remove(id);
            state.emit(id, "die", &json!({}));
        });
    }

    /// Restarts a container, which gets a new published port.
    pub(crate) fn restart(&self, id: &str) {
        self.change(|state| {
            let port = state.publish();
            state.containers.get_mut(id).unwrap().1 = port;
            state.emit(id, "die", &json!({}));
            state.emit(id, "start", &json!({}));
        });
    }

    /// Sends a signal to a container, which keeps running.
    pub(crate) fn signal(&self, id: &str, signal: i32) {
        self.change(|state| state.emit(id, "kill", &json!({ "signal": signal.to_string() })));
    }

    /// Ids of the running containers.
    pub(crate) fn running(&self) -> Vec<String> {
        self.shared.state.lock().containers.keys().cloned().collect()
    }

    /// The ids of the services that should be registered, with their ports.
    pub(crate) fn services(&self) -> BTreeMap<String, u16> {
        let state = self.shared.state.lock();
        let services = state.containers.values().filter(|(_, port)| *port != 0);
        services.map(|(name, port)| (format!("{HOSTNAME}:{name}:80"), *port)).collect()
    }

    /// The id of a container's service.
    pub(crate) fn service_of(&self, id: &str) -> String {
        format!("{HOSTNAME}:{}:80", self.shared.state.lock().containers[id].0)
    }

    /// Closes all connections and refuses new ones. The containers keep running.
    pub(crate) fn die(&self) {
        self.change(|state| {
            state.is_down = true;
            state.deaths += 1;
            state.events.clear();
            for connection in state.connections.drain(..) {
                // Fails if the other side has already closed it.
                drop(connection.shutdown(Shutdown::Both));
            }
        });
    }

    /// Accepts connections again.
    pub(crate) fn come_back(&self) {
        self.change(|state| state.is_down = false);
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.die();
    }
}

/// Serves the requests on one connection until it is closed.
fn serve_connection(mut stream: &UnixStream, shared: &Shared) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    while let Some((request, _)) = read_request(&mut reader) {
        let (path, query) = request.split_once('?').unwrap_or((request.as_str(), ""));
        let parts: Vec<&str> = path.split('/').skip(1).filter(|part| !part.starts_with("v1.")).collect();
        if parts[..] == ["events"] {
            return stream_events(stream, query, shared);
        }
        let (code, answer) = answer(&parts, query, &shared.state.lock());
        let text = answer.to_string();
        let head = format!(
            "HTTP/1.1 {code} X\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            text.len()
        );
        stream.write_all((head + &text).as_bytes())?;
    }
    Ok(())
}

fn answer(parts: &[&str], query: &str, state: &State) -> (u16, Value) {
    match parts {
        ["version"] if state.is_podman => {
            let components = json!([{ "Name": "Podman Engine", "Version": "5.4.2" }]);
            (200, json!({ "Version": "5.4.2", "ApiVersion": "1.41", "Components": components }))
        }
        ["version"] => (200, json!({ "Version": "28.0.0", "ApiVersion": "1.44" })),
        ["info"] => (200, json!({ "ID": "MOCK", "Name": HOSTNAME })),
        ["containers", "json"] => {
            let prepared = state
                .prepared
                .iter()
                .filter(|(_, container)| {
                    query.contains("all=true") || container["State"]["Status"] == "running"
                })
                .map(|(id, container)| json!({ "Id": id, "State": container["State"]["Status"] }));
            let running = state.containers.keys().map(|id| json!({ "Id": id }));
            (200, running.chain(prepared).collect::<Vec<_>>().into())
        }
        ["containers", id, "json"] if state.prepared.contains_key(*id) => (200, state.prepared[*id].clone()),
        ["containers", id, "json"] => match state.containers.get(*id) {
            Some((name, port)) => (200, inspected(id, name, *port)),
            None => (404, json!({ "message": format!("No such container: {id}") })),
        },
        _ => (404, json!({ "message": "page not found" })),
    }
}

fn inspected(id: &str, name: &str, port: u16) -> Value {
    let image = name.split('-').next().unwrap();
    let ports = match port {
        0 => json!({}),
        port => json!({ "80/tcp": [{ "HostIp": "0.0.0.0", "HostPort": port.to_string() }] }),
    };
    json!({
        "Id": id,
        "Created": "2026-11-20T09:53:04.748952101Z",
        "Name": format!("/{name}"),
        "Image": "sha256:2c0fbf93cc0f7ca5",
        "State": { "Status": "running", "StartedAt": "2026-11-20T09:53:05Z" },
        "Config": { "Image": format!("{image}:1") },
        "HostConfig": { "NetworkMode": "bridge" },
        "NetworkSettings": { "Ports": ports },
    })
}

/// Streams events, starting at the query's `since` time, until the engine is killed.
fn stream_events(mut stream: &UnixStream, query: &str, shared: &Shared) -> std::io::Result<()> {
    stream.write_all(
        b"HTTP/1.1 200 X\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n",
    )?;
    let since = query.split('&').find_map(|pair| pair.strip_prefix("since="));
    // Seconds and nine digits of nanoseconds.
    let since: u64 = since.map_or(0, |time| time.replace('.', "").parse().unwrap());
    let (mut next, deaths) = {
        let state = shared.state.lock();
        (state.events.partition_point(|(time, _)| *time < since), state.deaths)
    };
    loop {
        let news: String = {
            let mut state = shared.state.lock();
            while state.deaths == deaths && state.events.len() == next {
                shared.changed.wait(&mut state);
            }
            if state.deaths != deaths {
                return Ok(());
            }
            let chunks = state.events[next..].iter();
            let chunks = chunks.map(|(_, event)| format!("{:x}\r\n{event}\n\r\n", event.len() + 1)).collect();
            next = state.events.len();
            chunks
        };
        stream.write_all(news.as_bytes())?;
    }
}
