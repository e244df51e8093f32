//! Lists the machines of the Vagrantfile in the current directory.

use std::process::Command;

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, advise, fault};
use corediscover_ssh::model::machines::{Target, vagrant_names};

use super::machines::SelectedMachines;

/// Reads the SSH settings of Vagrant's machines. Each is queried by name, because `vagrant ssh-config` stops
/// at the first machine that is powered off.
pub(super) fn vagrant() -> anyhow::Result<SelectedMachines> {
    const ADVICE: &str = "run this in the directory of the Vagrantfile, after `vagrant up`";
    let status = run_vagrant(&["status", "--machine-readable"]).hint(ADVICE)?;
    let mut chosen = SelectedMachines { targets: Vec::new(), failed: Vec::new() };
    for name in vagrant_names(&status) {
        match run_vagrant(&["ssh-config", &name]) {
            Ok(config) => chosen.targets.push(Target::of_vagrant(&name, config)),
            Err(error) => {
                chosen.failed.push((name, advise(error, "if the machine is off, `vagrant up` starts it")));
            }
        }
    }
    if chosen.targets.is_empty() && chosen.failed.is_empty() {
        return Err(fault("`vagrant status` lists no machine", ADVICE));
    }
    Ok(chosen)
}

/// Runs vagrant and returns its standard output.
fn run_vagrant(words: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("vagrant")
        .args(words)
        .output()
        .context("cannot run vagrant")
        .hint("install it, or name the machines with --machines")?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        anyhow::bail!("`vagrant {}` failed: {}", words.join(" "), errors.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
