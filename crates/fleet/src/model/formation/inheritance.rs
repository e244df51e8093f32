//! Decides which of the members' optional units and settings a new machine gets, and reports the rest.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use corediscover_doctor::model::proxy_exposure::ProxyCommand;
use corediscover_provision::model::proxy::PROXY;

use super::{Facts, Plan};

/// The changes that an operator has made to a machine's units.
#[derive(Debug, Clone, Default)]
pub struct Customisation {
    /// The paths of the operator's drop-ins, and the names of enabled units that `fleet up` never installs.
    pub additions: BTreeSet<String>,
    pub proxy: Option<ProxyCommand>,
}

/// The options that new machines get without a flag.
#[derive(Debug, Clone, Default)]
pub struct Inheritance {
    pub proxy: bool,
    /// Whether a member's proxy derives no routes from the names of services.
    pub only_routes: bool,
    /// The addresses for HTTP and DNS; empty for the default.
    pub client: Vec<IpAddr>,
    /// Messages about the differences that remain, and about inherited settings that open a port.
    pub notes: Vec<String>,
}

impl Inheritance {
    /// `custom` has the same order as `facts`. `has_proxy_flag` is `--proxy`.
    pub fn of(plan: &Plan, facts: &[Facts], custom: &[Customisation], has_proxy_flag: bool) -> Self {
        let (mut members, mut new) = (Vec::new(), Vec::new());
        for (machine, part) in facts.iter().zip(custom).zip(&plan.parts) {
            if part.becomes.is_none() { &mut members } else { &mut new }.push(machine);
        }
        let mut inherited = Self::default();
        let Some((_, first)) = members.first().filter(|_| !new.is_empty()) else { return inherited };
        inherited.only_routes = members
            .iter()
            .any(|(_, custom)| custom.proxy.as_ref().is_some_and(ProxyCommand::has_only_routes));
        if !has_proxy_flag {
            inherited.choose_proxy(&members);
        }
        inherited.choose_client(&members);
        for (facts, own) in new {
            let missing = first.additions.difference(&own.additions).map(String::as_str);
            let missing: Vec<&str> = missing
                .filter(|name| members.iter().all(|(_, member)| member.additions.contains(*name)))
                .collect();
            if !missing.is_empty() {
                inherited.notes.push(format!(
                    "warning: {}: all members have {}, which `fleet up` does not copy; install the same there, with any \
                     files that they use",
                    facts.name,
                    missing.join(", ")
                ));
            }
        }
        inherited
    }

    fn choose_proxy(&mut self, members: &[(&Facts, &Customisation)]) {
        let has_proxy = |facts: &Facts| facts.enabled.contains(&PROXY);
        if !members.iter().any(|(facts, _)| has_proxy(facts)) {
            return;
        }
        let is_changed = |custom: &Customisation| {
            !custom.proxy.as_ref().is_some_and(ProxyCommand::is_default)
                || custom.additions.iter().any(|path| path.contains(PROXY))
        };
        if let Some((facts, _)) =
            members.iter().find(|(facts, custom)| has_proxy(facts) && is_changed(custom))
        {
            self.notes.push(format!(
                "warning: new machines get no proxy, because {} has its own settings for {PROXY}, and a proxy without them \
                 could publish private services. Put the settings into a drop-in on the new machines, and run this again \
                 with --proxy",
                facts.name
            ));
        } else if let Some((facts, _)) =
            members.iter().find(|(facts, _)| facts.can_proxy() && !has_proxy(facts))
        {
            self.notes.push(format!(
                "new machines get no proxy, because the member {} has none; --proxy installs it on all listed machines",
                facts.name
            ));
        } else {
            self.proxy = true;
        }
    }

    fn choose_client(&mut self, members: &[(&Facts, &Customisation)]) {
        let all: Vec<Vec<IpAddr>> =
            members.iter().map(|(facts, _)| facts.in_force().unwrap_or_default().client).collect();
        if all.iter().any(|client| client.iter().all(|address| *address == Ipv4Addr::LOCALHOST)) {
            return;
        }
        // Any other address may not exist on the new machine, whose agent would then not start.
        let is_portable = all[0].iter().all(|address| address.is_unspecified() || address.is_loopback())
            && all[0]
                .iter()
                .any(|address| *address == Ipv4Addr::UNSPECIFIED || *address == Ipv4Addr::LOCALHOST);
        if is_portable && all.iter().all(|client| *client == all[0]) {
            self.client.clone_from(&all[0]);
            let addresses: Vec<String> = self.client.iter().map(ToString::to_string).collect();
            self.notes.push(format!(
                "new machines serve HTTP and DNS on {}, like all members",
                addresses.join(", ")
            ));
        } else {
            self.notes.push(
                "new machines serve HTTP and DNS only on 127.0.0.1, because the members' addresses may not exist there; \
                 change that with `corediscover fleet apply --set client=ADDRESS HOST`"
                    .to_owned(),
            );
        }
    }
}
