//! Stubs for the unsupported Vault and Nomad functions.

use super::{Function, refused};

const VAULT: &str = "Vault is not supported; read the value from a KV entry, a file or the environment";
const NOMAD: &str = "Nomad is not supported; read the value from the catalog, a KV entry or the environment";

pub(super) const FUNCTIONS: &[Function] = &[
    refused("secret", VAULT),
    refused("secrets", VAULT),
    refused("pkiCert", VAULT),
    refused("pkiSign", VAULT),
    refused("nomadService", NOMAD),
    refused("nomadServices", NOMAD),
    refused("nomadVar", NOMAD),
    refused("nomadVarExists", NOMAD),
    refused("nomadVarList", NOMAD),
    refused("nomadVarListSafe", NOMAD),
];
