//! Generates cloud-init user-data for Debian, Ubuntu and other systems with systemd and apt.
//!
//! cloud-init writes files and runs commands only on first boot. Anything that must happen on every boot is
//! in the units.

use corediscover_resolver::model::{KEEP_SERVERS, PACKAGES as PACKAGES_RESOLVER};
use serde::Serialize;

use super::binary::{Binary, link_line};
use super::key_file::KeyFile;
use super::network::KERNEL_HAS_WIREGUARD;
use super::render::{RenderError, indented, render};
use super::spec::Spec;
use super::units::{INSTALL, Manager, RESOLVED, UnitFile, unit_files};

/// The unit that installs missing packages. Only cloud-init machines have it, because it needs apt.
pub(super) const PACKAGES: &str = "corediscover-packages.service";
/// Maximum delay between retries, in seconds.
const RETRY_DELAY_MAX: u8 = 60;
/// Indentation of a unit's text, which is under `content:` in `write_files`.
const CONTENT_INDENT: usize = 6;

#[derive(Serialize)]
struct Values {
    servers: u8,
    key: Option<KeyFile>,
    /// Minimum systemd version that the units require.
    since: u32,
    /// A command that puts the binary on the `PATH`.
    link: Option<String>,
    files: Vec<FileValues>,
    units: Vec<String>,
}

#[derive(Serialize)]
struct FileValues {
    name: &'static str,
    content: String,
}

/// A program that must be installed.
#[derive(Serialize)]
struct RequiredProgram {
    program: &'static str,
    /// The program's name on older systems.
    old_name: Option<&'static str>,
    /// Debian packages that provide the program and its dependencies. They are installed only if the program
    /// is missing, because older systems ship it in a different package.
    packages: &'static str,
    /// A command to run before the installation.
    before: Option<&'static str>,
    /// A shell condition under which the program is not needed.
    unless: Option<&'static str>,
}

#[derive(Serialize)]
struct PackagesValues {
    needs: Vec<RequiredProgram>,
    /// Prevents the installation on a machine for which there is no binary.
    architecture_check: Option<String>,
    /// The unit to restart after the installation. It is restarted rather than ordered after the packages
    /// unit, which never finishes without a network.
    awaited_by: &'static str,
    pause_max: u8,
    ending: &'static str,
}

/// Generates `corediscover-packages.service`.
fn packages_unit(spec: &Spec) -> Result<UnitFile, RenderError> {
    let need =
        |program, packages| RequiredProgram { program, old_name: None, packages, before: None, unless: None };
    let mut needs = match spec.binary {
        Binary::Download { .. } | Binary::PerArchitecture(_) => {
            vec![need("dockerd", "docker.io ca-certificates"), need("curl", "curl ca-certificates")]
        }
        Binary::Path(_) | Binary::Image(_) => vec![need("dockerd", "docker.io")],
    };
    if spec.proxy {
        needs.push(need("haproxy", "haproxy"));
    }
    if spec.network.is_enabled() {
        let wireguard = RequiredProgram {
            old_name: Some("wireguard"),
            unless: Some(KERNEL_HAS_WIREGUARD),
            ..need("wireguard-go", "wireguard-go")
        };
        needs.extend([need("ip", "iproute2"), need("iptables-restore", "iptables"), wireguard]);
    }
    // This comes last, because it replaces the resolver that the downloads need.
    needs.push(RequiredProgram {
        before: Some(KEEP_SERVERS),
        old_name: spec.systemd.is_old().then_some("systemd-resolve"),
        ..need("resolvectl", PACKAGES_RESOLVER)
    });
    let values = PackagesValues {
        needs,
        architecture_check: spec.binary.architecture_check(),
        awaited_by: RESOLVED,
        pause_max: RETRY_DELAY_MAX,
        ending: Manager::Systemd.ending(),
    };
    Ok(UnitFile { name: PACKAGES, text: render("packages", &values)? })
}

/// Generates the cloud-init user-data for `spec`.
///
/// # Errors
/// Only if a built-in template is broken.
pub fn cloud_init(spec: &Spec) -> Result<String, RenderError> {
    let mut files = vec![packages_unit(spec)?];
    files.extend(unit_files(spec, Manager::Systemd)?);
    render(
        "cloud-init",
        &Values {
            servers: spec.servers.count(),
            key: KeyFile::of(spec),
            since: spec.systemd.units_since(),
            link: link_line(spec.binary_path()),
            // The agent's unit starts the unit that downloads the binary, and waits for it.
            units: files
                .iter()
                .filter(|file| file.name != INSTALL)
                .map(|file| file.name.to_owned())
                .collect(),
            files: files
                .into_iter()
                .map(|file| FileValues { name: file.name, content: indented(&file.text, CONTENT_INDENT) })
                .collect(),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::cloud_init;
    use crate::model::Spec;

    #[test]
    fn units_are_written_enabled_and_started_without_waiting() {
        let text = cloud_init(&Spec::default()).unwrap();
        let read: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
        assert_eq!(read["write_files"].as_array().unwrap().len(), 5);
        let commands = read["runcmd"].as_array().unwrap();
        let start = commands.last().unwrap().as_array().unwrap();
        assert_eq!(start[..3], ["systemctl", "--no-block", "start"], "{text}");
        assert!(start.contains(&"corediscover-agent.service".into()), "{text}");
        assert!(!text.contains("curl"), "nothing should be downloaded: {text}");
        assert!(commands[0].as_str().unwrap().contains("ln -sf /opt/bin/corediscover "), "{text}");
        let installed = Spec { binary: "path=/usr/bin/corediscover".parse().unwrap(), ..Spec::default() };
        assert!(!cloud_init(&installed).unwrap().contains("ln -sf"), "the binary is already on the PATH");
    }

    #[test]
    fn a_missing_resolver_is_installed_and_then_configured() {
        let text = cloud_init(&Spec::default()).unwrap();
        let line = "command -v resolvectl >/dev/null || {";
        let line = text.lines().find(|found| found.contains(line)).unwrap();
        let (kept, asked_for) = line.split_once("resolved.conf.d/50-kept.conf; fi ); ").unwrap();
        assert!(kept.contains("/etc/resolv.conf"), "the machine's DNS servers are kept: {kept}");
        assert!(asked_for.contains("$$missing systemd-resolved libnss-resolve\""), "{asked_for}");
        // An installed resolver is configured immediately, even without a network. A missing resolver is
        // configured after it has been installed.
        let (_, later) = text.split_once("test -z \"$$installed\" || ").unwrap();
        assert!(
            later.starts_with("systemctl --no-block restart corediscover-resolved.service || :'"),
            "{later}"
        );
        assert!(
            !text.contains("Before=corediscover-resolved.service"),
            "no unit waits for the network: {text}"
        );
    }

    #[test]
    fn proxy_installs_haproxy() {
        let text = cloud_init(&Spec { proxy: true, ..Spec::default() }).unwrap();
        assert!(
            text.contains("command -v haproxy >/dev/null || { missing=\"$$missing haproxy\"; }; "),
            "{text}"
        );
        assert!(text.contains("    - \"corediscover-proxy.service\"\n"), "{text}");
    }

    #[test]
    fn downloading_the_binary_installs_curl() {
        let binary = format!("url=https://a.example/c,sha512={}", "0".repeat(128)).parse().unwrap();
        let text = cloud_init(&Spec { binary, ..Spec::default() }).unwrap();
        assert!(text.contains("command -v curl"), "{text}");
        let read: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
        assert_eq!(read["write_files"].as_array().unwrap().len(), 6);
    }
}
