//! Detects the kind of a file to lint.

use corediscover_base::unit_name;

use super::super::spec_file;
use super::{butane, cloud_config, cloud_init};

/// The kind of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// User-data for coreos-cloudinit.
    CloudConfig,
    /// User-data for cloud-init.
    CloudInit,
    /// User-data for Ignition.
    Ignition,
    /// Source for an Ignition config.
    Butane,
    /// A unit file.
    Unit,
    /// A drop-in, which extends a unit. It needs no `[Install]` section.
    DropIn,
    /// A script. coreos-cloudinit and cloud-init both run it unchanged.
    Script,
    /// A Docker Compose file.
    Compose,
    /// A corediscover spec file, from which user-data is generated.
    SpecFile,
}

/// Sections that identify a unit or networkd file, wherever they appear in it.
const SECTIONS: [&str; 17] = [
    "Unit",
    "Service",
    "Install",
    "X-Fleet",
    "Socket",
    "Timer",
    "Mount",
    "Automount",
    "Path",
    "Swap",
    "Slice",
    "Scope",
    "Match",
    "Network",
    "NetDev",
    "Link",
    "Container",
];
/// Strings that only occur in files for coreos-cloudinit: its variables, and keys in its `users` entries.
const COREOS_SIGNS: [&str; 6] = [
    "$private_ipv4",
    "$public_ipv4",
    "$private_ipv6",
    "$public_ipv6",
    "coreos_ssh_import",
    "coreos-ssh-import",
];

impl Language {
    pub const ALL: [Self; 9] = [
        Self::CloudConfig,
        Self::CloudInit,
        Self::Ignition,
        Self::Butane,
        Self::Unit,
        Self::DropIn,
        Self::Script,
        Self::Compose,
        Self::SpecFile,
    ];

    /// The name for the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::CloudConfig => "cloud-config",
            Self::CloudInit => "cloud-init",
            Self::Ignition => "ignition",
            Self::Butane => "butane",
            Self::Unit => "unit",
            Self::DropIn => "drop-in",
            Self::Script => "script",
            Self::Compose => "compose",
            Self::SpecFile => "spec-file",
        }
    }

    /// Guesses the kind of a file from its name and text.
    pub fn guess(name: &str, text: &str) -> Self {
        let text = text.trim_start_matches('\u{feff}').trim_start();
        let has_header = cloud_init::has_header(text);
        let keys = keys(text);
        let has = |key: &str| keys.contains(&key);
        let name = name.to_ascii_lowercase();
        let has_section = text.lines().filter_map(section).any(|name| SECTIONS.contains(&name))
            || lines_with_content(text).next().and_then(section).is_some();
        if text.starts_with('{') {
            if text.contains("\"variant\"") && !text.contains("\"ignition\"") {
                Self::Butane
            } else {
                Self::Ignition
            }
        } else if text.starts_with("#!") {
            Self::Script
        } else if cloud_init::form_of(text).is_some() {
            Self::CloudInit
        } else if has_header {
            Self::of_cloud_config(&keys, text)
        } else if name.rsplit_once('.').is_some_and(|(_, kind)| kind == "conf") {
            Self::DropIn
        } else if unit_name::fault(&name).is_none() || has_section {
            Self::Unit
        } else if has("variant") || keys.iter().any(|key| butane::is_top(key)) {
            Self::Butane
        } else if has("services") {
            Self::Compose
        } else if !keys.is_empty() && keys.iter().all(|key| spec_file::is_setting(key)) {
            Self::SpecFile
        } else {
            Self::of_cloud_config(&keys, text)
        }
    }

    /// Decides between coreos-cloudinit and cloud-init. Their files have the same first line and some of the same keys.
    fn of_cloud_config(keys: &[&str], text: &str) -> Self {
        let is_for = |knows: fn(&str) -> bool, other: fn(&str) -> bool| {
            keys.iter().any(|key| knows(key) && !other(key))
        };
        if keys.contains(&"coreos") {
            Self::CloudConfig
        } else if is_for(cloud_init::is_top, cloud_config::is_top) {
            Self::CloudInit
        } else if is_for(cloud_config::is_top, cloud_init::is_top)
            || COREOS_SIGNS.iter().any(|sign| text.contains(sign))
        {
            Self::CloudConfig
        } else {
            Self::CloudInit
        }
    }
}

/// The lines that are neither empty nor comments.
fn lines_with_content(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.trim_start().is_empty() && !line.trim_start().starts_with(['#', ';']))
}

/// The name of the section that begins in this line.
fn section(line: &str) -> Option<&str> {
    let name = line.trim_end().strip_prefix('[')?.strip_suffix(']')?;
    name.chars().all(|character| character.is_ascii_alphanumeric() || character == '-').then_some(name)
}

/// Extracts the top-level keys of a YAML document, even if it is invalid.
fn keys(text: &str) -> Vec<&str> {
    text.lines().filter_map(key).collect()
}

fn key(line: &str) -> Option<&str> {
    let (key, rest) = line.split_once(':')?;
    let key = key.trim_end().trim_matches(['"', '\'']);
    let is_key = (rest.is_empty() || rest.starts_with(char::is_whitespace))
        && key.chars().all(|character| character.is_ascii_alphanumeric() || "_-".contains(character));
    (is_key && !key.is_empty()).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::Language;

    #[test]
    fn guesses_file_kind_from_name_and_content() {
        for (name, text, language) in [
            ("a.ign", "{\"ignition\": {}}", Language::Ignition),
            ("a.bu", "variant: fcos\nversion: 1.5.0\n", Language::Butane),
            ("a.yaml", "version: 1.5.0\nstorage:\n  files: []\n", Language::Butane),
            ("a.service", "Description=a\n", Language::Unit),
            ("WEB.SERVICE", "Description=a\n", Language::Unit),
            ("-", "# a\n[Unit]\n", Language::Unit),
            ("-", "\u{feff}[Timer] \r\nOnBootSec=1\r\n", Language::Unit),
            ("web.dns-delegate", "# a\n\n[Delegate]\nDNS=127.0.0.1\n", Language::Unit),
            ("web.volume", "[Volume]\n", Language::Unit),
            ("compose.yaml", "# a\nservices:\n  web:\n    image: a\n", Language::Compose),
            ("corediscover.yaml", "# a\nservers: 3\n#join:\netcd-ca: \"/a\"\n", Language::SpecFile),
            ("a.yaml", "servers: 3\nhostname: a\n", Language::CloudInit),
            ("10-a.conf", "[Service]\n", Language::DropIn),
            ("user-data", "#!/bin/sh\n", Language::Script),
            ("user-data", "#include\nhttps://a.example\n", Language::CloudInit),
            ("user-data.conf", "#cloud-config\nhostname: a\n", Language::CloudInit),
        ] {
            assert_eq!(Language::guess(name, text), language, "{name}: {text}");
        }
    }

    #[test]
    fn keys_distinguish_coreos_cloudinit_from_cloud_init() {
        for (body, language) in [
            ("coreos:\n  units: []\n", Language::CloudConfig),
            ("coreos:\nruncmd:\n", Language::CloudConfig),
            ("hostname: a\nwrite-files:\n  - path: /a\n", Language::CloudConfig),
            ("write_files:\n  - path: /a\n    content: $private_ipv4\n", Language::CloudConfig),
            ("users:\n  - name: a\n    coreos-ssh-import-github: a\n", Language::CloudConfig),
            ("hostname: a\n", Language::CloudInit),
            ("users:\n  - name: a\n    sudo: ALL=(ALL) NOPASSWD:ALL\n", Language::CloudInit),
            ("ssh_pwauth: true\n", Language::CloudInit),
            ("ntp:\n  enabled: true\n", Language::CloudInit),
            ("mounts:\n  - [a, b]\n", Language::CloudInit),
            ("autoinstall:\n  version: 1\n", Language::CloudInit),
            ("manage_etc_hosts: true\n", Language::CloudInit),
            ("write_files:\n  - path: /a\n", Language::CloudInit),
            ("runcmd:\n  - echo $private_ipv4\n", Language::CloudInit),
            ("\"runcmd\" : [a\n", Language::CloudInit),
        ] {
            let text = format!("#cloud-config\n{body}");
            assert_eq!(Language::guess("user-data", &text), language, "{body}");
            let windows = text.replace('\n', "\r\n");
            assert_eq!(Language::guess("user-data", &windows), language, "{body}");
        }
    }
}
