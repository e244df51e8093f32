//! `/etc/machine-id`, which identifies this machine (machine-id(5)).

use std::path::Path;

use anyhow::Context as _;
use corediscover_base::names::MachineId;

use crate::bounded;
use crate::hint::{WithHint as _, fault};

pub const MACHINE_ID_FILE: &str = "/etc/machine-id";
/// The file with the id of the current boot.
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// Reads the machine-id from `path`.
///
/// # Errors
/// If the file cannot be read or is invalid; names the file.
pub fn read(path: &Path) -> anyhow::Result<MachineId> {
    let advice = "specify the id with --machine-id, or create the file with `systemd-machine-id-setup`";
    let text = bounded::read_to_string(path)
        .with_context(|| format!("cannot read the machine-id from {}", path.display()))
        .hint(advice)?;
    let text = text.trim();
    if text.is_empty() || text == "uninitialized" {
        return Err(fault(format!("{} holds no machine-id", path.display()), advice));
    }
    text.parse().with_context(|| format!("{} holds no machine-id", path.display())).hint(advice)
}

/// The id of the current boot.
///
/// # Errors
/// If the kernel does not provide it.
pub fn boot_id() -> anyhow::Result<String> {
    let text =
        bounded::read_to_string(BOOT_ID_FILE).with_context(|| format!("cannot read {BOOT_ID_FILE}"))?;
    Ok(text.trim().to_owned())
}
