//! `corediscover keygen`: prints a new encryption key in the format of Consul's `encrypt` setting.

use corediscover_host::new_key::new_key;

use super::{EXIT_SUCCESS, Output};

pub(crate) fn run(output: &mut Output) -> anyhow::Result<u8> {
    output.data(&format!("{}\n", new_key()?.to_base64()))?;
    Ok(EXIT_SUCCESS)
}
