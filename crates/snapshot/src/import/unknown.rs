//! Finds the data in Consul's rows that an import drops or changes, so that it can be reported.

use corediscover_base::version::CONSUL_VERSION;
use corediscover_catalog::encoding::fields::is_zero;
use corediscover_catalog::state::CONSUL_SERVICE;
use serde_json::Value;

use super::nodes::SERVICE_FIELDS;

/// Fields that every cluster derives for itself, and those that `check_scope` examines.
const COMMON: [&str; 6] = ["CreateIndex", "ModifyIndex", "Hash", "Namespace", "Partition", "PeerName"];

pub(super) fn is_known(field: &str, known: &[&[&str]]) -> bool {
    COMMON.contains(&field) || known.iter().any(|names| names.contains(&field))
}

/// Returns a message for each field of `row` that has a value and is not in `known`.
pub(super) fn fields(noun: &str, row: &Value, known: &[&[&str]]) -> Vec<String> {
    let all = row.as_object().into_iter().flatten();
    all.filter(|(name, value)| !is_known(name, known) && !is_zero(value))
        .map(|(name, _)| format!("the {noun} field {name:?} is not supported, so its value is dropped"))
        .collect()
}

pub(super) fn of_service(row: &Value) -> Vec<String> {
    let mut messages = fields("service", row, &[&SERVICE_FIELDS, &["Kind", "LocallyRegisteredAsSidecar"]]);
    if !is_zero(&row["Ports"]) {
        messages.push(
            "DNS serves only the default port of \"Ports\"; each port is kept as the tagged address port_NAME".to_owned(),
        );
    }
    messages
}

/// Returns a message if this is the service of a Consul server whose release is later than the one that we implement.
pub(super) fn newer_release(service: &Value) -> Option<String> {
    let release = |version: &str| {
        let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
        Some((numbers.next()??, numbers.next()??))
    };
    let found = service["Meta"]["version"].as_str().filter(|_| service["Service"] == CONSUL_SERVICE)?;
    let (major, minor) = release(CONSUL_VERSION)?;
    (release(found)? > (major, minor)).then(|| {
        format!("Consul {found} is newer than {major}.{minor}, so check that you use none of the features added since")
    })
}
