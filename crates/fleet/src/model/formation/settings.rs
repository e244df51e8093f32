//! Combines the user's flags with the settings of existing members, which `fleet up` does not change.

use corediscover_base::names::Datacenter;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::flag_in_unit;
use corediscover_provision::model::spec::{DnsPort, Domain, Servers};

use super::{Facts, Refusal};

/// Returns the hint on how to change a setting on existing members.
fn apply(setting: &str) -> String {
    format!(
        "Omit the flag, or change it on all members, one at a time: `corediscover fleet apply --set {setting} HOST…`"
    )
}

/// The user's flags. `None` means the cluster's setting, or the default for a new cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestedSettings {
    /// Number of initial servers.
    pub servers: Option<Servers>,
    /// Name of the datacenter.
    pub datacenter: Option<Datacenter>,
    /// The DNS domain.
    pub domain: Option<Domain>,
    /// The agents' DNS port.
    pub dns_port: Option<DnsPort>,
}

/// The settings for new machines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// Name of the datacenter.
    pub datacenter: Datacenter,
    /// The DNS domain.
    pub domain: Domain,
    /// The agents' DNS port.
    pub dns_port: DnsPort,
    /// Notes for the user.
    pub notes: Vec<String>,
}

impl RequestedSettings {
    /// Combines the flags with the settings of the machines that are already members.
    ///
    /// # Errors
    /// If a flag conflicts with a member's setting that is cluster-wide or that `fleet up` cannot change.
    pub(super) fn settle(&self, members: &[&Facts], anybody_is_new: bool) -> Result<Settings, Refusal> {
        let units: Vec<(&Facts, &str)> =
            members.iter().filter_map(|member| Some((*member, member.unit.as_deref()?))).collect();
        let datacenters = flag_values(&units, "datacenter", None, |_| None);
        let domains = flag_values(&units, "domain", Some(Domain::default()), |file| file.domain.clone());
        let ports = flag_values(&units, "dns-port", Some(DnsPort::default()), |file| file.dns_port);
        let servers: Vec<(&Facts, Servers)> = flag_values(&units, "bootstrap-expect", None, |_| None);
        let refuse = |member: &Facts, flag, has: String, asked: String, how: String| {
            Err(Refusal::Settled { name: member.name.clone(), flag, has, asked, how })
        };
        if let Some((member, has, asked)) = other(&servers, self.servers.as_ref()) {
            let (has, asked) = (has.count().to_string(), asked.count().to_string());
            let how = format!(
                "Omit the flag. To change the number of servers of a running cluster, run `corediscover operator servers set \
                 {asked}`"
            );
            return refuse(member, "--servers", has, asked, how);
        }
        if let Some((member, has, asked)) = other(&datacenters, self.datacenter.as_ref()) {
            let how = "Omit the flag. Another datacenter needs its own cluster with other machines";
            return refuse(member, "--datacenter", has.to_string(), asked.to_string(), how.to_owned());
        }
        if let Some((member, has, asked)) = other(&domains, self.domain.as_ref()) {
            let (has, asked) = (has.as_str().to_owned(), asked.as_str().to_owned());
            let how = apply(&format!("domain={asked}"));
            return refuse(member, "--domain", has, asked, how);
        }
        let mut notes = Vec::new();
        if let Some((member, has, asked)) = other(&ports, self.dns_port.as_ref()) {
            let (has, asked) = (has.number().to_string(), asked.number().to_string());
            if !anybody_is_new {
                let how = apply(&format!("dns-port={asked}"));
                return refuse(member, "--dns-port", has, asked, how);
            }
            // The port may differ between machines, because an old systemd may need another one.
            notes.push(format!(
                "--dns-port {asked} is only used for new machines; members keep theirs ({}: {has})",
                member.name
            ));
        }
        Ok(Settings {
            datacenter: self.datacenter.clone().or_else(|| first(&datacenters)).unwrap_or_default(),
            domain: self.domain.clone().or_else(|| first(&domains)).unwrap_or_default(),
            dns_port: self.dns_port.or_else(|| first(&ports)).unwrap_or_default(),
            notes,
        })
    }
}

/// Returns each member's value of a setting: from `in_file`, else from `flag` in its unit, else the default
/// `default`. Units with an unparsable value were edited by hand and are skipped.
fn flag_values<'a, T: std::str::FromStr + Clone>(
    units: &[(&'a Facts, &str)],
    flag: &str,
    default: Option<T>,
    in_file: impl Fn(&Draft) -> Option<T>,
) -> Vec<(&'a Facts, T)> {
    let of_unit = |unit: &str| match flag_in_unit(unit, flag) {
        Some(text) => text.parse().ok(),
        None => default.clone(),
    };
    let of = |member: &Facts, unit: &str| in_file(&member.settings).or_else(|| of_unit(unit));
    units.iter().filter_map(|(member, unit)| Some((*member, of(member, unit)?))).collect()
}

/// Finds the first member whose value differs from the requested one.
fn other<'a, 'b, T: PartialEq>(
    flag_values: &'b [(&'a Facts, T)],
    asked: Option<&'b T>,
) -> Option<(&'a Facts, &'b T, &'b T)> {
    let asked = asked?;
    flag_values.iter().find(|(_, has)| has != asked).map(|(member, has)| (*member, has, asked))
}

fn first<T: Clone>(flag_values: &[(&Facts, T)]) -> Option<T> {
    flag_values.first().map(|(_, has)| has.clone())
}
