//! `/v1/connect/ca` and `/v1/agent/connect/ca`: the root of the cluster CA, and certificates for services.

use std::sync::Once;
use std::time::Duration;

use corediscover_agent_core::acl::Caller;
use corediscover_agent_core::handle::{Blocking, Order, OrderReply, ReadMode, ServerRead};
use corediscover_base::duration;
use corediscover_base::names::is_dns_label;
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::state::tables::cluster_ca::{CaRoot, ClusterCa, SigningRequest, Subject};
use corediscover_catalog::state::{ServerQuery, ServerRows, Table as _};
use corediscover_host::tls::cluster_ca::{colon_hex, new_key, renewal_delay};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::Api;
use crate::api::leaves::Leaf;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::{ApiResponse, ReadMeta};

/// Clients detect a cluster without a CA by this message.
const DISABLED: &str = "Connect must be enabled in order to use this endpoint";
const NAME_BYTES_MAX: usize = 256;
/// How often a certificate is compared with the current root, and how soon a failed renewal is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How long a request waits for the servers if the agent has a valid certificate.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);

async fn read_root(
    api: &Api,
    mode: ReadMode,
    blocking: Option<Blocking>,
) -> Result<(CaRoot, ReadMeta), HttpError> {
    static WARNING: Once = Once::new();
    // Older servers cannot decode the query, and a cluster with such servers has no CA.
    let is_supported = || api.agent.replica.load().protocol() >= ClusterCa::PROTOCOL;
    if !is_supported() {
        api.agent.consensus.barrier(mode).await?;
    }
    if is_supported() {
        let (response, freshness) =
            api.agent.consensus.read(ServerRead { query: ServerQuery::CaRoot, mode, blocking }).await?;
        if let ServerRows::CaRoot(Some(root)) = response.rows {
            return Ok((*root, ReadMeta { index: response.index, freshness, consistency: None }));
        }
    }
    WARNING.call_once(|| {
        tracing::warn!(
            hint = "set `connect { enabled = true }` on the servers, unless the cluster is only just forming",
            "a client has requested certificates, but this cluster has no CA"
        );
    });
    Err(HttpError::Internal(DISABLED.to_owned()))
}

async fn requested_root(api: &Api, request: &Request) -> Result<(CaRoot, ReadMeta), HttpError> {
    let options = request.read_options(&api.agent.identity)?;
    read_root(
        api,
        options.mode,
        (options.index > 0).then_some(Blocking { index: options.index, wait: options.wait }),
    )
    .await
}

fn time(seconds: i64) -> String {
    Timestamp::from_second(seconds).unwrap_or_default().to_string()
}

/// A secondary datacenter lists the primary's root first. Its own root still verifies its agents' certificates.
pub(crate) async fn roots(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (own, meta) = requested_root(api, request).await?;
    api.leaves.roots_index.send_if_modified(|index| {
        let is_newer = meta.index > *index;
        *index = meta.index.max(*index);
        is_newer
    });
    let active = own.active();
    let inactive = (own.id != active.id).then_some(&own);
    if request.flag("pem")? {
        let pem: String =
            std::iter::once(active).chain(inactive).map(|root| root.certificate.pem.as_str()).collect();
        return Ok(ApiResponse::raw(pem.into()).meta(meta));
    }
    let mut roots = vec![root_json(active, true, meta.index)];
    if let Some(intermediate) = &own.intermediate {
        roots[0]["IntermediateCerts"] = json!([intermediate.certificate.pem]);
    }
    roots.extend(inactive.map(|root| root_json(root, false, meta.index)));
    let body = json!({ "ActiveRootID": active.id, "TrustDomain": active.trust_domain, "Roots": roots });
    Ok(ApiResponse::value(&body)?.meta(meta))
}

fn root_json(root: &CaRoot, is_active: bool, index: u64) -> Value {
    let CaRoot { id, trust_domain, certificate, .. } = root;
    json!({
        "ID": id,
        "Name": "Consul CA Primary Cert",
        "SerialNumber": certificate.serial,
        "ExternalTrustDomain": trust_domain.trim_end_matches(".consul"),
        "NotBefore": time(certificate.not_before),
        "NotAfter": time(certificate.not_after),
        "RootCert": certificate.pem,
        "IntermediateCerts": null,
        "Active": is_active,
        "PrivateKeyType": "ec",
        "PrivateKeyBits": 256,
        "CreateIndex": index,
        "ModifyIndex": index,
    })
}

pub(crate) async fn configuration(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let (root, meta) = requested_root(api, request).await?;
    let config = json!({
        "LeafCertTTL": duration::format(root.leaf_ttl),
        "RootCertTTL": duration::format(root.certificate.lifetime),
    });
    let body = json!({ "Provider": "consul", "Config": config, "CreateIndex": meta.index, "ModifyIndex": meta.index });
    Ok(ApiResponse::value(&body)?.meta(meta))
}

pub(crate) async fn set_configuration(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    requested_root(api, request).await?;
    Err(HttpError::invalid(
        "The CA cannot be changed through the API; set connect.ca_config.leaf_cert_ttl on the servers",
    ))
}

/// Returns a service's certificate and key. A blocking query returns when the certificate is renewed.
pub(crate) async fn leaf(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    let service = request.name("Missing service name")?;
    request.caller.check(Resource::Service(service), Access::Write)?;
    if service.len() > NAME_BYTES_MAX {
        return Err(HttpError::Invalid(format!(
            "A service name in a certificate is limited to {NAME_BYTES_MAX} bytes"
        )));
    }
    let suffix = format!(".{}", api.agent.identity.domain);
    if service.contains('*') || service.trim_end_matches('.').to_ascii_lowercase().ends_with(&suffix) {
        return Err(HttpError::Invalid(format!(
            "{service:?} is a DNS name or a wildcard; request the certificate by the service's name, such as \"web\" \
             for web.service{suffix}"
        )));
    }
    let options = request.read_options(&api.agent.identity)?;
    let deadline = Instant::now() + options.wait;
    let mut roots_index = api.leaves.roots_index.subscribe();
    let mut leaf = current_leaf(api, service, &request.caller).await?;
    while leaf.index == options.index && Instant::now() < deadline {
        drop(timeout_at(deadline.min(leaf.check_at), roots_index.changed()).await);
        leaf = current_leaf(api, service, &request.caller).await?;
    }
    let Leaf { certificate, key, index, .. } = leaf;
    let body = json!({
        "SerialNumber": colon_hex(&certificate.serial.to_be_bytes()),
        "CertPEM": certificate.pem,
        "PrivateKeyPEM": key,
        "Service": service,
        "ServiceURI": certificate.uri,
        "ValidAfter": time(certificate.not_before),
        "ValidBefore": time(certificate.not_after),
        "CreateIndex": index,
        "ModifyIndex": index,
    });
    Ok(ApiResponse::value(&body)?.meta(ReadMeta {
        index,
        freshness: api.agent.consensus.freshness(),
        consistency: None,
    }))
}

async fn current_leaf(api: &Api, service: &str, caller: &Caller) -> Result<Leaf, HttpError> {
    let slot = api.leaves.slot(service, caller)?;
    let mut slot = slot.lock().await;
    let roots_index = *api.leaves.roots_index.borrow();
    let leaf = match slot.clone().filter(Leaf::is_valid) {
        None => refresh(api, service, None).await?,
        Some(old) if Instant::now() < old.check_at && old.roots_index == roots_index => old,
        Some(old) => match timeout(RENEWAL_TIMEOUT, refresh(api, service, Some(&old))).await {
            Ok(Ok(new)) => new,
            _ => Leaf { check_at: Instant::now() + CHECK_INTERVAL.min(old.certificate.lifetime / 20), ..old },
        },
    };
    Ok(slot.insert(Leaf { roots_index, ..leaf }).clone())
}

/// Obtains a new certificate, unless `old` is from the current root and not due for renewal.
async fn refresh(api: &Api, service: &str, old: Option<&Leaf>) -> Result<Leaf, HttpError> {
    let (root, _) = read_root(api, ReadMode::Default, None).await?;
    let now = Instant::now();
    if let Some(old) = old.filter(|old| old.root_id == root.active().id && now < old.renew_at) {
        return Ok(Leaf { check_at: old.renew_at.min(now + CHECK_INTERVAL), ..old.clone() });
    }
    let key = new_key().map_err(|error| HttpError::Internal(format!("{error:#}")))?;
    let (datacenter, domain) = (&api.agent.identity.datacenter, &api.agent.identity.domain);
    // DNS ignores case and ACL rules do not, so `Web` must not get the name of `web`.
    let has_dns_name = is_dns_label(service) && !service.contains(char::is_uppercase);
    let dns_names =
        [format!("{service}.service.{domain}"), format!("{service}.service.{datacenter}.{domain}")];
    let request = SigningRequest {
        subject: Subject::Service(service.to_owned()),
        datacenter: datacenter.clone(),
        dns_names: if has_dns_name { dns_names.into() } else { Vec::new() },
        addresses: Vec::new(),
        public_key: key.public.into(),
    };
    let OrderReply::Signed(certificate) = api.agent.consensus.order(Order::Sign(Box::new(request))).await?
    else {
        return Err(HttpError::Internal("the leader did not respond with a certificate".to_owned()));
    };
    let renew_at = now + renewal_delay(&certificate);
    Ok(Leaf {
        certificate: *certificate,
        key: key.private,
        root_id: root.active().id.clone(),
        roots_index: 0,
        index: Timestamp::now().as_millisecond().unsigned_abs(),
        renew_at,
        check_at: renew_at.min(now + CHECK_INTERVAL),
    })
}
