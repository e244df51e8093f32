//! Reads the responses that bollard rejects.
//!
//! bollard's enums have only Docker's values, so one unknown word makes a whole response unreadable. Podman
//! has more states, such as `initialized`. bollard returns the rejected body, and these
//! functions read the fields that corediscover uses from it.

use bollard::errors::Error;
use bollard::models::{
    ContainerInspectResponse, ContainerStateStatusEnum, ContainerSummary, ContainerSummaryStateEnum,
    EventMessage, HealthStatusEnum, SystemInfo,
};
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;

type Response<T> = Result<T, Error>;

/// Reads the response to inspecting a container.
pub(super) fn container(response: Response<ContainerInspectResponse>) -> Response<ContainerInspectResponse> {
    response.or_else(|error| {
        reread(error, |body| {
            let used =
                ["Id", "Name", "Path", "Args", "Image", "State", "Config", "HostConfig", "NetworkSettings"];
            keep(body, &used);
            if let Some(host) = body.get_mut("HostConfig") {
                keep(host, &["NetworkMode", "Dns", "CgroupParent"]);
            }
            if let Some(state) = body.get_mut("State") {
                translate_state(state);
            }
        })
    })
}

/// Reads the IDs and states from a list of containers. Unknown states are left out.
pub(super) fn list(response: Response<Vec<ContainerSummary>>) -> Response<Vec<ContainerSummary>> {
    response.or_else(|error| {
        reread(error, |body| {
            for container in body.as_array_mut().into_iter().flatten() {
                let is_known = ContainerSummaryStateEnum::deserialize(&container["State"]).is_ok();
                let used: &[&str] = if is_known { &["Id", "State"] } else { &["Id"] };
                keep(container, used);
            }
        })
    })
}

/// Reads the engine's ID and host name.
pub(super) fn info(response: Response<SystemInfo>) -> Response<SystemInfo> {
    response.or_else(|error| reread(error, |body| keep(body, &["ID", "Name"])))
}

/// Reads a network's name and labels.
pub(super) fn network<T: DeserializeOwned>(response: Response<T>) -> Response<T> {
    response.or_else(|error| reread(error, |body| keep(body, &["Name", "Labels"])))
}

/// Reads the event that ended an event stream with `error`.
pub(super) fn event(error: Error) -> Response<EventMessage> {
    reread(error, |body| keep(body, &["Action", "Actor", "timeNano"]))
}

/// Parses the rejected body again after `repair` has changed it. Returns `error` if that fails too.
fn reread<T: DeserializeOwned>(error: Error, repair: impl FnOnce(&mut Value)) -> Response<T> {
    let Error::JsonDataError { contents, .. } = &error else { return Err(error) };
    // In a stream, the events that have arrived together with the rejected one follow it.
    let first = serde_json::Deserializer::from_str(contents).into_iter::<Value>().next();
    let Some(Ok(mut body)) = first else { return Err(error) };
    repair(&mut body);
    serde_json::from_value(body).map_err(|_| error)
}

fn keep(object: &mut Value, fields: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|field, _| fields.contains(&field.as_str()));
    }
}

/// Replaces an unknown status and an unknown health status with the closest ones that Docker has.
fn translate_state(state: &mut Value) {
    let closest = if state["Paused"] == true {
        "paused"
    } else if state["Running"] == true {
        "running"
    } else {
        "created"
    };
    if let Some(status) = state.get_mut("Status")
        && ContainerStateStatusEnum::deserialize(&*status).is_err()
    {
        *status = closest.into();
    }
    // `starting` keeps the container out of DNS until a probe succeeds.
    if let Some(status) = state.pointer_mut("/Health/Status")
        && HealthStatusEnum::deserialize(&*status).is_err()
    {
        *status = "starting".into();
    }
}

#[cfg(test)]
mod tests {
    use bollard::errors::Error;

    #[test]
    fn rejected_event_is_read_although_others_follow_it() {
        let contents =
            "\n{\"Type\": \"pod\", \"Action\": \"start\"}\n{\"Action\": \"die\"}\n{\"Act".to_owned();
        let event = super::event(Error::JsonDataError { message: String::new(), contents, column: 0 });
        assert_eq!(event.unwrap().action.as_deref(), Some("start"));
    }
}
