//! Copies the services and checks in a Consul agent's data directory into our store.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use corediscover_base::secret::Secret;
use corediscover_catalog::state::Status;
use corediscover_host::files::read_at_most;
use corediscover_snapshot::import::agent_files::{self, StoredCheck};
use serde_json::Value;

use super::store::{CheckOrigin, CheckRecord, ServiceRecord, StateRecord, Store};
use super::{CHECKS_DIR, SERVICES_DIR, check_id_of};

const FILE_BYTES_MAX: u64 = 4 << 20;

/// Reads Consul's files in `consul`, and writes ours to the directory `own`.
pub fn import_from_consul(consul: &Path, own: &Path) -> anyhow::Result<()> {
    let services = read_all(&consul.join("services"), agent_files::service)?;
    let checks = read_all(&consul.join("checks"), agent_files::check)?;
    let states = read_all(&consul.join("checks/state"), state)?;
    tracing::info!(services = services.len(), checks = checks.len(), "importing Consul's registrations");
    set_aside_earlier(own)?;
    let (store, _) = Store::open(own)?;
    let mut records = BTreeMap::new();
    for registration in services {
        let record = record_of(&mut records, &registration.service.id);
        (record.service, record.token) = (Some(registration.service), registration.token);
    }
    for check in checks {
        let (service_id, check) = match check {
            StoredCheck::Registered(check) => (check.service_id.clone(), CheckOrigin::Registered(check)),
            StoredCheck::Maintenance { service_id, reason } => {
                (service_id.clone(), CheckOrigin::Maintenance { service_id, reason })
            }
        };
        if service_id.is_empty() {
            store.put_check(&check_id_of(&check), Some(&CheckRecord { check }))?;
        } else {
            record_of(&mut records, &service_id).checks.push(check);
        }
    }
    records.values().try_for_each(|record| store.put_service(record))?;
    store.put_states(&states)
}

/// After a machine has gone back to Consul, our records may describe services or a maintenance that have ended.
fn set_aside_earlier(own: &Path) -> anyhow::Result<()> {
    let suffix = format!("before-{}", jiff::Timestamp::now().as_nanosecond());
    for path in [SERVICES_DIR, CHECKS_DIR].map(|name| own.join(name)).iter().filter(|path| path.exists()) {
        let aside = path.with_extension(&suffix);
        std::fs::rename(path, &aside).with_context(|| format!("cannot move {}", path.display()))?;
        tracing::warn!(
            "Consul has run here since the last import; moved earlier registrations to {}",
            aside.display()
        );
    }
    Ok(())
}

fn record_of<'a>(records: &'a mut BTreeMap<String, ServiceRecord>, id: &str) -> &'a mut ServiceRecord {
    let empty = ServiceRecord {
        service_id: id.to_owned(),
        service: None,
        checks: Vec::new(),
        token: Secret::default(),
    };
    records.entry(id.to_owned()).or_insert(empty)
}

/// Decodes the last status of a TTL check.
fn state(file: &Value) -> Result<StateRecord, String> {
    let text = |name: &str| file[name].as_str().unwrap_or_default();
    Ok(StateRecord {
        check_id: text("CheckID").to_owned(),
        status: Status::parse(text("Status")).ok_or("it has no valid status")?,
        output: text("Output").to_owned(),
        expires: Some(file["Expires"].as_u64().unwrap_or_default().saturating_mul(1000)),
    })
}

/// Decodes the files in a directory. Like Consul, it logs and skips a file with invalid content.
fn read_all<T>(dir: &Path, decode: fn(&Value) -> Result<T, String>) -> anyhow::Result<Vec<T>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(|| format!("cannot list {}", dir.display()))?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.with_context(|| format!("cannot list {}", dir.display()))?.path();
        // Consul's files are named by a hash, and its unfinished ones end in `.tmp`.
        if path.is_dir() || path.extension().is_some() {
            continue;
        }
        let Some(bytes) = read_at_most(&path, FILE_BYTES_MAX)? else { continue };
        let json = serde_json::from_slice(&bytes).map_err(|error| error.to_string());
        for warning in json.iter().flat_map(agent_files::warnings) {
            tracing::warn!("Consul's file {}: {warning}", path.display());
        }
        match json.and_then(|json| decode(&json)) {
            Ok(item) => found.push(item),
            Err(reason) => tracing::warn!("Consul's file {} was not imported: {reason}", path.display()),
        }
    }
    Ok(found)
}
