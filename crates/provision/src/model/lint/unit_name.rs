//! Checks the names of the units in user-data.

use corediscover_base::unit_name::fault;

use super::yaml::Node;
use super::{Finding, Rule};

/// Files for systemd-networkd. They are not units, but coreos-cloudinit accepts them in the same list.
const NETWORK_TYPES: [&str; 3] = ["network", "netdev", "link"];

/// Checks the name of an embedded unit. `takes_network` also allows names of systemd-networkd files.
pub(super) fn check(name: &Node, takes_network: bool, findings: &mut Vec<Finding>) {
    let text = name.text().unwrap_or_default();
    let is_network =
        takes_network && text.rsplit_once('.').is_some_and(|(_, kind)| NETWORK_TYPES.contains(&kind));
    if let Some(fault) = fault(text).filter(|_| !is_network) {
        findings.push(Finding::at(
            name,
            Rule::UnitName,
            fault,
            "use a name such as `web.service` or `web@1.service`",
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::fault;

    #[test]
    fn rejects_invalid_names_with_fleet_messages() {
        for (name, text) in [
            ("", "unit name cannot be empty"),
            ("a", "unit name must contain \".\""),
            ("a.", "unit name cannot end in \".\""),
            ("a.x", "invalid unit type: \"x\""),
            ("a@1.mount", "invalid unit type for template: \"mount\""),
            ("a b.service", "invalid character ' ' in unit name"),
            ("@a.service", "unit name cannot start in \"@\""),
        ] {
            assert_eq!(fault(name).as_deref(), Some(text), "{name}");
        }
        assert_eq!(
            fault(&format!("{}.service", "a".repeat(256))).unwrap(),
            "unit name exceeds maximum length (256)"
        );
        for name in ["a.service", "a@.timer", "dev-\\x2d.mount", "a:b@1.service"] {
            assert_eq!(fault(name), None, "{name}");
        }
    }
}
