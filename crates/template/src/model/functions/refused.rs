//! Stubs for the unsupported functions.

use super::{Function, refused};

const NOMAD: &str = "Nomad is not supported; read the value from the catalog, a KV entry or the environment";

pub(super) const FUNCTIONS: &[Function] = &[
    refused("pkiSign", "pkiSign is not supported; use pkiCert, or `secret` with a `csr` parameter"),
    refused("nomadService", NOMAD),
    refused("nomadServices", NOMAD),
    refused("nomadVar", NOMAD),
    refused("nomadVarExists", NOMAD),
    refused("nomadVarList", NOMAD),
    refused("nomadVarListSafe", NOMAD),
];
