//! Chooses the address that a machine advertises, and records why.

use std::fmt;
use std::net::IpAddr;

use super::variables::{Kind, meaning};
use super::{AddressSource, Facts, InterfaceAddress, Objection, is_container_interface, objection, template};

/// The outcome for one candidate address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// This address is advertised.
    Chosen,
    /// Usable, but another one was preferred.
    PassedOver,
    /// Other machines cannot use it.
    Refused(Objection),
}

/// A candidate address and its outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CandidateAddress {
    /// The address, or the invalid text where one was expected.
    pub address: String,
    /// Where the address was found: an interface, or a variable and its file.
    pub origin: String,
    pub verdict: Verdict,
}

impl fmt::Display for CandidateAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = if self.address.is_empty() { "(empty)" } else { &self.address };
        write!(f, "{address} ({}): ", self.origin)?;
        match &self.verdict {
            Verdict::Chosen => f.write_str("chosen"),
            Verdict::PassedOver => f.write_str("usable, not chosen"),
            Verdict::Refused(objection) => objection.fmt(f),
        }
    }
}

/// The chosen address, and the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    pub address: IpAddr,
    /// A description of where it was found: `COREOS_PRIVATE_IPV4 in /etc/environment`.
    pub reason: String,
    /// A warning for the operator about the chosen address.
    pub warning: Option<String>,
    /// All candidates.
    pub considered: Vec<CandidateAddress>,
}

/// The error returned when there is no address to advertise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The error message.
    pub reason: String,
    /// A hint on how to fix it.
    pub advice: String,
    /// All candidates.
    pub considered: Vec<CandidateAddress>,
}

impl std::error::Error for Refusal {}

/// The reason, then one line per candidate with the objection to it.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        if self.considered.is_empty() {
            f.write_str("; this machine has no address at all")?;
        }
        self.considered.iter().try_for_each(|candidate| write!(f, "\n    {candidate}"))
    }
}

/// Chooses the address that a machine with these facts advertises.
///
/// # Errors
/// Fails if no address is usable, or if the choice between several is ambiguous.
pub fn choose(source: &AddressSource, facts: &Facts) -> Result<Choice, Refusal> {
    let mut search = Search { facts, considered: Vec::new() };
    let found = match source {
        AddressSource::Private => search.written(Kind::Private, false),
        AddressSource::Public => search.written(Kind::Public, false),
        AddressSource::Auto => search.automatic(),
        AddressSource::Interface(name) => search.interface(name),
        AddressSource::Template(text) => search.template(text),
    };
    search.rest();
    match found {
        Ok(SelectedAddress { address, reason, warning }) => {
            Ok(Choice { address, reason, warning, considered: search.considered })
        }
        Err(SearchFailure { reason, advice }) => {
            Err(Refusal { reason, advice, considered: search.considered })
        }
    }
}

/// Chooses the machine's only private IPv4 address, which is Consul's default. If there are several, Consul
/// fails. This function instead picks the default route's address, which is the only one that machines in
/// other networks can reach.
fn choose_private(facts: &Facts) -> Result<Choice, Refusal> {
    let wanted = |address: &IpAddr| matches!(address, IpAddr::V4(v4) if v4.is_private());
    only(
        facts,
        wanted,
        "the only private IPv4 address",
        "No private IPv4 address found",
        "Multiple private IPv4 addresses found. Please configure one with 'bind' and/or 'advertise'.",
        facts.default_v4,
    )
}

/// Chooses the default advertise address: the private IPv4 address or, on an IPv6-only machine, the result of
/// `auto`.
///
/// # Errors
/// Fails with Consul's messages if there is no suitable address or the choice is ambiguous.
pub fn choose_default(facts: &Facts) -> Result<Choice, Refusal> {
    choose_private(facts).or_else(|refusal| {
        let is_usable = |entry: &InterfaceAddress| objection(entry.address, facts).is_none();
        if facts.addresses.iter().any(|entry| entry.address.is_ipv4() && is_usable(entry)) {
            return Err(refusal);
        }
        choose(&AddressSource::Auto, facts).map_err(|_| refusal)
    })
}

/// Chooses the machine's only public IPv6 address, as Consul does when it binds to `::`.
///
/// # Errors
/// Fails with Consul's messages if there is no suitable address or the choice is ambiguous.
pub fn choose_public_v6(facts: &Facts) -> Result<Choice, Refusal> {
    let wanted = |address: &IpAddr| matches!(address, IpAddr::V6(v6) if !v6.is_unique_local());
    only(
        facts,
        wanted,
        "the only public IPv6 address",
        "No public IPv6 address found",
        "Multiple public IPv6 addresses found. Please configure one with 'bind' and/or 'advertise'.",
        facts.default_v6,
    )
}

fn only(
    facts: &Facts,
    wanted: impl Fn(&IpAddr) -> bool,
    reason: &str,
    none: &str,
    several: &str,
    default: Option<IpAddr>,
) -> Result<Choice, Refusal> {
    let mut usable: Vec<IpAddr> = facts.addresses.iter().map(|entry| entry.address).collect();
    usable.retain(|address| wanted(address) && objection(*address, facts).is_none());
    usable.sort_unstable();
    usable.dedup();
    let mut search = Search { facts, considered: Vec::new() };
    let advice = "set --advertise to the address at which the other machines can reach this one".to_owned();
    let found = match (usable.as_slice(), default.filter(|address| usable.contains(address))) {
        ([address], _) => Ok((*address, reason.to_owned(), None)),
        ([], _) => Err(none),
        (_, Some(address)) => {
            let list = usable.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let warning = format!(
                "found several addresses ({list}); advertising {address}, which has the default route; \
                 use --advertise to choose another"
            );
            Ok((address, "the default route's address, chosen from several".to_owned(), Some(warning)))
        }
        _ => Err(several),
    };
    if let Ok((address, ..)) = &found {
        search.settle(*address);
    }
    search.rest();
    match found {
        Ok((address, reason, warning)) => {
            Ok(Choice { address, reason, warning, considered: search.considered })
        }
        Err(reason) => Err(Refusal { reason: reason.to_owned(), advice, considered: search.considered }),
    }
}

struct SelectedAddress {
    address: IpAddr,
    reason: String,
    warning: Option<String>,
}

struct SearchFailure {
    reason: String,
    advice: String,
}

impl SearchFailure {
    fn new(reason: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { reason: reason.into(), advice: advice.into() }
    }
}

struct Search<'a> {
    facts: &'a Facts,
    considered: Vec<CandidateAddress>,
}

impl Search<'_> {
    fn note(&mut self, address: impl ToString, origin: impl Into<String>, verdict: Verdict) {
        self.considered.push(CandidateAddress {
            address: address.to_string(),
            origin: origin.into(),
            verdict,
        });
    }

    fn origin_of(&self, address: IpAddr) -> String {
        self.facts
            .interface_of(address)
            .map_or_else(|| "no interface".to_owned(), |entry| entry.interface.clone())
    }

    fn settle(&mut self, address: IpAddr) {
        self.note(address, self.origin_of(address), Verdict::Chosen);
    }

    /// Chooses `address` unless there is an objection to it, and records the verdict.
    fn usable(&mut self, address: IpAddr, reason: String) -> Option<SelectedAddress> {
        if let Some(objection) = objection(address, self.facts) {
            self.note(address, self.origin_of(address), Verdict::Refused(objection));
            return None;
        }
        self.settle(address);
        Some(SelectedAddress { address, reason, warning: None })
    }

    /// Chooses an address from the environment files. If `here` is set, it must be assigned to a local
    /// interface.
    fn written(&mut self, kind: Kind, here: bool) -> Result<SelectedAddress, SearchFailure> {
        let mut written: Vec<(usize, usize, String, &str)> = Vec::new();
        for (position, (path, variables)) in self.facts.files.iter().enumerate() {
            for variable in variables.iter().flatten() {
                if let Some((_, rank)) = meaning(&variable.name).filter(|(of, _)| *of == kind) {
                    written.push((position, rank, format!("{} in {path}", variable.name), &variable.value));
                }
            }
        }
        written.sort();
        let mut found = None;
        for (_, _, origin, value) in written {
            let parsed = value.parse::<IpAddr>().ok();
            let is_here = parsed.is_some_and(|address| self.facts.interface_of(address).is_some());
            let objection = match parsed {
                None => Some(Objection::NoAddress),
                Some(_) if here && !is_here => Some(Objection::Elsewhere),
                Some(address) => objection(address, self.facts),
            };
            let verdict = match (objection, parsed) {
                (Some(objection), _) => Verdict::Refused(objection),
                (None, Some(address)) if found.is_none() => {
                    // A public address may belong to the router (NAT); a private one must be on an interface.
                    let warning = (kind == Kind::Private && !is_here).then(|| {
                        format!("{origin} is {address}, but no interface of this machine has that address")
                    });
                    found = Some(SelectedAddress { address, reason: origin.clone(), warning });
                    Verdict::Chosen
                }
                _ => Verdict::PassedOver,
            };
            self.note(value, origin, verdict);
        }
        found.ok_or_else(|| {
            let (word, other) = match kind {
                Kind::Private => ("private", "`auto`"),
                Kind::Public => ("public", "`{{ GetPublicIP }}`"),
            };
            let name = if kind == Kind::Private { "COREOS_PRIVATE_IPV4" } else { "COREOS_PUBLIC_IPV4" };
            let files = self.facts.files.iter().map(|(path, variables)| match variables {
                Some(_) => path.clone(),
                None => format!("{path} (missing)"),
            });
            let files = files.collect::<Vec<_>>().join(", ");
            SearchFailure::new(
                format!("no usable {word} address is set in {files}"),
                format!(
                    "add {name}=ADDRESS to /etc/environment, start coreos-metadata.service or afterburn.service on \
                    cloud machines, or use {other}"
                ),
            )
        })
    }

    fn automatic(&mut self) -> Result<SelectedAddress, SearchFailure> {
        if let Ok(found) = self.written(Kind::Private, true) {
            return Ok(found);
        }
        let routes = [("IPv4", self.facts.default_v4), ("IPv6", self.facts.default_v6)];
        for (family, address) in routes {
            let Some(address) = address else { continue };
            let reason = format!("the source address of the {family} default route");
            if let Some(found) = self.usable(address, reason) {
                return Ok(found);
            }
        }
        // Without a default route, a single usable address is still unambiguous.
        for family in [IpAddr::is_ipv4, IpAddr::is_ipv6] {
            let mut usable: Vec<IpAddr> = self.facts.addresses.iter().map(|entry| entry.address).collect();
            usable.retain(|address| family(address) && objection(*address, self.facts).is_none());
            usable.sort_unstable();
            usable.dedup();
            if let [address] = usable[..] {
                let reason = "the only address that other machines can use (there is no default route)";
                return self.usable(address, reason.to_owned()).ok_or_else(Self::no_default_route);
            }
            if !usable.is_empty() {
                return Err(SearchFailure::new(
                    "there is no default route, and several addresses are usable",
                    "specify an interface (`interface:NAME`) or an IP address",
                ));
            }
        }
        Err(Self::no_default_route())
    }

    fn no_default_route() -> SearchFailure {
        SearchFailure::new(
            "this machine has no address that other machines can use",
            "wait for the network (network-online.target), or specify an IP address",
        )
    }

    fn interface(&mut self, name: &str) -> Result<SelectedAddress, SearchFailure> {
        let mut own: Vec<&InterfaceAddress> =
            self.facts.addresses.iter().filter(|entry| entry.interface == name).collect();
        if own.is_empty() {
            let mut names: Vec<&str> =
                self.facts.addresses.iter().map(|entry| entry.interface.as_str()).collect();
            names.dedup();
            return Err(SearchFailure::new(
                format!("there is no interface {name} with an address"),
                format!("interfaces with addresses are: {}", names.join(", ")),
            ));
        }
        own.sort_by_key(|entry| (entry.address.is_ipv6(), entry.prefix));
        let addresses: Vec<IpAddr> = own.iter().map(|entry| entry.address).collect();
        for address in addresses {
            if let Some(found) = self.usable(address, format!("the first usable address of {name}")) {
                return Ok(found);
            }
        }
        Err(SearchFailure::new(
            format!("no address of {name} can be used by other machines"),
            "specify another interface, or an IP address to skip these checks",
        ))
    }

    fn template(&mut self, text: &str) -> Result<SelectedAddress, SearchFailure> {
        let advice = "`corediscover address '{{ … }}'` shows the output of a template";
        let result = template::expand(text, self.facts).map_err(|error| {
            SearchFailure::new(format!("cannot evaluate the template {text}: {error}"), advice)
        })?;
        let words: Vec<&str> = result.split_whitespace().collect();
        let [word] = words[..] else {
            let what = if words.is_empty() {
                "no address".to_owned()
            } else {
                format!("several addresses: {result}")
            };
            return Err(SearchFailure::new(
                format!("the template {text} yields {what}"),
                "append `| limit 1` or `| attr \"address\"` to use only the first address",
            ));
        };
        let address = word.parse::<IpAddr>().map_err(|_| {
            SearchFailure::new(
                format!("the template {text} yields `{word}`, which is not an address"),
                advice,
            )
        })?;
        self.usable(address, format!("the template {text}")).ok_or_else(|| {
            SearchFailure::new(
                format!("the template {text} yields an address that other machines cannot use"),
                "specify an IP address to skip these checks",
            )
        })
    }

    /// Adds the machine's other addresses to the candidates, so that the operator sees all of them.
    fn rest(&mut self) {
        for entry in &self.facts.addresses {
            let (address, origin) = (entry.address.to_string(), &entry.interface);
            if self.considered.iter().any(|seen| seen.address == address && seen.origin == *origin) {
                continue;
            }
            let is_inner = is_container_interface(&entry.interface, self.facts);
            let verdict = match objection(entry.address, self.facts) {
                // Every running container adds an interface with a link-local address; omit those.
                Some(Objection::LinkLocal) if is_inner => continue,
                Some(objection) => Verdict::Refused(objection),
                None => Verdict::PassedOver,
            };
            self.considered.push(CandidateAddress { address, origin: origin.clone(), verdict });
        }
    }
}
