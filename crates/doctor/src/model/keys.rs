//! Finds stale etcd keys left by removed machines, other programs or other clusters.

use corediscover_base::names::ClusterId;
use corediscover_base::shell::quote;
use corediscover_election::{Claim, InitialMember, View};

use super::identity::Member;
use super::{Check, Finding};

pub const NAME: &str = "keys";

/// Inputs to the check for stale etcd keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// The claims and the bootstrap certificate in etcd, or the reason why they are unavailable.
    pub view: Result<View, String>,
    /// The agent's member list, or the reason why it is unavailable.
    pub members: Result<Vec<Member>, String>,
    /// This machine's cluster id, from its agent or else from its data directory.
    pub cluster: Option<ClusterId>,
    /// Prefix of the keys in etcd, without a slash at the end.
    pub prefix: String,
    /// The command that removes a key. The key is appended.
    pub remove: String,
}

impl Facts {
    /// Returns the command that removes `key` under the prefix. The key is quoted because anyone with write
    /// access to etcd can choose its name.
    fn removal(&self, key: &str) -> String {
        format!("{} {}", self.remove, quote(&format!("{}/{key}", self.prefix)))
    }
}

/// Reports keys written by other programs, stale claims, and a bootstrap certificate of another cluster.
pub fn judge(facts: &Facts) -> Check {
    let view = match &facts.view {
        Ok(view) => view,
        Err(why) => return Check::not_checked(NAME, why),
    };
    let mut findings = Vec::new();
    for stranger in &view.strangers {
        findings.push(Finding::warning(
            format!("{}/machines/{stranger} belongs to no machine of this cluster", facts.prefix),
            "another program wrote it, such as an older bootstrap script, and it never expires",
            facts.removal(&format!("machines/{stranger}")),
        ));
    }
    findings.extend(certificate(facts, view));
    let mut check = Check::of(NAME, Vec::new());
    match &facts.members {
        Ok(members) => findings.extend(view.claims.iter().filter_map(|claim| stale(claim, members, facts))),
        Err(why) => check = check.but_not(format!("claims of machines that are not members: {why}")),
    }
    check.findings = findings;
    check
}

fn stale(claim: &Claim, members: &[Member], facts: &Facts) -> Option<Finding> {
    let is_this = |member: &&Member| {
        member.address == claim.address || member.disk.as_deref() == Some(claim.details.incarnation.as_str())
    };
    let (id, prefix) = (&claim.machine_id, &facts.prefix);
    let owner = format!("{prefix}/machines/{id} is the claim of {} ({})", claim.details.name, claim.address);
    if let Some(member) = members.iter().find(is_this) {
        return (!member.alive).then(|| {
            Finding::warning(
                format!("{owner}, which is not alive in gossip"),
                "that machine is down or cut off. If it is down, its claim expires without any action",
                format!("systemctl start corediscover-agent.service # on {}", quote(&member.name)),
            )
        });
    }
    Some(Finding::warning(
        format!("{owner}, which is not a member"),
        "that machine is still waiting to join, cannot reach the others, or is gone",
        format!(
            "{} && {}",
            facts.removal(&format!("machines/{id}")),
            facts.removal(&format!("incarnations/{id}"))
        ),
    ))
}

fn certificate(facts: &Facts, view: &View) -> Option<Finding> {
    let (certificate, _) = view.certificate.as_ref()?;
    let own = facts.cluster.as_ref().filter(|own| certificate.cluster_id != **own)?;
    let (named, prefix) = (&certificate.cluster_id, &facts.prefix);
    let symptom = format!("{prefix}/cluster names cluster {named}, but this machine belongs to {own}");
    let is_member = |server: &InitialMember| {
        let members = facts.members.iter().flatten();
        members.filter_map(|member| member.disk.as_deref()).any(|disk| disk == server.incarnation.as_str())
    };
    Some(if certificate.initial.iter().any(is_member) {
        Finding::error(
            symptom,
            "etcd was restored from a backup, so the key names an earlier cluster whose servers now belong to this \
             one. New machines would wait for that earlier cluster",
            // Removing the key is safe, because the running cluster then writes its own bootstrap certificate
            // to etcd again.
            facts.removal("cluster"),
        )
    } else {
        // Never suggest removing this certificate: without it, its cluster could be bootstrapped a second time.
        Finding::error(
            symptom,
            "two clusters use the same prefix, and new machines join the cluster recorded in etcd. Give each cluster \
             its own --prefix, or move the machines of one cluster to the other",
            "systemctl cat corediscover-agent.service # shows this machine's --etcd and --prefix",
        )
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use corediscover_base::names::ClusterId;
    use corediscover_election::{Certificate, InitialMember, View};

    use super::super::identity::tests::{ID, claim, member};
    use super::{Facts, judge};
    use crate::model::Level;
    use crate::model::identity::Member;

    fn facts() -> Facts {
        let certificate = Certificate {
            cluster_id: ClusterId::from_random(1),
            epoch: 1,
            expect: 3,
            initial: Vec::new(),
            bound: BTreeSet::new(),
            formed: true,
            closed: Vec::new(),
            key_ring: None,
        };
        let view = View {
            claims: vec![claim(ID, "10.0.0.1", 1)],
            strangers: Vec::new(),
            certificate: Some((certificate, 1)),
        };
        Facts {
            view: Ok(view),
            members: Ok(vec![member("a", "10.0.0.1", 1)]),
            cluster: Some(ClusterId::from_random(1)),
            prefix: "/p".to_owned(),
            remove: "etcdctl del".to_owned(),
        }
    }

    #[test]
    fn accepts_claims_of_members_and_own_certificate() {
        assert!(judge(&facts()).is_fine());
    }

    #[test]
    fn claim_without_a_live_member_is_stale() {
        let gone = judge(&Facts { members: Ok(Vec::new()), ..facts() });
        assert_eq!(gone.findings[0].level, Level::Warning);
        assert_eq!(
            gone.findings[0].fix,
            format!("etcdctl del /p/machines/{ID} && etcdctl del /p/incarnations/{ID}")
        );
        let dead = Member { alive: false, ..member("a", "10.0.0.1", 1) };
        let down = judge(&Facts { members: Ok(vec![dead]), ..facts() });
        assert_eq!(down.findings[0].fix, "systemctl start corediscover-agent.service # on a");
        let moved = member("a", "10.0.0.7", 1);
        assert!(judge(&Facts { members: Ok(vec![moved]), ..facts() }).is_fine());
    }

    #[test]
    fn suggests_removing_a_key_written_by_another_program() {
        let mut facts = facts();
        let Ok(view) = &mut facts.view else { panic!() };
        view.strangers.push("old".parse().unwrap());
        assert_eq!(judge(&facts).findings[0].fix, "etcdctl del /p/machines/old");
    }

    #[test]
    fn suggests_removing_foreign_certificate_only_if_its_servers_are_members() {
        let mut facts = Facts { cluster: Some(ClusterId::from_random(2)), ..facts() };
        let found = judge(&facts);
        assert_eq!(found.findings[0].level, Level::Error);
        assert!(
            found.findings[0].fix.starts_with("systemctl cat "),
            "the other cluster may be alive: {found:?}"
        );
        let Ok(View { certificate: Some((certificate, _)), claims, .. }) = &mut facts.view else { panic!() };
        certificate.initial.push(InitialMember {
            machine_id: ID.parse().unwrap(),
            address: "10.0.0.1".to_owned(),
            incarnation: claims[0].details.incarnation.clone(),
        });
        assert_eq!(judge(&facts).findings[0].fix, "etcdctl del /p/cluster");
    }

    #[test]
    fn missing_facts_are_reported_as_not_checked() {
        assert_eq!(judge(&Facts { view: Err("no etcd".to_owned()), ..facts() }).not_checked, ["no etcd"]);
        let alone = judge(&Facts { members: Err("no agent".to_owned()), ..facts() });
        assert_eq!((alone.findings.len(), alone.not_checked.len()), (0, 1));
    }
}
