//! The connection to Docker: lists and inspects containers, and follows events.
//!
//! Events only indicate which containers must be inspected again. Containers whose data cannot be parsed are
//! reported as unreadable, so that their services are left alone.

mod facts;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod lenient;
mod networks;
mod pods;
mod queries;
mod stopping;
mod swarm;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use async_trait::async_trait;
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerInspectResponse, ContainerSummaryStateEnum, EventMessage, ImageInspect};
use bollard::query_parameters::{
    EventsOptionsBuilder, InspectContainerOptions, ListContainersOptionsBuilder,
};
use corediscover_base::container::facts::{Facts, NetworkMode, State, short_id};
use corediscover_host::docker_client;
use corediscover_host::hint::WithHint as _;
use corediscover_registration::network;
use futures_util::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::facts::{facts_of, is_id_of, names_of};
use self::networks::Networks;
use self::pods::{Inspected, PortAssignment, Role};
pub use self::queries::{EngineVersion, a_container, bridge_address, version};
use self::stopping::Signals;
use super::engine::{Engine, Identity, Listing};

/// Default path of the socket in gliderlabs/registrator: `docker run -v /var/run/docker.sock:/tmp/docker.sock`.
const SOCKET_OF_THE_ORIGINAL: &str = "/tmp/docker.sock";
/// The engine's default path of the socket.
pub const SOCKET_DEFAULT: &str = "/var/run/docker.sock";
/// Podman's socket for root. For other users it is under `XDG_RUNTIME_DIR`.
const SOCKET_OF_PODMAN: &str = "/run/podman/podman.sock";
/// Timeout for the start of Docker's response, in seconds. Inspecting is fast, but the engine may be under
/// load.
const TIMEOUT_SECONDS: u64 = 20;
/// Containers inspected at the same time; more would only wait inside the engine.
const INSPECTED_AT_ONCE: usize = 8;
/// Prefix of the network mode `container:<id>`, in which a container shares another container's network.
const CONTAINER_MODE_PREFIX: &str = "container:";
/// The component by which Podman identifies itself in its version.
const PODMAN_COMPONENT: &str = "Podman Engine";

/// A connection to this machine's Docker engine.
pub struct DockerEngine {
    docker: Docker,
    is_podman: bool,
    /// Whether the exposed ports of a pod's member are its own. Podman before 5.3 reports none or all of the pod's.
    reports_exposed_ports: bool,
    cache: Mutex<Cache>,
    networks: Networks,
}

/// Cache of the containers that have had no event since they were inspected.
#[derive(Default)]
struct Cache {
    facts: HashMap<String, Inspected>,
    /// The state of each container in the last list.
    states: HashMap<String, Option<ContainerSummaryStateEnum>>,
    pod_ports: PortAssignment,
    /// Count of events so far, used to detect an event that arrives while a container is being inspected.
    events: u64,
    last_event_nanoseconds: Option<i64>,
    signals: Signals,
}

impl DockerEngine {
    /// Connects to the engine at `host` (in the format of `DOCKER_HOST`). Without `host`, uses the first
    /// socket that exists, trying the paths of gliderlabs/registrator, Docker and Podman in that order.
    ///
    /// # Errors
    /// If no engine responds.
    pub async fn connect(host: Option<&str>) -> anyhow::Result<Self> {
        let host = match host {
            Some(host) if !host.is_empty() => host.to_owned(),
            _ => format!("unix://{}", default_socket().display()),
        };
        let docker = open(&host).await.with_context(|| format!("cannot reach Docker at {host}")).hint(
            "in a container add `-v /var/run/docker.sock:/tmp/docker.sock`, and under SELinux also \
             `--security-opt label=disable`; elsewhere set DOCKER_HOST, or start Podman's socket: \
             `systemctl enable --now podman.socket`",
        )?;
        let version = docker.version().await.context("cannot query Docker's version")?;
        let is_podman =
            version.components.iter().flatten().any(|component| component.name == PODMAN_COMPONENT);
        // Start the first event stream from this moment rather than from when it is opened, because
        // containers are listed before that.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let last_event_nanoseconds = i64::try_from(now.as_nanos()).ok();
        Ok(Self {
            docker,
            is_podman,
            reports_exposed_ports: !is_podman
                || pods::reports_exposed_ports(&version.version.unwrap_or_default()),
            cache: Mutex::new(Cache { last_event_nanoseconds, ..Cache::default() }),
            networks: Networks::default(),
        })
    }

    async fn inspect(&self, id: &str) -> Result<Option<Inspected>, Error> {
        match inspect_container(&self.docker, id).await {
            Ok(container) => Ok(Some(Box::pin(self.facts(container)).await?)),
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn facts(&self, container: ContainerInspectResponse) -> Result<Inspected, Error> {
        if pods::is_infra(&container) {
            return Ok(Inspected::new(facts_of(container), Role::Infra));
        }
        let mode =
            container.host_config.as_ref().and_then(|host| host.network_mode.clone()).unwrap_or_default();
        let image_id = container.image.clone().unwrap_or_default();
        let stop_signal = container.config.as_ref().and_then(|config| config.stop_signal.clone());
        let mut facts = self.facts_with_networks(container).await?;
        let got_stop_signal = self.cache.lock().signals.got_stop_signal(&facts.id, stop_signal.as_deref());
        if got_stop_signal && facts.state == State::Running {
            facts.state = State::Stopping;
        }
        swarm::add_service(&self.docker, &mut facts).await?;
        if is_id_of(&facts.image, &image_id) {
            let tags = self.image(&image_id).await?.map_or_default(names_of);
            // A short name such as `cafe` may happen to be a prefix of the id.
            let is_name =
                tags.iter().any(|tag| tag.rsplit_once(':').is_some_and(|(name, _)| name == facts.image));
            if !is_name {
                facts.image.clear();
                facts.image_tags = tags;
            }
        }
        let mut inspected = match mode.strip_prefix(CONTAINER_MODE_PREFIX) {
            Some(owner) => self.share_network(facts, owner).await?,
            None => Inspected::new(facts, Role::Standalone),
        };
        if matches!(inspected.role, Role::Member(_)) && !self.reports_exposed_ports {
            let ports = self.image(&image_id).await?.and_then(|image| image.config?.exposed_ports);
            inspected.facts.exposed = ports.iter().flatten().filter_map(|port| port.parse().ok()).collect();
        }
        Ok(inspected)
    }

    async fn facts_with_networks(&self, container: ContainerInspectResponse) -> Result<Facts, Error> {
        // The container network does not support Podman.
        if self.is_podman {
            return Ok(facts_of(container));
        }
        self.networks.facts_of(&self.docker, container).await
    }

    /// Completes the facts of a container that uses the network of the container `owner`.
    async fn share_network(&self, mut facts: Facts, owner: &str) -> Result<Inspected, Error> {
        let owner = match inspect_container(&self.docker, owner).await {
            Ok(owner) => owner,
            // The other container is gone, so this one has no network and offers no services.
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => {
                facts.network = NetworkMode::None;
                return Ok(Inspected::new(facts, Role::Standalone));
            }
            Err(error) => return Err(error),
        };
        let is_infra = pods::is_infra(&owner);
        let owner = self.facts_with_networks(owner).await?;
        if let Some(address) = network::default_address(&owner) {
            facts.network = NetworkMode::Container(Some(address.to_owned()));
            facts.addresses = owner.addresses;
            facts.cluster_networks = owner.cluster_networks;
            return Ok(Inspected::new(facts, Role::Standalone));
        }
        let pod_labels = if is_infra { owner.labels.clone() } else { BTreeMap::new() };
        // Docker reports no ports for such a container, which is then registered at the owner's address.
        let has_ports = facts.published.values().any(|bindings| !bindings.is_empty());
        if has_ports || (is_infra && !pods::has_routable_address(&self.docker, &owner).await?) {
            facts.network = owner.network;
            facts.addresses = owner.addresses;
            return Ok(Inspected { facts, role: Role::Member(owner.id), pod_labels });
        }
        let address = owner.addresses.get("bridge").or_else(|| owner.addresses.values().next());
        facts.network = match owner.network {
            mode @ (NetworkMode::None | NetworkMode::Host) => mode,
            // The owner has stopped. Without an address, this container would be registered at the machine's.
            NetworkMode::Named(_) if address.is_none() && !self.is_podman => NetworkMode::None,
            _ => NetworkMode::Container(address.cloned()),
        };
        Ok(Inspected { facts, role: Role::Standalone, pod_labels })
    }

    /// Returns `None` if the image is gone.
    async fn image(&self, id: &str) -> Result<Option<ImageInspect>, Error> {
        match docker_client::inspect_image(&self.docker, id).await {
            Ok(image) => Ok(Some(image)),
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn note_event(&self, event: &EventMessage) {
        let mut cache = self.cache.lock();
        cache.events += 1;
        cache.last_event_nanoseconds = event.time_nano.or(cache.last_event_nanoseconds);
        cache.signals.note(event);
        let actor = event.actor.as_ref();
        let of_network = actor.and_then(|actor| actor.attributes.as_ref()?.get("container"));
        for id in actor.and_then(|actor| actor.id.as_ref()).into_iter().chain(of_network) {
            cache.facts.remove(id);
        }
        // A container that shares another container's network changes with it, but gets no event of its own.
        cache.facts.retain(|_, container| {
            !matches!(container.role, Role::Member(_))
                && !matches!(container.facts.network, NetworkMode::Container(_))
        });
    }
}

async fn inspect_container(docker: &Docker, id: &str) -> Result<ContainerInspectResponse, Error> {
    lenient::container(docker.inspect_container(id, None::<InspectContainerOptions>).await)
}

/// Returns the first well-known socket that exists, or Docker's default path if none does.
fn default_socket() -> PathBuf {
    let of_user = std::env::var_os("XDG_RUNTIME_DIR").map(|dir| Path::new(&dir).join("podman/podman.sock"));
    let of_machine = [SOCKET_OF_THE_ORIGINAL, SOCKET_DEFAULT, SOCKET_OF_PODMAN].map(PathBuf::from);
    let found = of_machine.into_iter().chain(of_user).find(|path| path.exists());
    found.unwrap_or_else(|| PathBuf::from(SOCKET_DEFAULT))
}

/// Creates a client, and checks that the engine responds.
async fn open(host: &str) -> anyhow::Result<Docker> {
    if host.starts_with("tcp://") || host.starts_with("http://") {
        let wants_tls = std::env::var_os("DOCKER_TLS_VERIFY").is_some_and(|value| !value.is_empty());
        anyhow::ensure!(
            !wants_tls,
            "DOCKER_TLS_VERIFY is set, but TLS connections to Docker are not supported"
        );
    } else if !host.starts_with("unix://") {
        anyhow::bail!("use unix:///path/to/socket or tcp://host:port");
    }
    Ok(docker_client::connect(host, TIMEOUT_SECONDS).await?)
}

#[async_trait]
impl Engine for DockerEngine {
    async fn identity(&self) -> anyhow::Result<Identity> {
        let info = lenient::info(self.docker.info().await).context("cannot read Docker's identity")?;
        Ok(Identity { id: info.id.unwrap_or_default(), hostname: info.name.unwrap_or_default() })
    }

    async fn list(&self, with_exited: bool, resync: bool) -> anyhow::Result<Listing> {
        // Podman omits paused and stopping containers unless all are requested.
        let options = ListContainersOptionsBuilder::default().all(with_exited || self.is_podman).build();
        let events = {
            let mut cache = self.cache.lock();
            if resync {
                self.networks.clear();
                cache.facts.clear();
            }
            cache.events
        };
        let listed = lenient::list(self.docker.list_containers(Some(options)).await)
            .context("cannot list the containers")?;
        let states: HashMap<_, _> =
            listed.into_iter().filter_map(|container| Some((container.id?, container.state))).collect();
        let mut containers = Vec::new();
        let mut listing = Listing::default();
        let mut unknown = Vec::new();
        {
            let mut cache = self.cache.lock();
            // Podman sends no event when a container begins to stop, and none at all if journald drops them.
            let earlier = std::mem::replace(&mut cache.states, states.clone());
            cache.facts.retain(|id, _| states.contains_key(id) && states.get(id) == earlier.get(id));
            for id in states.into_keys() {
                match cache.facts.get(&id) {
                    Some(container) => containers.push(container.clone()),
                    None => unknown.push(id),
                }
            }
        }
        let inspections = unknown.into_iter().map(async |id| (self.inspect(&id).await, id));
        let mut inspections = futures_util::stream::iter(inspections).buffer_unordered(INSPECTED_AT_ONCE);
        while let Some((inspected, id)) = inspections.next().await {
            match inspected {
                Ok(Some(container)) => {
                    let mut cache = self.cache.lock();
                    if cache.events == events {
                        cache.facts.insert(id, container.clone());
                    }
                    containers.push(container);
                }
                Ok(None) => {}
                Err(error) => {
                    listing.unreadable.insert(short_id(&id).to_owned(), error.to_string());
                }
            }
        }
        listing.containers = self.cache.lock().pod_ports.assign(containers);
        listing.containers.retain(|facts| with_exited || facts.state.offers_services());
        listing.containers.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(listing)
    }

    async fn follow(&self, wake_up: &Notify) -> anyhow::Result<()> {
        let mut options = EventsOptionsBuilder::default().filters(&HashMap::from([(
            "type".to_owned(),
            vec!["container".to_owned(), "network".to_owned()],
        )]));
        let last = {
            let mut cache = self.cache.lock();
            // Docker remembers only the last 256 events, and none from before its own start.
            cache.facts.clear();
            cache.events += 1;
            cache.last_event_nanoseconds
        };
        if let Some(nanoseconds) = last {
            let since = format!("{}.{:09}", nanoseconds / 1_000_000_000, nanoseconds % 1_000_000_000);
            options = options.since(&since);
        }
        let mut events = self.docker.events(Some(options.build()));
        while let Some(event) = events.next().await {
            let event = match event {
                Ok(event) => event,
                Err(error) => {
                    let mut event = lenient::event(error).context("Docker's event stream failed")?;
                    // bollard ends the stream at such an event, so the next stream must start after it.
                    event.time_nano = event.time_nano.map(|time| time.saturating_add(1));
                    self.note_event(&event);
                    anyhow::bail!("Docker sent an event of an unknown type or scope");
                }
            };
            if is_a_change(event.action.as_deref().unwrap_or_default()) {
                self.note_event(&event);
                wake_up.notify_one();
            }
        }
        anyhow::bail!("Docker closed its event stream")
    }
}

/// Whether an event can affect the registered services. Read-only actions are ignored, as are the `exec_…`
/// events that every HEALTHCHECK run causes.
fn is_a_change(action: &str) -> bool {
    let action = action.split(':').next().unwrap_or(action);
    !matches!(
        action,
        "exec_create"
            | "exec_start"
            | "exec_die"
            | "exec_detach"
            | "attach"
            | "detach"
            | "top"
            | "resize"
            | "copy"
            | "export"
            | "archive-path"
            | "extract-to-dir"
            | "commit"
    )
}

#[cfg(test)]
mod tests {
    use super::is_a_change;

    #[test]
    fn runs_of_a_healthcheck_are_ignored() {
        for action in ["exec_create: /bin/sh -c true", "exec_die", "top", "attach"] {
            assert!(!is_a_change(action), "{action}");
        }
        for action in ["start", "die", "pause", "unpause", "rename", "health_status: healthy", "connect"] {
            assert!(is_a_change(action), "{action}");
        }
    }
}
