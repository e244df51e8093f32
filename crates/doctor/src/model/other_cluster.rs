//! The finding for an agent that is configured to join another cluster.

use corediscover_base::shell::quote;
use corediscover_gossip::OtherCluster;
use corediscover_gossip::other_cluster::{Place, moving_command, symptom};

use super::Finding;

pub(super) fn finding(other: &OtherCluster, place: &Place) -> Finding {
    let symptom = symptom(other);
    let cause = "the clusters were bootstrapped separately while they could not reach each other; two clusters cannot be merged";
    let fix = moving_command(other, place).unwrap_or_else(|| {
        let unit = place.unit.as_deref().unwrap_or("corediscover-agent.service");
        format!(
            "systemctl cat {} # this unit makes the agent join {}: remove that setting, then restart the unit",
            quote(unit),
            other.address.ip()
        )
    });
    Finding::error(symptom, cause, fix)
}

#[cfg(test)]
mod tests {
    use super::{OtherCluster, Place, finding};

    #[test]
    fn the_fix_resets_only_a_lone_machine_that_joins_a_larger_cluster() {
        let place = Place {
            program: "corediscover".to_owned(),
            data_dir: Some("/var/lib/corediscover".to_owned()),
            unit: Some("corediscover-agent.service".to_owned()),
            has_etcd: false,
        };
        for (members, own_members, resets) in
            [(3, 1, true), (1, 3, false), (3, 3, false), (1, 1, false), (5, 2, false)]
        {
            let other = OtherCluster {
                address: "10.0.0.3:8301".parse().unwrap(),
                cluster: "b0000000-0000-4000-8000-000000000000".to_owned(),
                members,
                servers: Vec::new(),
                own: "a0000000-0000-4000-8000-000000000000".to_owned(),
                own_members,
                encrypt: None,
            };
            let fix = finding(&other, &place).fix;
            assert_eq!(fix.contains("reset"), resets, "{fix}");
            assert!(!fix.contains("rm "), "{fix}");
            let without_unit = finding(&other, &Place { unit: None, ..place.clone() }).fix;
            assert!(!without_unit.contains("reset"), "{without_unit}");
        }
    }
}
