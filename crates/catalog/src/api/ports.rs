//! Decodes a service's `Port`, and the named `Ports` of Consul 1.22.
//!
//! A service has one port here. Each named port is kept as the tagged address `port_NAME`, which earlier releases and
//! older versions of Consul can store too.

use std::collections::BTreeMap;

use super::ApiError;
use super::service_definition::{decode_tagged_addresses, port};
use crate::encoding::fields::{Fields, Table};
use crate::state::ServiceAddress;

/// The fields of an element of `Ports`.
pub const NAMED_PORT: Table =
    Table { type_name: "structs.ServicePort", names: &["Name", "Port", "Default"], aliases: &[] };

/// Each named port repeats the service's address.
const PORTS_MAX: usize = 64;
/// The longest DNS name.
const ADDRESS_BYTES_MAX: usize = 255;

/// Returns the port and the tagged addresses of a service. `Port` takes precedence over the default in `Ports`.
pub(super) fn decode_ports(fields: &Fields<'_>) -> Result<(u16, BTreeMap<String, ServiceAddress>), ApiError> {
    let refuse = |text: &str| Err(ApiError::Invalid(format!("Invalid Ports: {text}")));
    let (single, mut tagged) = (port(fields.integer("Port")?)?, decode_tagged_addresses(fields)?);
    let list = fields.list("Ports", "structs.ServicePorts")?;
    if list.is_empty() {
        return Ok((single, tagged));
    }
    let address = fields.text("Address")?;
    if list.len() > PORTS_MAX || address.len() > ADDRESS_BYTES_MAX {
        return refuse(&format!(
            "the limits are {PORTS_MAX} ports, and an address of {ADDRESS_BYTES_MAX} bytes"
        ));
    }
    let (mut named, mut defaults) = (BTreeMap::new(), Vec::new());
    for entry in list {
        let entry = NAMED_PORT.take(entry)?;
        let (name, port) = (entry.text("Name")?, port(entry.integer("Port")?)?);
        let earlier = named.insert(format!("port_{name}"), ServiceAddress { address: address.clone(), port });
        if name.is_empty() || port == 0 || earlier.is_some() {
            return refuse("each port needs a unique Name and a Port");
        }
        if entry.boolean("Default")? {
            defaults.push(port);
        }
    }
    tagged.extend(named);
    match (single, &defaults[..]) {
        (0, [default]) => Ok((*default, tagged)),
        (0, _) => refuse("set Default on exactly one port"),
        _ => Ok((single, tagged)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::api::decode_service;

    #[test]
    fn ambiguous_ports_are_refused() {
        let port = |name, default| json!({ "Name": name, "Port": 80, "Default": default });
        for (ports, cause) in [
            (vec![port("a", false)], "exactly one"),
            (vec![port("a", true), port("b", true)], "exactly one"),
            (vec![port("a", true), port("a", false)], "unique Name"),
            (vec![port("a", false); 65], "64 ports"),
        ] {
            let error = decode_service(&json!({ "Name": "web", "Ports": ports })).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
