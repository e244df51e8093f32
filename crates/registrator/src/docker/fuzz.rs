//! Fuzz target for `corediscover::fuzz`: treats arbitrary bytes as a Docker response and as a unit that
//! declares services.

use std::hint::black_box;

use bollard::errors::Error;
use bollard::models::{ContainerInspectResponse, EventMessage, ImageInspect, Service};
use corediscover_base::container::facts::Facts;
use corediscover_base::container::unit;
use corediscover_registration::{Rules, naming};

use super::facts::{facts_of, names_of};
use super::stopping::Signals;
use super::{is_a_change, lenient, pods, swarm};

/// Parses the bytes as every kind of response, and derives the services of the container that they describe.
pub fn containers(bytes: &[u8]) {
    let mut signals = Signals::default();
    if let Ok(event) = serde_json::from_slice::<EventMessage>(bytes) {
        black_box(is_a_change(event.action.as_deref().unwrap_or_default()));
        signals.note(&event);
    }
    if let Ok(image) = serde_json::from_slice::<ImageInspect>(bytes) {
        black_box(names_of(image));
    }
    let response = serde_json::from_slice::<ContainerInspectResponse>(bytes).map_err(|error| {
        let contents = String::from_utf8_lossy(bytes).into_owned();
        Error::JsonDataError { message: error.to_string(), contents, column: error.column() }
    });
    if let Ok(container) = lenient::container(response) {
        black_box(pods::is_infra(&container));
        let stop_signal = container.config.as_ref().and_then(|config| config.stop_signal.clone());
        let mut facts = facts_of(container);
        black_box(signals.got_stop_signal(&facts.id, stop_signal.as_deref()));
        if let Ok(service) = serde_json::from_slice::<Service>(bytes) {
            swarm::add(service, &mut facts);
        }
        register(facts);
    }
    if let Ok(text) = std::str::from_utf8(bytes) {
        register(unit::read("web@1.service", &[text]).0);
    }
}

fn register(facts: Facts) {
    let rules =
        Rules { hostname: "m1".to_owned(), machine_address: Some("10.0.0.1".to_owned()), ..Rules::default() };
    for (id, wanted) in naming::wanted(&[facts], &rules).0 {
        assert_eq!(id, wanted.service.id);
        assert!(serde_json::to_vec(&wanted.body()).is_ok(), "the registration can be serialised");
        black_box(wanted.health_report());
    }
}
