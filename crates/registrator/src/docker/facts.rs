//! Converts Docker's inspect responses into the model's container [`Facts`].

use std::collections::BTreeMap;

use bollard::models::{
    ContainerInspectResponse, ContainerState, ContainerStateStatusEnum, HealthStatusEnum, ImageInspect,
    NetworkSettings,
};
use corediscover_base::container::facts::{Binding, Facts, Health, HealthStatus, NetworkMode, Port, State};

use super::CONTAINER_MODE_PREFIX;

/// Converts the response to `docker inspect` for a container.
pub(super) fn facts_of(container: ContainerInspectResponse) -> Facts {
    let config = container.config.unwrap_or_default();
    let network = container.network_settings.unwrap_or_default();
    let mode = container.host_config.and_then(|host| host.network_mode).unwrap_or_default();
    let state = container.state.unwrap_or_default();
    Facts {
        id: container.id.unwrap_or_default(),
        name: container.name.unwrap_or_default().trim_start_matches('/').to_owned(),
        image: config.image.unwrap_or_default(),
        image_tags: Vec::new(),
        started_at: state.started_at.clone().unwrap_or_default(),
        health: health_of(&state),
        state: state_of(&state),
        environment: config.env.unwrap_or_default(),
        labels: config.labels.unwrap_or_default().into_iter().collect(),
        exposed: config
            .exposed_ports
            .unwrap_or_default()
            .iter()
            .filter_map(|port| port.parse().ok())
            .collect(),
        addresses: addresses_of(&network),
        cluster_networks: BTreeMap::new(),
        published: published_of(network),
        network: match mode.as_str() {
            "" | "default" | "bridge" => NetworkMode::Bridge,
            "host" => NetworkMode::Host,
            "none" => NetworkMode::None,
            other if other.starts_with(CONTAINER_MODE_PREFIX) => NetworkMode::Container(None),
            name => NetworkMode::Named(name.to_owned()),
        },
    }
}

/// Whether `image`, as written in `docker run`, is the image's id or a prefix of it, rather than a name.
pub(super) fn is_id_of(image: &str, id: &str) -> bool {
    let digits = |text: &str| text.strip_prefix("sha256:").unwrap_or(text).to_owned();
    !digits(image).is_empty() && digits(id).starts_with(&digits(image))
}

/// Returns the image's tags, sorted, or its repository digests if it has no tags.
pub(super) fn names_of(image: ImageInspect) -> Vec<String> {
    let names = |list: Option<Vec<String>>| {
        let mut names = list.unwrap_or_default();
        names.retain(|name| !name.starts_with("<none>"));
        names.sort();
        names
    };
    let tags = names(image.repo_tags);
    if tags.is_empty() { names(image.repo_digests) } else { tags }
}

fn state_of(state: &ContainerState) -> State {
    match state.status {
        Some(ContainerStateStatusEnum::RUNNING) => State::Running,
        Some(ContainerStateStatusEnum::PAUSED) => State::Paused,
        // Only Podman has this state.
        Some(ContainerStateStatusEnum::STOPPING) => State::Stopping,
        // A container with a restart policy is `restarting` between its exit and its next start.
        // In Podman, it is `stopped` between its exit and its cleanup.
        Some(
            ContainerStateStatusEnum::EXITED
            | ContainerStateStatusEnum::STOPPED
            | ContainerStateStatusEnum::DEAD
            | ContainerStateStatusEnum::RESTARTING,
        ) => State::Exited(state.exit_code.unwrap_or_default()),
        _ => State::Away,
    }
}

fn health_of(state: &ContainerState) -> Option<Health> {
    let health = state.health.as_ref()?;
    let status = match health.status? {
        HealthStatusEnum::STARTING => HealthStatus::Starting,
        HealthStatusEnum::HEALTHY => HealthStatus::Healthy,
        HealthStatusEnum::UNHEALTHY => HealthStatus::Unhealthy,
        HealthStatusEnum::EMPTY | HealthStatusEnum::NONE => return None,
    };
    let last = health.log.as_ref().and_then(|log| log.last());
    Some(Health { status, output: last.and_then(|probe| probe.output.clone()).unwrap_or_default() })
}

fn published_of(network: NetworkSettings) -> BTreeMap<Port, Vec<Binding>> {
    let ports = network.ports.unwrap_or_default().into_iter();
    ports
        .filter_map(|(port, bindings)| {
            let bindings = bindings.unwrap_or_default().into_iter().filter_map(|binding| {
                let port = binding.host_port?.parse().ok().filter(|port| *port != 0)?;
                Some(Binding { address: binding.host_ip.unwrap_or_default(), port })
            });
            Some((port.parse().ok()?, bindings.collect()))
        })
        .collect()
}

/// The container's address in each network: IPv4 as in gliderlabs/registrator, or IPv6 if there is no IPv4 address.
fn addresses_of(network: &NetworkSettings) -> BTreeMap<String, String> {
    let networks = network.networks.iter().flatten();
    networks
        .filter_map(|(name, endpoint)| {
            let candidates = [&endpoint.ip_address, &endpoint.global_ipv6_address];
            let address = candidates.into_iter().flatten().find(|address| !address.is_empty())?;
            Some((name.clone(), address.clone()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use corediscover_base::container::facts::{Binding, Facts, HealthStatus, NetworkMode, State};

    use super::{ImageInspect, facts_of, is_id_of, names_of};

    fn read(response: &str) -> Facts {
        facts_of(serde_json::from_slice(response.as_bytes()).unwrap())
    }

    #[test]
    fn parses_inspect_response_of_engine_20_10() {
        let facts = read(include_str!("../../../../tests/fixtures/docker/inspect-engine-20.10.json"));
        assert_eq!(
            (&*facts.name, &*facts.image, facts.state),
            ("fixture", "corediscover-test-web:1", State::Running)
        );
        assert_eq!(facts.network, NetworkMode::Named("cdfix".to_owned()));
        assert_eq!(facts.addresses.keys().collect::<Vec<_>>(), ["cdfix"]);
        assert!(facts.environment.contains(&"SERVICE_NAME=site".to_owned()));
        assert_eq!(facts.labels["SERVICE_TAGS"], "a,b");
        assert_eq!(facts.exposed.iter().map(ToString::to_string).collect::<Vec<_>>(), ["80/tcp", "443/tcp"]);
        let binding = Binding { address: "0.0.0.0".to_owned(), port: 8096 };
        assert_eq!(facts.published[&"80/tcp".parse().unwrap()][0], binding);
        assert!(facts.published[&"443/tcp".parse().unwrap()].is_empty(), "exposed but not published");
        let health = facts.health.unwrap();
        assert_eq!((health.status, &*health.output), (HealthStatus::Healthy, "fine\n"));
    }

    #[test]
    fn reads_addresses_from_networks_for_api_1_52_and_later() {
        let facts =
            read(include_str!("../../../../tests/fixtures/docker/inspect-without-top-level-address.json"));
        assert_eq!((facts.state, facts.health), (State::Paused, None));
        assert_eq!(facts.network, NetworkMode::Bridge);
        assert_eq!(facts.addresses["bridge"], "172.17.0.2");
    }

    #[test]
    fn stopping_podman_container_still_offers_services() {
        let state = read(r#"{"State": {"Status": "stopping"}}"#).state;
        assert!(state == State::Stopping && state.offers_services());
    }

    #[test]
    fn restarting_container_with_nonzero_exit_code_counts_as_failed() {
        for (response, state, is_failure) in [
            (r#"{"State": {"Status": "restarting", "ExitCode": 1}}"#, State::Exited(1), true),
            (r#"{"State": {"Status": "restarting", "ExitCode": 0}}"#, State::Exited(0), false),
            (r#"{"State": {"Status": "created", "ExitCode": 0}}"#, State::Away, false),
        ] {
            let found = read(response).state;
            assert_eq!((found, found.is_failure()), (state, is_failure), "{response}");
        }
    }

    #[test]
    fn an_image_may_be_given_by_its_id() {
        let id = "sha256:2c0fbf93cc0f7ca5";
        for (image, want) in [
            (id, true),
            ("2c0fbf93cc0f", true),
            ("sha256:2c0f", true),
            ("nginx", false),
            ("sha256:latest", false),
            ("nginx@sha256:2c0fbf93cc0f7ca5", false),
            ("", false),
        ] {
            assert_eq!(is_id_of(image, id), want, "{image}");
        }
        let names = |tags: &[&str], digests: &[&str]| {
            let owned = |list: &[&str]| Some(list.iter().map(ToString::to_string).collect());
            names_of(ImageInspect {
                repo_tags: owned(tags),
                repo_digests: owned(digests),
                ..ImageInspect::default()
            })
        };
        assert_eq!(names(&["web:2", "app:1"], &["app@sha256:1"]), ["app:1", "web:2"]);
        assert_eq!(names(&["<none>:<none>"], &["app@sha256:1"]), ["app@sha256:1"]);
        std::assert_matches!(names(&[], &["<none>@<none>"])[..], []);
    }

    #[test]
    fn stopped_container_of_podman_has_exited() {
        let state = serde_json::from_str(r#"{"Status": "stopped", "ExitCode": 3}"#).unwrap();
        std::assert_matches!(super::state_of(&state), super::State::Exited(3));
    }
}
