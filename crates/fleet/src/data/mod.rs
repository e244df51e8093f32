//! Copies volumes and directories from one machine to another, for `fleet move`.

use anyhow::{Result, bail};
use corediscover_scheduler::model::unit_data::Store;

use crate::Machine;

/// One attempt to copy `stores`.
pub(crate) struct DataCopy<'a> {
    pub(crate) source: &'a Machine,
    pub(crate) target: &'a Machine,
    pub(crate) stores: &'a [Store],
    /// Up to 64 letters, digits and hyphens.
    pub(crate) id: &'a str,
}

impl DataCopy<'_> {
    pub(crate) fn check(&self) -> Result<u64> {
        bail!("copying data is not supported")
    }

    pub(crate) fn users(&self) -> Result<Vec<String>> {
        bail!("copying data is not supported")
    }

    pub(crate) fn stage(&self, _: &(dyn Fn(u64) + Sync), _: &(dyn Fn() -> bool + Sync)) -> Result<()> {
        bail!("copying data is not supported")
    }

    pub(crate) fn activate(&self) -> Result<Vec<String>> {
        bail!("copying data is not supported")
    }

    pub(crate) fn discard(_: &Machine, _: &[Store]) -> Result<()> {
        Ok(())
    }

    pub(crate) fn removal_commands(_: &[Store]) -> Vec<String> {
        Vec::new()
    }
}
