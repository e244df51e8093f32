//! Decides whether `fleet up` secures the machines that it sets up.

use corediscover_catalog::acl::SecurityMode;

use super::{Facts, Plan};

/// Returns the cluster's security mode, which new machines inherit. `secure` is the flag `--secure`.
/// Returns `None` if the flag was given for an existing cluster that is not secured.
pub fn security_mode(plan: &Plan, facts: &[Facts], secure: bool) -> Option<SecurityMode> {
    let members = || facts.iter().zip(&plan.parts).filter(|(_, part)| part.becomes.is_none());
    let is_new = members().next().is_none();
    // The units decide if all agents are down, or if the first run was interrupted.
    let is_configured = facts.iter().any(|facts| facts.in_force().is_ok_and(|settings| settings.secure));
    let configured = if is_configured || is_new && secure { SecurityMode::On } else { SecurityMode::Off };
    let mode = members().filter_map(|(facts, _)| facts.security).min().unwrap_or(configured);
    (!secure || mode == SecurityMode::On).then_some(mode)
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::acl::SecurityMode::{Audit, Off, On};
    use corediscover_provision::model::spec::Servers;

    use super::super::{Part, Role, Settings};
    use super::{Facts, Plan, security_mode};

    #[test]
    fn flag_secures_only_a_new_cluster_and_later_machines_inherit_the_mode() {
        let new = Some(Role::Server);
        for (becomes, security, flags, secure, expected) in [
            (new, None, "", false, Some(Off)),
            (new, None, "", true, Some(On)),
            (new, None, "-secure", false, Some(On)),
            (None, Some(On), "", false, Some(On)),
            (None, None, "-secure", true, Some(On)),
            (None, Some(Audit), "", false, Some(Audit)),
            (None, Some(Audit), "", true, None),
            (None, None, "", true, None),
        ] {
            let parts = vec![Part { address: [10, 0, 0, 1].into(), becomes }];
            let plan =
                Plan { parts, join: Vec::new(), servers: Servers::one(), settings: Settings::default() };
            let facts =
                Facts { security, unit: Some(format!("ExecStart=/x agent {flags}\n")), ..Facts::default() };
            assert_eq!(
                security_mode(&plan, &[facts], secure),
                expected,
                "{becomes:?} {security:?} {flags} {secure}"
            );
        }
    }
}
