//! `corediscover keygen`: prints a new encryption key in the format of Consul's `encrypt` setting.

use super::{EXIT_SUCCESS, Output};
use crate::host::new_key::new_key;

pub(crate) fn run(output: &mut Output) -> anyhow::Result<u8> {
    output.data(&format!("{}\n", new_key()?.to_base64()))?;
    Ok(EXIT_SUCCESS)
}
