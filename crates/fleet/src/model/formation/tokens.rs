//! Warns before `fleet up` makes a machine subject to the cluster's ACLs.

use super::Facts;

/// Returns the warning for machines whose units will now need ACL tokens: new members, and upgraded members
/// that did not enforce ACLs. `is_changed` reports whether a machine joins the cluster or gets the new
/// binary.
pub fn token_warning(machines: &[Facts], is_changed: impl Fn(usize) -> bool) -> Option<String> {
    let closed = machines.iter().find(|machine| machine.denies)?;
    let affected =
        machines.iter().enumerate().filter(|(number, machine)| !machine.denies && is_changed(*number));
    let names: Vec<&str> = affected.map(|(_, machine)| machine.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "warning: {} rejects requests without an ACL token, and every member enforces the cluster's policy. On {}, the \
             registrator, proxy, template and reboot units will need tokens, and DNS will need a token or a policy for the \
             anonymous token (\"Switching ACLs on\" in docs/security.md). `corediscover fleet secure` provides these tokens",
            closed.name,
            names.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{Facts, token_warning};
    use crate::model::probe::output_of;

    #[test]
    fn warns_only_about_changed_machines_that_start_enforcing_acls() {
        let machine = |name: &str, flag: &str| {
            let mut facts = Facts { name: name.to_owned(), ..Facts::default() };
            facts.read(&output_of(&[(flag, "")]));
            facts
        };
        let machines = [machine("closed", "denies"), machine("kept", "agent"), machine("new", "")];
        let warning = token_warning(&machines, |number| number != 1).unwrap();
        assert!(warning.contains("On new, the registrator"), "{warning}");
        assert_eq!(token_warning(&machines, |number| number == 0), None);
        assert_eq!(token_warning(&machines[1..], |_| true), None);
    }
}
