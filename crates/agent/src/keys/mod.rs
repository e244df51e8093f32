//! The agent's keys and certificates: where they are stored, and which connections use them.

pub(crate) mod auto_encrypt;
pub(crate) mod check_certificates;
pub(crate) mod https;
pub(crate) mod key_store;
pub(crate) mod plain_text;
pub(crate) mod rpc_certificates;
