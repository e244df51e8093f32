//! Decodes the JSON files in which a Consul agent stores the registrations made through its API.

use corediscover_catalog::api::check_definition::CHECK;
use corediscover_catalog::api::{decode_check, decode_service};
use corediscover_catalog::health::is_maintenance;
use corediscover_catalog::sync::{CheckRegistration, ServiceRegistration};
use serde_json::Value;

use super::nodes::{SERVICE_FIELDS, check_kind};
use super::unknown;
use super::values::{check_scope_of, only};

/// The content of a file in `checks`.
#[derive(Debug)]
pub enum StoredCheck {
    Registered(Box<CheckRegistration>),
    /// Maintenance of a service, or of the node if `service_id` is empty.
    Maintenance {
        service_id: String,
        reason: String,
    },
}

/// Decodes a file in `services`.
pub fn service(file: &Value) -> Result<ServiceRegistration, String> {
    let row = &file["Service"];
    check_kind(row)?;
    let mut definition = only(row, &SERVICE_FIELDS);
    // A sidecar has its own file, which is reported as unsupported.
    definition["Connect"] = only(&row["Connect"], &["Native"]);
    definition["Name"] = definition.as_object_mut().and_then(|fields| fields.remove("Service")).into();
    definition["Token"] = file["Token"].clone();
    decode_service(&definition).map_err(|error| error.to_string())
}

/// Describes the data in a file of either directory that is dropped or changed.
pub fn warnings(file: &Value) -> Vec<String> {
    [unknown::of_service(&file["Service"]), unknown::fields("check", &file["ChkType"], &[CHECK.names])]
        .concat()
}

/// Decodes a file in `checks`.
pub fn check(file: &Value) -> Result<StoredCheck, String> {
    let row = &file["Check"];
    check_scope_of(row)?;
    let text = |name: &str| row[name].as_str().unwrap_or_default().to_owned();
    if is_maintenance(&text("CheckID")) {
        return Ok(StoredCheck::Maintenance { service_id: text("ServiceID"), reason: text("Notes") });
    }
    // As in Consul, the check starts as critical, whatever status it was registered with.
    let mut definition = only(&file["ChkType"], CHECK.names);
    definition["Status"] = Value::Null;
    for name in ["CheckID", "Name", "Notes", "ServiceID"] {
        definition[name] = row[name].clone();
    }
    definition["Token"] = file["Token"].clone();
    Ok(StoredCheck::Registered(Box::new(decode_check(&definition).map_err(|error| error.to_string())?)))
}
