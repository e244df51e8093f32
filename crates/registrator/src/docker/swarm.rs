//! Adds Swarm's information about a container: the labels of its service (`deploy.labels` in a stack file),
//! and the ports that the routing mesh publishes on every machine.

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{EndpointPortConfig, EndpointPortConfigPublishModeEnum, Service};
use bollard::query_parameters::InspectServiceOptions;
use corediscover_base::container::facts::{Binding, Facts, Port};

/// The container label that holds the id of its Swarm service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.id";

/// Adds the service's labels and ports to a container that belongs to a Swarm service. Only managers have
/// this information; on other nodes nothing is added.
pub(super) async fn add_service(docker: &Docker, facts: &mut Facts) -> Result<(), Error> {
    // An image can set the label too, and its value becomes part of a request's path.
    let is_id = |id: &&String| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let Some(id) = facts.labels.get(SERVICE_LABEL).filter(is_id) else { return Ok(()) };
    let response = docker.inspect_service(id, None::<InspectServiceOptions>).await;
    match response {
        Ok(service) => {
            if is_task_of(&service, &facts.name) {
                add(service, facts);
            }
            Ok(())
        }
        // The service is gone (404), or this engine is not in a swarm (406) or is a worker (503).
        Err(Error::DockerResponseServerError { status_code: 404 | 406 | 503, .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Swarm names a task's container `SERVICE.SLOT.TASK`. An image cannot choose its container's name, so it cannot
/// claim the ports and labels of another service.
fn is_task_of(service: &Service, container: &str) -> bool {
    let name = service.spec.as_ref().and_then(|spec| spec.name.as_deref());
    name.and_then(|name| container.strip_prefix(name)).is_some_and(|rest| rest.starts_with('.'))
}

pub(super) fn add(service: Service, facts: &mut Facts) {
    for (key, value) in service.spec.and_then(|spec| spec.labels).unwrap_or_default() {
        // The container's own labels are more specific.
        facts.labels.entry(key).or_insert(value);
    }
    for port in service.endpoint.and_then(|endpoint| endpoint.ports).unwrap_or_default() {
        let Some((port, binding)) = meshed(&port) else { continue };
        let bindings = facts.published.entry(port).or_default();
        if bindings.is_empty() {
            bindings.push(binding);
        }
    }
}

/// Returns the container port and its routing mesh binding, or `None` if the mesh does not publish the port.
fn meshed(config: &EndpointPortConfig) -> Option<(Port, Binding)> {
    if config.publish_mode == Some(EndpointPortConfigPublishModeEnum::HOST) {
        return None;
    }
    let protocol = config.protocol.map_or_else(|| "tcp".to_owned(), |protocol| protocol.to_string());
    let port = format!("{}/{protocol}", config.target_port?).parse().ok()?;
    let published = u16::try_from(config.published_port?).ok().filter(|port| *port != 0)?;
    Some((port, Binding { address: String::new(), port: published }))
}

#[cfg(test)]
mod tests {
    use super::{Binding, Facts, add, is_task_of};

    #[test]
    fn only_containers_that_swarm_named_belong_to_a_service() {
        let service = serde_json::from_str(r#"{ "Spec": { "Name": "shop" } }"#).unwrap();
        assert_eq!(
            ["shop.1.x7", "shop2.1.x7", "app"].map(|name| is_task_of(&service, name)),
            [true, false, false]
        );
    }

    #[test]
    fn adds_service_labels_and_routing_mesh_ports() {
        let service = r#"{
            "Spec": { "Labels": { "SERVICE_NAME": "shop", "SERVICE_TAGS": "of-service" } },
            "Endpoint": { "Ports": [
                { "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress" },
                { "Protocol": "tcp", "TargetPort": 81, "PublishedPort": 8081, "PublishMode": "host" }
            ] }
        }"#;
        let port = |text: &str| text.parse().unwrap();
        let mut facts = Facts {
            labels: [("SERVICE_TAGS".to_owned(), "own".to_owned())].into(),
            published: [(port("80/tcp"), Vec::new()), (port("81/tcp"), Vec::new())].into(),
            ..Facts::default()
        };
        add(serde_json::from_slice(service.as_bytes()).unwrap(), &mut facts);
        assert_eq!((&*facts.labels["SERVICE_NAME"], &*facts.labels["SERVICE_TAGS"]), ("shop", "own"));
        assert_eq!(facts.published[&port("80/tcp")], [Binding { address: String::new(), port: 8080 }]);
        assert!(
            facts.published[&port("81/tcp")].is_empty(),
            "host-mode ports come from the container's own binding"
        );
    }
}
