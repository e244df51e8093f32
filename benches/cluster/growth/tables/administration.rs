//! The routes for operators and for the CA. Most of them should not depend on the catalog at all.

use super::DEFAULTS;
use super::catalog::{CHANGE, FIXED, INSTANCE};
use crate::growth::operation::{DataSet, flat, linear};

const INSTALL_KEY: &str = r#"POST operator/keyring {"Key": "Hx4dHBsaGRgXFhUUExIREA8ODQwLCgkIBwYFBAMCAQA="}"#;
const USE_KEY: &str = r#"PUT operator/keyring {"Key": "Hx4dHBsaGRgXFhUUExIREA8ODQwLCgkIBwYFBAMCAQA="}"#;
const REMOVE_KEY: &str = r#"DELETE operator/keyring {"Key": "Hx4dHBsaGRgXFhUUExIREA8ODQwLCgkIBwYFBAMCAQA="}"#;
const AUTHORIZE: &str = r#"POST agent/connect/authorize {"Target": "web",
    "ClientCertURI": "spiffe://example.consul/ns/default/dc/dc1/svc/db"}"#;
const LOCK: &str = r#"POST pre-reboot {"client_params": {"group": "default", "id": "node-1"}}"#;
const UNLOCK: &str = r#"POST steady-state {"client_params": {"group": "default", "id": "node-1"}}"#;
const FORCE_UNLOCK: &str = "DELETE operator/reboot-lock?id=node-1";
const JOIN_NETWORK: &str = r#"PUT network/peer {"PublicKey": "Hx4dHBsaGRgXFhUUExIREA8ODQwLCgkIBwYFBAMCAQA=",
    "Settings": {"Range": "10.188.0.0/14", "BlockPrefix": 26, "MaxMachines": 128, "Port": 8303}}"#;
const LEAVE_NETWORK: &str = "DELETE network/peer";
const CREATE_NETWORK: &str = "PUT network/networks/shop";
const DELETE_NETWORK: &str = "DELETE network/networks/shop";

pub(super) const INSTANCES: DataSet = DataSet {
    name: "instances, for administration",
    fill: &[INSTANCE],
    fixed: FIXED,
    change: CHANGE,
    reads: &[linear("GET catalog/proxy-routes?domain=example.com", "web")],
    others: &[
        flat("GET catalog/datacenters", "dc1").before(CHANGE),
        flat("GET status/peers", ":8300").before(CHANGE),
        flat("GET agent/host", "Memory"),
        flat("GET agent/version", "Version"),
        flat("GET agent/other-clusters", ""),
        flat("GET agent/audit", ""),
        flat("DELETE agent/audit", ""),
        flat(r#"PUT agent/token/replication {"Token": "$uuid"}"#, ""),
        flat("GET operator/security", "Mode").before(CHANGE),
        flat("GET operator/servers", "s1").before(CHANGE),
        flat("PUT operator/servers?count=1", "true"),
        flat("GET operator/autopilot/health", "s1").before(CHANGE),
        flat("GET operator/autopilot/configuration", "MaxTrailingLogs"),
        flat(r#"PUT operator/autopilot/configuration {"MaxTrailingLogs": $n}"#, "true"),
        flat("PUT operator/import $import", "[]").before(&[INSTANCE]),
        flat("GET operator/reboot-lock", "").before(CHANGE),
        flat(LOCK, "").undo(&[FORCE_UNLOCK]),
        flat(UNLOCK, "").before(&[LOCK]).undo(&[FORCE_UNLOCK]),
        flat(FORCE_UNLOCK, "true").before(&[LOCK]),
        flat("GET operator/acme", "Certificates"),
        flat("PUT operator/acme {}", "false"),
        flat("GET agent/acme", "Hosts"),
        flat("PUT agent/acme {}", "false"),
        flat("GET operator/snapshots", "Servers"),
        flat(r#"PUT operator/snapshots {"Enabled": false}"#, "true"),
        flat("GET operator/volume-backups", "Sets"),
        flat(r#"PUT operator/volume-backups {"Change": {"Set": "a/b", "Change": "Request"}}"#, "false"),
        flat("GET operator/volume-backups/access", "Peers"),
        flat("GET operator/alerts", "Problems"),
        flat(r#"PUT operator/alerts {"Webhook": "http://127.0.0.1:1/"}"#, "ID"),
        flat("DELETE operator/alerts", ""),
        flat(JOIN_NETWORK, "true").before(&[LEAVE_NETWORK]),
        flat(LEAVE_NETWORK, "true").before(&[JOIN_NETWORK]),
        flat("GET network/topology", "PublicKey").before(&[JOIN_NETWORK]),
        flat("GET network/directory", "Containers").before(&[JOIN_NETWORK]),
        flat("GET network/routes", "Services"),
        flat(CREATE_NETWORK, "true").before(&[JOIN_NETWORK]).undo(&[DELETE_NETWORK]),
        linear(DELETE_NETWORK, "true").before(&[JOIN_NETWORK, CREATE_NETWORK]),
        flat("GET operator/keyring", "Keys"),
        flat(INSTALL_KEY, "").undo(&[REMOVE_KEY]),
        flat(REMOVE_KEY, "").before(&[INSTALL_KEY]),
        flat(USE_KEY, "").before(&[INSTALL_KEY]),
        flat(AUTHORIZE, "Authorized").before(CHANGE),
        flat("GET connect/ca/roots", "CERTIFICATE").before(CHANGE),
        flat("GET connect/ca/configuration", "LeafCertTTL"),
        flat("GET agent/connect/ca/roots", "CERTIFICATE").before(CHANGE),
        flat("GET agent/connect/ca/leaf/web", "CERTIFICATE").before(CHANGE),
        flat("GET agent/connect/ca/leaf/new-$n", "CERTIFICATE").before(CHANGE),
    ],
    ..DEFAULTS
};
