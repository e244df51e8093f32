//! Finds the other programs that a run needs, so that it fails before the first measurement if one is missing.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// Each program with its Debian package, the flag that prints the version of a peer, and the parts that run it.
const TOOLS: &[(&str, &str, Option<&str>, &[&str])] = &[
    ("etcd", "etcd-server", Some("--version"), &["kv", "locks", "reads", "birth", "latency", "resources"]),
    ("knotd", "knot", Some("--version"), &["dns"]),
    ("unbound", "unbound", Some("-V"), &["dns"]),
    ("haproxy", "haproxy", Some("-v"), &["proxy", "growth"]),
    ("dnsperf", "dnsperf", None, &["consul", "datacenters", "dns", "resources"]),
    ("iperf3", "iperf3", None, &["network"]),
    ("wg", "wireguard-tools", None, &["network"]),
    ("busybox", "busybox-static", None, &["apps"]),
];

/// Returns the versions of the peers of these parts.
pub(crate) fn versions(parts: &[String]) -> Result<Vec<String>> {
    let is_selected = |part: &&str| parts.iter().any(|selected| selected == part);
    let mut versions = Vec::new();
    if is_selected(&"consul") {
        versions.push(format!("Consul {}", version(&consul()?, "version")?));
    }
    if is_selected(&"apps") {
        versions.push(format!("Compose {}", version(&compose()?, "version")?));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    for (name, package, flag, _) in TOOLS.iter().filter(|(.., parts)| parts.iter().any(is_selected)) {
        let program = std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file());
        let program =
            program.with_context(|| format!("{name} is missing; install it: apt-get install {package}"))?;
        if let Some(flag) = flag {
            versions.push(format!("{name} {}", version(&program, flag)?));
        }
    }
    Ok(versions)
}

/// Consul's binary. PATH is not searched, because `consul` may be a link to corediscover there.
pub(crate) fn consul() -> Result<PathBuf> {
    from_variable("COREDISCOVER_CONSUL", "Consul")
}

/// Compose's binary. PATH is not searched, because Debian 12's package is too old for `deploy`.
pub(crate) fn compose() -> Result<PathBuf> {
    from_variable("COREDISCOVER_COMPOSE", "Compose")
}

fn from_variable(variable: &str, name: &str) -> Result<PathBuf> {
    let program = PathBuf::from(std::env::var_os(variable).unwrap_or_default());
    ensure!(program.is_file(), "{variable} does not name {name}'s binary; `make bench` installs it");
    Ok(program)
}

/// The first version number that `program` prints.
fn version(program: &Path, flag: &str) -> Result<String> {
    // The variable turns off the update check of HashiCorp's programs.
    let output = Command::new(program).arg(flag).env("CHECKPOINT_DISABLE", "1").output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    let number = printed.split_whitespace().find(|word| word.contains('.'));
    Ok(number.unwrap_or_default().trim_start_matches('v').to_owned())
}
