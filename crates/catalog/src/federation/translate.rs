//! Replaces the addresses in another datacenter's JSON response with WAN addresses (`translate_wan_addrs`).

use serde_json::{Map, Value};

/// The tagged addresses for other datacenters, in order of precedence.
pub(super) const WAN_TAGS: [&str; 3] = ["wan", "wan_ipv4", "wan_ipv6"];

/// Translates every node and service in a response. Users' metadata cannot be mistaken for one, because its
/// values are strings.
pub fn translate_json(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(translate_json),
        Value::Object(fields) => {
            translate_fields(fields, "TaggedAddresses", "Address", "Port");
            translate_fields(fields, "ServiceTaggedAddresses", "ServiceAddress", "ServicePort");
            fields.values_mut().for_each(translate_json);
        }
        _ => {}
    }
}

fn translate_fields(fields: &mut Map<String, Value>, tagged: &str, address: &str, port: &str) {
    let wan = WAN_TAGS.iter().find_map(|tag| fields.get(tagged)?.get(tag).filter(|wan| *wan != ""));
    let Some(wan) = wan.cloned() else { return };
    // A node's tagged address is a string, and a service's is an object.
    if let Some(text) = wan.as_str().or(wan["Address"].as_str()).filter(|text| !text.is_empty()) {
        fields.insert(address.to_owned(), text.into());
    }
    if let Some(number) = wan["Port"].as_u64().filter(|number| *number != 0) {
        fields.insert(port.to_owned(), number.into());
    }
}
