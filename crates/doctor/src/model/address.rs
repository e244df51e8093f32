//! Checks the agent's advertised address and compares it with the address that would be chosen now.

use std::net::IpAddr;

use corediscover_base::address::{
    AddressSource, Facts as Machine, Objection, Refusal, Verdict, choose, objection,
};
use corediscover_base::shell::quote;

use super::{Check, Finding};

pub const NAME: &str = "address";
/// Makes the agent choose its address again.
const RESTART: &str = "systemctl restart corediscover-agent.service";
/// The file for the address variables on machines where nothing writes them.
const ENVIRONMENT: &str = "/etc/environment";

/// The agent's `-advertise` setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Advertise {
    /// A fixed address.
    Fixed(IpAddr),
    /// The address that this source resolves to.
    Source(AddressSource),
}

/// Inputs to the address check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// The agent's `-advertise` setting.
    pub advertise: Advertise,
    /// The address that the agent advertises, or the reason why it is unknown.
    pub advertised: Result<IpAddr, String>,
    /// This machine's interfaces, addresses and address variables.
    pub machine: Machine,
    /// Path of the agent's unit file, if there is one.
    pub unit: Option<String>,
    /// The command that shows all addresses.
    pub show: String,
}

/// Checks that the advertised address is usable and would be chosen again after a restart.
pub fn judge(facts: &Facts) -> Check {
    let mut findings = Vec::new();
    let chosen = match &facts.advertise {
        Advertise::Fixed(address) => {
            findings.extend(unusable(*address, facts, "the agent is set to advertise"));
            Some(*address)
        }
        Advertise::Source(source) => match choose(source, &facts.machine) {
            Ok(choice) => {
                findings.extend(unusable(
                    choice.address,
                    facts,
                    "at its next start the agent will advertise",
                ));
                Some(choice.address)
            }
            Err(refusal) => {
                findings.push(refused(source, &refusal, facts));
                None
            }
        },
    };
    let advertised = match &facts.advertised {
        Ok(advertised) => *advertised,
        Err(why) => {
            return Check::of(NAME, findings)
                .but_not(format!("the address that the agent advertises: {why}"));
        }
    };
    if findings.is_empty() && chosen != Some(advertised) {
        findings.extend(unusable(advertised, facts, "the agent advertises"));
    }
    if let Some(chosen) = chosen
        && chosen != advertised
        && findings.is_empty()
    {
        findings.push(Finding::error(
            format!("the agent advertises {advertised}, but `corediscover address` now chooses {chosen}"),
            "the machine's addresses, or the settings that choose one, changed since the agent started",
            RESTART,
        ));
    }
    Check::of(NAME, findings)
}

/// Reports an address that other machines cannot use, or that is not assigned to this machine. An unassigned
/// public address is allowed, because many clouds use NAT.
fn unusable(address: IpAddr, facts: &Facts, statement: &str) -> Option<Finding> {
    let is_here = facts.machine.interface_of(address).is_some();
    let against = objection(address, &facts.machine)
        .or_else(|| (!is_here && !is_public(address)).then_some(Objection::Elsewhere))?;
    Some(Finding::error(
        format!("{statement} {address}, which other machines cannot use"),
        against.to_string(),
        fix(facts, Some(address)),
    ))
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => !v4.is_private() && !v4.is_loopback() && !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_unique_local() && !v6.is_loopback() && !v6.is_unicast_link_local(),
    }
}

fn refused(source: &AddressSource, refusal: &Refusal, facts: &Facts) -> Finding {
    let bad = refusal.considered.iter().filter(|candidate| matches!(candidate.verdict, Verdict::Refused(_)));
    let reasons: Vec<String> = bad.map(ToString::to_string).collect();
    let cause = if reasons.is_empty() { refusal.advice.clone() } else { reasons.join("; ") };
    Finding::error(
        format!(
            "at its next start the agent will find no address to advertise ({source}): {}",
            refusal.reason
        ),
        cause,
        fix(facts, None),
    )
}

/// The command that gives the agent a usable address.
fn fix(facts: &Facts, wrong: Option<IpAddr>) -> String {
    let usable = usable(facts);
    match (&facts.advertise, usable) {
        (Advertise::Source(source @ (AddressSource::Private | AddressSource::Public)), Some(address)) => {
            let name = source.variable();
            format!(
                "touch {ENVIRONMENT} && sed -i '/^{name}=/d' {ENVIRONMENT} && echo {name}={address} >>{ENVIRONMENT} && \
                 {RESTART}"
            )
        }
        (Advertise::Fixed(old), Some(address)) if wrong == Some(*old) && facts.unit.is_some() => {
            let unit = quote(facts.unit.as_deref().unwrap_or_default());
            // The flag may be the last word of its line, and may have `=` before its value.
            format!(
                "sed -i 's/\\(--\\?advertise[= ]\\){old}\\( \\|$\\)/\\1{address}\\2/' {unit} && systemctl daemon-reload && \
                 {RESTART}"
            )
        }
        (Advertise::Source(AddressSource::Auto), Some(_)) => RESTART.to_owned(),
        // The machine has no usable address yet: show the operator all of them.
        _ => facts.show.clone(),
    }
}

/// Picks a usable address of this machine, preferring the advertised one, then that of the default route.
fn usable(facts: &Facts) -> Option<IpAddr> {
    let is_usable = |address: &IpAddr| {
        facts.machine.interface_of(*address).is_some() && objection(*address, &facts.machine).is_none()
    };
    let all = facts.machine.addresses.iter().map(|entry| entry.address);
    let advertised = facts.advertised.as_ref().ok().copied();
    let mut candidates = advertised.into_iter().chain(facts.machine.default_v4).chain(all);
    candidates.find(is_usable)
}

#[cfg(test)]
mod tests {
    use corediscover_base::address::variables::Variable;
    use corediscover_base::address::{AddressSource, Flags, InterfaceAddress};

    use super::{Advertise, Facts, judge};

    fn machine(addresses: &[(&str, &str)], private: &str) -> corediscover_base::address::Facts {
        let entry = |(interface, address): &(&str, &str)| InterfaceAddress {
            interface: (*interface).to_owned(),
            address: address.parse().unwrap(),
            prefix: 24,
            flags: Flags { up: true, ..Flags::default() },
        };
        let variable = Variable { name: "COREOS_PRIVATE_IPV4".to_owned(), value: private.to_owned() };
        corediscover_base::address::Facts {
            addresses: addresses.iter().map(entry).collect(),
            files: vec![("/etc/environment".to_owned(), Some(vec![variable]))],
            ..corediscover_base::address::Facts::default()
        }
    }

    fn facts(private: &str, advertised: &str) -> Facts {
        Facts {
            advertise: Advertise::Source(AddressSource::Private),
            advertised: Ok(advertised.parse().unwrap()),
            machine: machine(
                &[("eth0", "10.0.0.1"), ("eth1", "10.1.0.1"), ("docker0", "172.17.0.1")],
                private,
            ),
            unit: None,
            show: "show".to_owned(),
        }
    }

    #[test]
    fn accepts_advertised_address_that_would_be_chosen_again() {
        assert!(judge(&facts("10.0.0.1", "10.0.0.1")).is_fine());
    }

    #[test]
    fn suggests_restart_when_another_address_would_be_chosen() {
        let found = judge(&facts("10.1.0.1", "10.0.0.1"));
        assert!(found.findings[0].symptom.contains("advertises 10.0.0.1"), "{found:?}");
        assert_eq!(found.findings[0].fix, "systemctl restart corediscover-agent.service");
    }

    #[test]
    fn rejects_loopback_and_container_addresses_and_suggests_a_usable_one() {
        for bad in ["127.0.0.1", "172.17.0.1", "", "0.0.0.0"] {
            let found = judge(&facts(bad, "10.0.0.1"));
            assert!(found.findings[0].symptom.contains("find no address"), "{found:?}");
            assert!(found.findings[0].fix.contains("echo COREOS_PRIVATE_IPV4=10.0.0.1 >>/etc/environment"));
        }
    }

    #[test]
    fn an_address_on_no_interface_is_an_error() {
        let found = judge(&facts("10.9.0.1", "10.9.0.1"));
        let [finding] = &found.findings[..] else { panic!("{found:?}") };
        assert_eq!(finding.cause, "not assigned to any interface of this machine");
        assert!(finding.fix.contains("COREOS_PRIVATE_IPV4=10.0.0.1"), "{finding:?}");
        let auto = Facts {
            advertise: Advertise::Source("interface:eth0".parse().unwrap()),
            ..facts("", "10.9.0.1")
        };
        assert!(judge(&auto).findings[0].symptom.contains("the agent advertises 10.9.0.1"));
    }

    #[test]
    fn checks_fixed_address_but_allows_public_one_behind_nat() {
        let fixed = |address: &str| Facts {
            advertise: Advertise::Fixed(address.parse().unwrap()),
            unit: Some("/etc/systemd/system/corediscover-agent.service".to_owned()),
            ..facts("", address)
        };
        assert!(judge(&fixed("192.0.2.1")).is_fine() && judge(&fixed("10.1.0.1")).is_fine());
        let found = judge(&fixed("10.9.0.1"));
        assert!(found.findings[0].fix.contains("/\\110.0.0.1\\2/"), "{found:?}");
    }

    #[test]
    fn checks_next_address_even_without_a_running_agent() {
        let found =
            judge(&Facts { advertised: Err("no agent".to_owned()), ..facts("127.0.0.1", "10.0.0.1") });
        assert_eq!((found.findings.len(), found.not_checked.len()), (1, 1));
    }
}
