//! Decides whether `fleet up` replaces a member's binary.

use super::{Facts, Plan};
use crate::model::release::is_newer;

/// Whether this member keeps its binary. `named` is true if the user specified the binary to install, and
/// `version` is the version of the binary that would be installed.
///
/// Adding a machine does not upgrade the others, and a binary is never downgraded unless the user specifies
/// the older one.
pub fn keeps_program(plan: &Plan, number: usize, facts: &Facts, named: bool, version: &str) -> bool {
    let is_member = plan.parts[number].becomes.is_none();
    let Some(has) = facts.version.as_deref().filter(|_| is_member && !named) else { return false };
    let adds = plan.parts.iter().any(|part| part.becomes.is_some());
    adds || is_newer(has, version)
}

#[cfg(test)]
mod tests {
    use corediscover_provision::model::spec::Servers;

    use super::super::{Part, Plan, Role, Settings};
    use super::{Facts, keeps_program};

    #[test]
    fn replaces_member_binary_only_when_requested() {
        let plan = |more: Option<Role>| {
            let part = |becomes| Part { address: [10, 0, 0, 1].into(), becomes };
            let parts = vec![part(None), part(more)];
            Plan { parts, join: Vec::new(), servers: Servers::default(), settings: Settings::default() }
        };
        let facts = |version: &str| Facts { version: Some(version.to_owned()), ..Facts::default() };
        for (more, has, named, keeps) in [
            (Some(Role::Client), "0.5.0", false, true),
            (Some(Role::Client), "0.5.0", true, false),
            (None, "0.5.0", false, false),
            (None, "0.6.0", false, false),
            (None, "0.10.0", false, true),
            (None, "0.10.0", true, false),
        ] {
            let got = keeps_program(&plan(more), 0, &facts(has), named, "0.6.0");
            assert_eq!(got, keeps, "{more:?} {has} {named}");
        }
        // New machines and machines without a working binary always get the binary.
        assert!(!keeps_program(&plan(Some(Role::Client)), 1, &facts("0.5.0"), false, "0.6.0"));
        assert!(!keeps_program(&plan(Some(Role::Client)), 0, &Facts::default(), false, "0.6.0"));
    }
}
