//! Selects the systemd directives that units may use, based on the oldest systemd version among the machines.
//!
//! systemd ignores directives that it does not support. If it ignores `DynamicUser`, the unit runs as root,
//! and if it ignores `StateDirectory`, the directory is missing. Units for old versions therefore use
//! neither: they create the user and the directory themselves, and the binary switches to that user.

use corediscover_base::installation::USER_VARIABLE;
use serde::Serialize;

use super::spec::Spec;
use super::system::Systemd;
use super::units::Manager;

/// The user that units for old systemd versions run as.
const USER: &str = "corediscover";
/// System calls that are denied in units for old systemd versions. System call groups require systemd 231,
/// and each name must be known to the seccomp library as of 2015.
const REFUSED_CALLS: &str = "acct add_key adjtimex chroot clock_adjtime clock_settime delete_module finit_module init_module \
     ioperm iopl kexec_load keyctl lookup_dcookie mount open_by_handle_at perf_event_open pivot_root process_vm_readv \
     process_vm_writev ptrace quotactl reboot request_key setdomainname sethostname settimeofday swapoff swapon syslog umount2 \
     uselib ustat vhangup";

/// Values for the unit templates.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Directives {
    /// Whether the unit must work with every supported systemd version.
    old: bool,
    /// Minimum systemd version that the unit requires.
    #[serde(skip)]
    since: u32,
    user: &'static str,
    user_variable: &'static str,
    refused_calls: &'static str,
    /// Whether the unit may create network namespaces, which it uses to test DNS as a container would see it.
    creates_networks: bool,
    /// Whether a process started by the unit may switch to another user.
    changes_user: bool,
    /// Whether a process started by the unit compiles machine code at run time.
    generates_code: bool,
}

impl Directives {
    /// Selects the directives for the machines of `spec`. fleet only runs on systems with an old systemd.
    pub(super) fn new(spec: &Spec, manager: Manager) -> Self {
        let systemd = if manager == Manager::Fleet { Systemd::OLDEST } else { spec.systemd };
        Self {
            old: systemd.is_old(),
            since: systemd.units_since(),
            user: USER,
            user_variable: USER_VARIABLE,
            refused_calls: REFUSED_CALLS,
            creates_networks: false,
            changes_user: false,
            generates_code: false,
        }
    }

    pub(super) fn allow_network_namespaces(&mut self) {
        self.creates_networks = true;
    }

    pub(super) fn allow_other_users(&mut self) {
        self.changes_user = true;
    }

    pub(super) fn allow_generated_code(&mut self) {
        self.generates_code = true;
    }

    /// The header comment of units that are identical on all machines.
    pub(super) fn head(&self) -> String {
        format!(
            "Written by corediscover, for systemd {} and later. This file is identical on every machine in the cluster.",
            self.since
        )
    }
}

#[cfg(test)]
mod tests {
    use crate::model::Spec;
    use crate::model::draft::Draft;
    use crate::model::etcd::TlsFiles;
    use crate::model::format::Format;
    use crate::model::system::Systemd;
    use crate::model::units::{Manager, packaged_unit_files, unit_files};
    use crate::model::{network, reboot, template};

    /// Directives available in every supported systemd version.
    const ALWAYS: &[&str] = &[
        "After=",
        "AssertFileIsExecutable=",
        "AssertPathIsDirectory=",
        "Before=",
        "CapabilityBoundingSet=",
        "ConditionFileIsExecutable=",
        "ConditionPathIsDirectory=",
        "Description=",
        "Environment=",
        "EnvironmentFile=",
        "ExecReload=",
        "ExecStart=",
        "ExecStartPre=",
        "ExecStopPost=",
        "FileDescriptorStoreMax=",
        "Global=",
        "KillMode=",
        "LimitNOFILE=",
        "NoNewPrivileges=",
        "PartOf=",
        "PermissionsStartOnly=",
        "PrivateDevices=",
        "PrivateNetwork=",
        "PrivateTmp=",
        "ProtectHome=yes",
        "ProtectSystem=yes",
        "RemainAfterExit=",
        "Requires=",
        "Restart=",
        "RestartSec=",
        "RestrictAddressFamilies=",
        "RuntimeDirectory=",
        "RuntimeDirectoryMode=",
        "WatchdogSec=",
        "StartLimitInterval=",
        "SuccessExitStatus=",
        "SupplementaryGroups=",
        "SystemCallArchitectures=",
        "SystemCallErrorNumber=",
        "SystemCallFilter=capset",
        "SystemCallFilter=~",
        "TimeoutStartSec=",
        "TimeoutStopSec=",
        "Type=",
        "UMask=",
        "WantedBy=",
        "Wants=",
    ];

    /// Newer directives and values, each with the systemd version that introduced it.
    const SINCE: &[(&str, u32)] = &[
        ("AmbientCapabilities=", 229),
        ("StartLimitIntervalSec=", 230),
        ("ExecStartPre=+", 231),
        ("MemoryDenyWriteExecute=", 231),
        ("ReadWritePaths=", 231),
        ("RestrictRealtime=", 231),
        ("SystemCallFilter=~@", 231),
        ("DynamicUser=", 232),
        ("ProtectControlGroups=", 232),
        ("ProtectKernelModules=", 232),
        ("ProtectKernelTunables=", 232),
        ("ProtectSystem=strict", 232),
        ("NotifyAccess=exec", 233),
        ("RestrictNamespaces=", 233),
        ("ConfigurationDirectory=", 235),
        ("LockPersonality=", 235),
        ("RuntimeDirectoryPreserve=", 235),
        ("StateDirectory=", 235),
        ("StateDirectoryMode=", 235),
        ("SystemCallFilter=@chown", 235),
        ("SystemCallFilter=@setuid", 235),
        ("SystemCallFilter=@system-service", 239),
        ("Upholds=", 249),
    ];

    /// Directives that an older systemd may ignore, because the unit also works without them.
    const OPTIONAL: &[(&str, u32)] = &[
        ("ProtectHostname=", 242),
        ("RestrictSUIDSGID=", 242),
        ("ProtectKernelLogs=", 244),
        ("RestartKillSignal=", 244),
        ("ProtectClock=", 245),
    ];

    /// Returns the systemd version that introduced the directive in `line`, and whether the unit requires it.
    fn since(line: &str) -> (u32, bool) {
        let always = ALWAYS.iter().map(|start| (*start, Systemd::OLDEST.number(), true));
        let later = SINCE.iter().map(|(start, since)| (*start, *since, true));
        let optional = OPTIONAL.iter().map(|(start, since)| (*start, *since, false));
        let known = always.chain(later).chain(optional).filter(|(start, ..)| line.starts_with(start));
        let (_, since, needed) = known
            .max_by_key(|(start, ..)| start.len())
            .unwrap_or_else(|| panic!("add the systemd version that introduced `{line}` to the table"));
        (since, needed)
    }

    /// Extracts the unit directives from a generated document.
    fn directives(text: &str) -> Vec<String> {
        let json: Option<serde_json::Value> = serde_json::from_str(text).ok();
        let units = json.iter().flat_map(|json| json["systemd"]["units"].as_array().into_iter().flatten());
        let contents: Vec<&str> = units.filter_map(|unit| unit["contents"].as_str()).collect();
        let text = if contents.is_empty() { text.to_owned() } else { contents.join("\n") };
        let is_directive = |line: &&str| {
            let key = line.split_once('=').map_or("", |(key, _)| key);
            key.starts_with(|first: char| first.is_ascii_uppercase())
                && key.bytes().all(|byte| byte.is_ascii_alphabetic())
                // Excludes variables, such as the `ID` of a system extension.
                && key.bytes().any(|byte| byte.is_ascii_lowercase())
        };
        text.lines().map(str::trim_start).filter(is_directive).map(str::to_owned).collect()
    }

    #[track_caller]
    fn works_since(name: &str, text: &str, version: u32) {
        let found = directives(text);
        for line in &found {
            let (since, needed) = since(line);
            assert!(since <= version || !needed, "{name}: systemd {version} does not support `{line}`");
            // An old systemd logs a warning for each unknown directive.
            assert!(since <= version || version >= 239, "{name}: `{line}`");
        }
        // Before `@system-service` existed, an allow-list would deny system calls that the binary needs.
        let allows = found.iter().any(|line| line.starts_with("SystemCallFilter=@"));
        assert!(!allows || version >= 239, "{name}");
    }

    /// Drafts that together cover every part of the templates.
    fn drafts() -> Vec<Draft> {
        let path = |name: &str| Some(format!("/etc/etcd/{name}").parse().unwrap());
        let files = TlsFiles { ca: path("ca"), cert: path("cert"), key: path("key") };
        let etcd = vec!["https://10.0.0.9:2379".parse().unwrap()];
        let download = format!("url=https://a.example/b,sha512={}", "0".repeat(128)).parse().unwrap();
        vec![
            Draft::default(),
            Draft { etcd, etcd_files: files, etcd_user: path("user"), ..Draft::default() },
            Draft { binary: Some(download), ..Draft::default() },
            Draft { binary: Some("image=a/b:1".parse().unwrap()), ..Draft::default() },
            Draft { proxy: Some(true), ..Draft::default() },
            Draft { secure: Some(true), ..Draft::default() },
        ]
    }

    #[test]
    fn every_format_uses_only_directives_its_systemd_supports() {
        for format in Format::ALL {
            for systemd in [None, Some("219"), Some("237"), Some("239")] {
                let version = match (format, systemd) {
                    (Format::CloudConfig, None) | (_, Some("219" | "237")) => 219,
                    _ => 239,
                };
                // The target unit of a system extension starts units with a newer directive.
                let version = if format == Format::Sysext { 249 } else { version };
                for draft in drafts() {
                    let systemd = systemd.map(|number| number.parse().unwrap());
                    // Containers always take the binary from their image and do not include HAProxy.
                    let binary = draft.binary.clone().filter(|_| format != Format::Compose);
                    let proxy = draft.proxy.filter(|_| format != Format::Compose);
                    let mut draft = Draft { proxy, binary, systemd, ..draft };
                    draft.network.enabled = Some(format != Format::Compose);
                    let spec = draft.into_spec(format).unwrap();
                    for file in format.files(&spec).unwrap() {
                        works_since(&format!("{format:?} {}", file.path), &file.text, version);
                    }
                }
            }
        }
    }

    #[test]
    fn fleet_and_packaged_units_use_only_supported_directives() {
        for draft in drafts() {
            let spec = draft.into_spec(Format::Units).unwrap();
            let network = network::unit_file(&spec, Manager::Fleet).unwrap();
            let others =
                [reboot::unit_file, template::unit_file].map(|make| make(&spec, Manager::Fleet).unwrap());
            for file in unit_files(&spec, Manager::Fleet).unwrap().into_iter().chain(others).chain([network])
            {
                works_since(file.name, &file.text, 219);
                assert!(!file.text.contains("DynamicUser"), "{}", file.text);
            }
        }
        for file in packaged_unit_files().unwrap() {
            works_since(file.name, &file.text, 239);
        }
    }

    #[test]
    fn units_state_their_minimum_systemd_version() {
        for (manager, since) in [(Manager::Systemd, 239), (Manager::Fleet, 219)] {
            for file in unit_files(&Spec::default(), manager).unwrap() {
                let note = format!("for systemd {since} and later");
                assert!(file.text.lines().next().unwrap().contains(&note), "{}", file.text);
            }
        }
    }
}
