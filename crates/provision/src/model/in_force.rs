//! The settings file of a provisioned machine, which allows changing settings without rewriting the units.
//!
//! The units find the file through an environment variable, and its settings take precedence over their
//! flags. A drop-in is enough to set that variable for any unit, even for one that user-data rewrites on every boot.

use std::net::IpAddr;

use corediscover_base::unit_file::command_words;

use super::draft::Draft;
use super::network::NETWORK;
use super::proxy::PROXY;
use super::reboot::REBOOT;
use super::resolved::serves_containers;
use super::scheduler::SCHEDULER;
use super::spec::{DnsPort, Domain, Spec};
use super::template::TEMPLATE;
use super::units::{AGENT, REGISTRATOR, RESOLVED};
use super::yaml::quoted;

/// Path of the file. It has the format of a spec file.
pub const FILE: &str = "/etc/corediscover/corediscover.yaml";
/// Path at which a new version of the file is staged until the units restart.
pub const NEW_FILE: &str = "/etc/corediscover/.corediscover.yaml.new";
/// The environment variable that holds the path of the file.
pub const VARIABLE: &str = "COREDISCOVER_SETTINGS";
/// Name of the drop-in that sets the variable for a unit.
pub const DROP_IN: &str = "corediscover-settings.conf";
/// The units that read the file.
pub const READING_UNITS: &[&str] =
    &[AGENT, REGISTRATOR, RESOLVED, PROXY, TEMPLATE, REBOOT, SCHEDULER, NETWORK];

/// The settings that can be changed by restarting the units. All other settings of a spec only apply during
/// provisioning.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InForce {
    pub domain: Domain,
    /// The agent's DNS port.
    pub dns_port: DnsPort,
    /// Addresses for HTTP and DNS; empty for loopback.
    pub client: Vec<IpAddr>,
    /// Whether the agent runs with `-secure`. `fleet secure` changes it, so it is not among the [pairs](Self::pairs).
    pub secure: bool,
}

impl InForce {
    /// Reads the settings from the flags in the agent's unit.
    ///
    /// # Errors
    /// If a flag was edited by hand and cannot be parsed. The error contains the flag and its value.
    pub fn of(unit: &str) -> Result<Self, String> {
        let client = flag_in_unit(unit, "client").unwrap_or_default();
        let addresses: Result<_, _> = client.split_whitespace().map(str::parse).collect();
        Ok(Self {
            domain: read(unit, "domain")?,
            dns_port: read(unit, "dns-port")?,
            client: addresses.map_err(|_| format!("-client {client}"))?,
            secure: is_secure(unit),
        })
    }

    /// Overrides these settings with those that `file` sets.
    #[must_use]
    pub fn under(self, file: &Draft) -> Self {
        Self {
            domain: file.domain.clone().unwrap_or(self.domain),
            dns_port: file.dns_port.unwrap_or(self.dns_port),
            client: if file.client.is_empty() { self.client } else { file.client.clone() },
            secure: file.secure.unwrap_or(self.secure),
        }
    }

    /// Names and values, as in a spec file.
    pub fn pairs(&self) -> [(&'static str, String); 3] {
        let addresses: Vec<String> = self.client.iter().map(ToString::to_string).collect();
        let client = if addresses.is_empty() { "127.0.0.1".to_owned() } else { addresses.join(",") };
        [
            ("domain", self.domain.as_str().to_owned()),
            ("dns_port", self.dns_port.number().to_string()),
            ("client", client),
        ]
    }

    /// Formats the content of the settings file.
    pub fn text(&self) -> String {
        let mut text = "# Settings of this machine, written by corediscover. They take precedence over the flags in its units.\n\
                        # `corediscover fleet apply` changes them on all machines, one after the other.\n"
            .to_owned();
        for (name, value) in self.pairs() {
            text.extend([name, ": ", &quoted(&value), "\n"]);
        }
        if self.secure {
            text.push_str("secure: true\n");
        }
        text
    }

    /// Returns the default spec with these settings applied.
    pub fn spec(&self) -> Spec {
        let Self { domain, dns_port, client, secure } = self.clone();
        Spec { secure, domain, dns_port, client, ..Spec::default() }
    }

    /// Whether containers must send DNS queries to the resolver rather than directly to the agent.
    pub fn needs_resolver_for_containers(&self) -> bool {
        serves_containers(&self.spec())
    }
}

/// Returns the content of the drop-in.
pub fn drop_in() -> String {
    format!(
        "# Written by corediscover: the settings in this file take precedence over the unit's flags.\n\
         [Service]\nEnvironment={VARIABLE}={FILE}\n"
    )
}

/// Returns the spec file keys of the settings in `draft` that only apply during provisioning.
pub fn only_at_setup(draft: &Draft) -> Vec<&'static str> {
    let files = &draft.etcd_files;
    let fields = [
        ("servers", draft.servers.is_some()),
        ("etcd", !draft.etcd.is_empty()),
        ("etcd_ca", files.ca.is_some()),
        ("etcd_cert", files.cert.is_some()),
        ("etcd_key", files.key.is_some()),
        ("etcd_user_file", draft.etcd_user.is_some()),
        ("discovery", draft.discovery.is_some()),
        ("join", !draft.join.is_empty()),
        ("encrypt_file", draft.encrypt_file.is_some()),
        ("secure", draft.secure.is_some()),
        ("fleet", draft.fleet.is_some()),
        ("proxy", draft.proxy.is_some()),
        ("scheduler", draft.scheduler.is_some()),
        ("signers", !draft.signers.is_empty()),
        ("binary", draft.binary.is_some()),
        ("datacenter", draft.datacenter.is_some()),
        ("advertise", draft.advertise.is_some()),
        ("node", draft.node.is_some()),
        ("oldest_systemd", draft.systemd.is_some()),
        ("retry_join_wan", draft.wan.federates()),
        ("advertise_wan", draft.wan.advertise.is_some()),
        ("translate_wan_addrs", draft.wan.translate.is_some()),
        ("primary_datacenter", draft.wan.primary.is_some()),
    ];
    fields
        .into_iter()
        .filter(|(_, is_set)| *is_set)
        .map(|(name, _)| name)
        .chain(draft.network.keys())
        .collect()
}

/// Whether a command line in the unit has the flag `-secure`.
fn is_secure(unit: &str) -> bool {
    let joined = unit.replace("\\\n", " ");
    let mut words = joined.lines().filter(|line| line.starts_with("ExecStart=")).flat_map(command_words);
    words.any(|word| matches!(word.as_str(), "-secure" | "--secure" | "-secure=true" | "--secure=true"))
}

fn read<T: std::str::FromStr + Default>(unit: &str, flag: &str) -> Result<T, String> {
    let Some(text) = flag_in_unit(unit, flag) else { return Ok(T::default()) };
    text.parse().map_err(|_| format!("-{flag} {text}"))
}

/// The value of an agent's flag in a unit, in any valid form: with one dash or two, and with `=` or a space before the value.
pub fn flag_in_unit(unit: &str, flag: &str) -> Option<String> {
    // Comments in an edited unit may contain earlier flags.
    let lines: Vec<&str> = unit.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])).collect();
    let joined = lines.join("\n").replace("\\\n", " ");
    let mut words = joined.lines().flat_map(command_words);
    loop {
        let word = words.next()?;
        let Some(rest) =
            word.strip_prefix("--").or(word.strip_prefix('-')).and_then(|word| word.strip_prefix(flag))
        else {
            continue;
        };
        match rest.strip_prefix('=') {
            Some(value) => return Some(value.to_owned()),
            None if rest.is_empty() => return Some(words.next().unwrap_or_default()),
            None => (),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{InForce, only_at_setup};
    use crate::model::draft::Draft;
    use crate::model::format::Format;
    use crate::model::spec_file;

    #[test]
    fn settings_file_round_trips() {
        let own = InForce {
            domain: "corp.example".parse().unwrap(),
            dns_port: "53".parse().unwrap(),
            client: vec!["127.0.0.1".parse().unwrap(), "fd00::7".parse().unwrap()],
            secure: false,
        };
        let file = spec_file::read(&own.text()).unwrap();
        assert_eq!(only_at_setup(&file), [""; 0]);
        assert_eq!(InForce::default().under(&file), own);
        assert_eq!(own.clone().under(&Draft::default()), own, "an empty file changes nothing");
        let usual = spec_file::read(&InForce::default().text()).unwrap();
        assert_eq!(own.under(&usual).pairs(), InForce::default().pairs(), "the defaults are written too");
    }

    #[test]
    fn lists_the_provisioning_only_settings_of_a_printed_spec() {
        let spec = Draft::default().into_spec(Format::CloudInit).unwrap();
        let printed = spec_file::read(&spec_file::print(&spec, Format::CloudInit).unwrap()).unwrap();
        assert_eq!(
            only_at_setup(&printed),
            ["servers", "fleet", "binary", "datacenter", "advertise", "node"]
        );
    }
}
