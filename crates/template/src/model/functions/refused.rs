//! Functions that read from Vault and Nomad.

use super::{Function, refused};

const VAULT: &str = "templates read nothing from Vault; take the value from a key, a file or the environment";
const NOMAD: &str =
    "templates read nothing from Nomad; take the value from the catalog, a key or the environment";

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
