//! Checks that this machine's machine-id and data directory are not copies of another machine's.

use std::collections::BTreeMap;
use std::net::IpAddr;

use corediscover_base::names::MachineId;
use corediscover_base::shell::quote;
use corediscover_election::{Claim, Incarnation};

use super::{Check, Finding};

pub const NAME: &str = "machine-id";
/// The placeholder that systemd writes into images whose machines generate their id at first boot.
const UNINITIALISED: &str = "uninitialized";

/// Content of the machine-id file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum File {
    /// There is no such file.
    Missing,
    /// It cannot be read, for this reason.
    Unreadable(String),
    /// The file's content.
    Text(String),
}

/// A gossip member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub address: String,
    /// Whether gossip reports it as alive.
    pub alive: bool,
    /// The incarnation of its data directory, from its gossip tag.
    pub disk: Option<String>,
    /// The cluster id in its gossip tag.
    pub cluster: Option<String>,
}

/// Inputs to the machine-id check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// Path of the machine-id file.
    pub path: String,
    pub file: File,
    /// The command that runs this program.
    pub program: String,
    /// The agent's data directory.
    pub data_dir: String,
    /// The incarnation of this machine's data directory, if there is one.
    pub own_disk: Option<Incarnation>,
    /// This machine's own addresses.
    pub own_addresses: Vec<IpAddr>,
    /// The claims in etcd, or the reason why they are unavailable.
    pub claims: Result<Vec<Claim>, String>,
    /// The agent's member list, or the reason why it is unavailable.
    pub members: Result<Vec<Member>, String>,
}

/// Validates the machine-id file and looks for clones in etcd and in gossip.
pub fn judge(facts: &Facts) -> Check {
    let mut findings = Vec::new();
    let restart = "systemctl restart corediscover-agent.service";
    let path = quote(&facts.path);
    let make = format!("rm -f {path} && systemd-machine-id-setup && {restart}");
    let mut id: Option<MachineId> = None;
    match &facts.file {
        File::Missing => findings.push(Finding::error(
            format!("{} is missing", facts.path),
            "the image was built without it, or the file was removed; the agent's next start will fail",
            make.clone(),
        )),
        File::Unreadable(why) => findings.push(Finding::error(
            format!("{} cannot be read", facts.path),
            why.clone(),
            format!("chmod 0444 {path}"),
        )),
        File::Text(text) => match text.trim() {
            "" => findings.push(Finding::error(
                format!("{} is empty", facts.path),
                "the image was built without an id, and none was generated at boot; the agent's next start will fail",
                make.clone(),
            )),
            UNINITIALISED => findings.push(Finding::error(
                format!("{} contains `{UNINITIALISED}`", facts.path),
                "systemd did not generate an id at first boot, or could not write it",
                make.clone(),
            )),
            text => match text.parse() {
                Ok(parsed) => id = Some(parsed),
                Err(error) => findings.push(Finding::error(
                    format!("{} does not contain a valid machine-id", facts.path),
                    error.to_string(),
                    make.clone(),
                )),
            },
        },
    }
    let mut check = Check::of(NAME, Vec::new());
    match &facts.claims {
        Ok(claims) => {
            if let Some(id) = &id {
                findings.extend(cloned_id(facts, id, claims, &make));
            }
            findings.extend(cloned_disks_of_claims(claims, facts));
        }
        Err(why) => check = check.but_not(format!("clones in etcd: {why}")),
    }
    match &facts.members {
        Ok(members) => findings.extend(cloned_disks_of_members(members, facts)),
        Err(why) => check = check.but_not(format!("clones among the members: {why}")),
    }
    check.findings = findings;
    check
}

/// Finds a claim that another machine made with this machine's id. A claim from one of this machine's
/// addresses is its own, made before the data directory was lost.
fn cloned_id(facts: &Facts, id: &MachineId, claims: &[Claim], make: &str) -> Option<Finding> {
    let claim = claims.iter().find(|claim| claim.machine_id == *id)?;
    let is_ours = facts.own_disk.as_ref() == Some(&claim.details.incarnation)
        || claim.address.parse().is_ok_and(|address: IpAddr| facts.own_addresses.contains(&address));
    (!is_ours).then(|| {
        Finding::error(
            format!("machine-id {id} is used twice: {} ({}) has it too", claim.details.name, claim.address),
            "one machine was cloned from the other's disk; only one of them can join the cluster",
            make,
        )
    })
}

/// Finds claims with different machine-ids but the same data directory.
fn cloned_disks_of_claims(claims: &[Claim], facts: &Facts) -> Vec<Finding> {
    let mut disks: BTreeMap<&Incarnation, Vec<String>> = BTreeMap::new();
    for claim in claims {
        let who = format!("{} ({})", claim.details.name, claim.address);
        disks.entry(&claim.details.incarnation).or_default().push(who);
    }
    several(disks.into_values(), facts)
}

fn cloned_disks_of_members(members: &[Member], facts: &Facts) -> Vec<Finding> {
    let mut disks: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for member in members.iter().filter(|member| member.alive) {
        if let Some(disk) = member.disk.as_deref().filter(|disk| !disk.is_empty()) {
            disks.entry(disk).or_default().push(format!("{} ({})", member.name, member.address));
        }
    }
    several(disks.into_values(), facts)
}

fn several(disks: impl Iterator<Item = Vec<String>>, facts: &Facts) -> Vec<Finding> {
    let copies = disks.filter(|machines| machines.len() > 1);
    copies
        .map(|machines| {
            Finding::error(
                format!("{} have the same data directory", machines.join(" and ")),
                "one machine was cloned from the other's disk, including the agent's data",
                format!(
                    "systemctl stop corediscover-agent.service && {} operator reset --data-dir {}; \
                     systemctl start corediscover-agent.service # on the clone",
                    facts.program,
                    quote(&facts.data_dir)
                ),
            )
        })
        .collect()
}

#[cfg(test)]
pub(super) mod tests {
    use corediscover_election::{Claim, ClaimDetails, Incarnation};

    use super::{Facts, File, Member, judge};

    pub(in crate::model) const ID: &str = "0123456789abcdef0123456789abcdef";

    pub(in crate::model) fn claim(id: &str, address: &str, disk: u128) -> Claim {
        Claim {
            machine_id: id.parse().unwrap(),
            address: address.to_owned(),
            details: ClaimDetails {
                incarnation: Incarnation::from_random(disk),
                name: format!("host-{address}"),
                boot_id: "boot".to_owned(),
                version: "1".to_owned(),
                protocol: 1,
                cluster: None,
            },
            created: 1,
            revision: 1,
        }
    }

    pub(in crate::model) fn member(name: &str, address: &str, disk: u128) -> Member {
        Member {
            name: name.to_owned(),
            address: address.to_owned(),
            alive: true,
            disk: Some(Incarnation::from_random(disk).to_string()),
            cluster: None,
        }
    }

    fn facts(text: &str) -> Facts {
        Facts {
            path: "/etc/machine-id".to_owned(),
            file: File::Text(text.to_owned()),
            program: "corediscover".to_owned(),
            data_dir: "/var/lib/corediscover".to_owned(),
            own_disk: Some(Incarnation::from_random(1)),
            own_addresses: vec!["10.0.0.1".parse().unwrap()],
            claims: Ok(vec![claim(ID, "10.0.0.1", 1), claim("other", "10.0.0.2", 2)]),
            members: Ok(vec![member("a", "10.0.0.1", 1), member("b", "10.0.0.2", 2)]),
        }
    }

    #[test]
    fn passes_with_unique_id_and_data_directory() {
        assert!(judge(&facts(&format!("{ID}\n"))).is_fine());
    }

    #[test]
    fn a_file_without_a_valid_id_is_an_error() {
        for (text, symptom) in [
            ("", "/etc/machine-id is empty"),
            ("\n", "/etc/machine-id is empty"),
            ("uninitialized\n", "/etc/machine-id contains `uninitialized`"),
            ("a b", "/etc/machine-id does not contain a valid machine-id"),
        ] {
            let found = judge(&facts(text));
            assert_eq!(found.findings[0].symptom, symptom);
            assert!(found.findings[0].fix.starts_with("rm -f /etc/machine-id && systemd-machine-id-setup"));
        }
        let found = judge(&Facts { file: File::Missing, ..facts("") });
        assert_eq!(found.findings[0].symptom, "/etc/machine-id is missing");
        let found = judge(&Facts { file: File::Unreadable("no".to_owned()), ..facts("") });
        assert_eq!(found.findings[0].symptom, "/etc/machine-id cannot be read");
    }

    #[test]
    fn reports_another_machine_claiming_the_same_id() {
        let clone = Facts { claims: Ok(vec![claim(ID, "10.0.0.9", 9)]), ..facts(ID) };
        let found = judge(&clone);
        assert_eq!(
            found.findings[0].symptom,
            format!("machine-id {ID} is used twice: host-10.0.0.9 (10.0.0.9) has it too")
        );
        let lost_disk = Facts { claims: Ok(vec![claim(ID, "10.0.0.1", 9)]), ..facts(ID) };
        assert!(judge(&lost_disk).is_fine(), "our own claim, made before the disk was lost");
        let moved = Facts { claims: Ok(vec![claim(ID, "10.0.0.9", 1)]), ..facts(ID) };
        assert!(judge(&moved).is_fine(), "our own claim, made before the address changed");
    }

    #[test]
    fn detects_cloned_data_directory_in_etcd_and_in_gossip() {
        let twice =
            Facts { claims: Ok(vec![claim(ID, "10.0.0.1", 1), claim("b", "10.0.0.2", 1)]), ..facts(ID) };
        assert!(judge(&twice).findings[0].symptom.ends_with("have the same data directory"));
        let members = vec![member("a", "10.0.0.1", 1), member("b", "10.0.0.2", 1)];
        let found = judge(&Facts { members: Ok(members.clone()), ..facts(ID) });
        assert_eq!(found.findings[0].symptom, "a (10.0.0.1) and b (10.0.0.2) have the same data directory");
        let left = members.into_iter().map(|member| Member { alive: member.name == "a", ..member }).collect();
        assert!(judge(&Facts { members: Ok(left), ..facts(ID) }).is_fine());
    }

    #[test]
    fn without_etcd_and_agent_clones_are_reported_as_not_checked() {
        let alone =
            Facts { claims: Err("no etcd".to_owned()), members: Err("no agent".to_owned()), ..facts(ID) };
        let found = judge(&alone);
        assert_eq!((found.findings.len(), found.not_checked.len()), (0, 2));
    }
}
