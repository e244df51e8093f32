//! Gathers facts about etcd: the state of each endpoint, and the keys under the prefix.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::count::counted;
use corediscover_base::shell::quote;
use corediscover_bootstrap::version::Space;
use corediscover_bootstrap::{EndpointStatus, Examined, ask_each};
use corediscover_election::View;
use corediscover_host::hint::causes;
use corediscover_host::{interfaces, unit_files};

use crate::access::EtcdAccess;
use crate::gaps::gap;
use crate::installation::Installation;
use crate::model::clock::RemoteClock;
use crate::model::coverage::{Fact, Gap, Inputs, Reason};
use crate::model::etcd::{Endpoint, Facts, Spaces};

/// Timeout for reading the keys.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for reading the clocks of the other etcd members.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// Names of etcd's unit on CoreOS, on its successors, and on Debian, respectively.
const UNITS: [&str; 3] = ["etcd2.service", "etcd-member.service", "etcd.service"];

/// The results of querying etcd.
#[derive(Debug)]
pub(crate) struct Store {
    access: Option<Arc<dyn EtcdAccess>>,
    /// The prefix of the bootstrap keys, without a slash at the end.
    pub(crate) prefix: String,
    statuses: Vec<EndpointStatus>,
    examined: Result<Examined, Gap>,
    clocks: Vec<Result<RemoteClock, Gap>>,
}

/// Queries each etcd endpoint, reads the bootstrap keys, and compares clocks.
pub(super) async fn query(settings: &Installation) -> Store {
    let Some(access) = settings.etcd.clone() else {
        return Store::none(Reason::NotApplicable.gap("etcd is not configured"));
    };
    let urls = access.endpoints();
    let tls = match access.connect(&urls) {
        Ok((_, tls)) => tls,
        Err(error) => return Store::none(gap(error)),
    };
    let statuses = ask_each(&urls, tls.as_ref()).await;
    let examined =
        Box::pin(examine(access.as_ref(), &statuses)).await.map_err(|why| Reason::EtcdDown.gap(why));
    let mut clocks: Vec<_> = statuses.iter().filter(|one| !is_here(&one.url)).map(clock).collect();
    match &examined {
        _ if clocks.iter().any(Result::is_ok) => {}
        // Only the local etcd has responded, so compare clocks with the other members of its cluster.
        Ok(examined) => {
            let members: Vec<String> = examined.members.iter().filter(|url| !is_here(url)).cloned().collect();
            match tokio::time::timeout(CLOCK_TIMEOUT, ask_each(&members, tls.as_ref())).await {
                Ok(others) => clocks.extend(others.iter().map(clock)),
                Err(_) => {
                    clocks.push(Err(Reason::Timeout.gap("the other etcd members did not report their time")));
                }
            }
        }
        Err(gap) => clocks.push(Err(gap.clone())),
    }
    Store {
        prefix: access.prefix().trim_end_matches('/').to_owned(),
        access: Some(access),
        statuses,
        examined,
        clocks,
    }
}

/// Reads the keys through the responding endpoints, which all hold the same data.
async fn examine(access: &dyn EtcdAccess, statuses: &[EndpointStatus]) -> Result<Examined, String> {
    let responding = statuses.iter().filter(|one| one.version.is_ok());
    let alive: Vec<String> = responding.map(|one| one.url.clone()).collect();
    if alive.is_empty() {
        return Err("no etcd endpoint responds".to_owned());
    }
    let (store, _) = access.connect(&alive).map_err(|error| causes(&error))?;
    match tokio::time::timeout(RESPONSE_TIMEOUT, store.examine()).await {
        Ok(examined) => examined.map_err(|error| causes(&error)),
        Err(_) => Err(format!("no response within {RESPONSE_TIMEOUT:?}")),
    }
}

fn clock(status: &EndpointStatus) -> Result<RemoteClock, Gap> {
    let name = status.url.clone();
    let missing = || Reason::EtcdDown.gap(format!("etcd at {name} did not report its time"));
    Ok(RemoteClock { ahead_seconds: status.ahead_seconds.ok_or_else(missing)?, name })
}

/// Whether a URL points to this machine.
fn is_here(url: &str) -> bool {
    let rest = url.rsplit("://").next().unwrap_or(url).trim_end_matches('/');
    let host = rest.rsplit_once(':').map_or(rest, |(host, _)| host).trim_matches(['[', ']']);
    match host.parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() || ip.is_unspecified() => true,
        // If the local addresses cannot be listed, treat the address as remote.
        Ok(ip) => interfaces::addresses().is_ok_and(|own| own.iter().any(|(_, address)| *address == ip)),
        Err(_) => host == "localhost" || corediscover_host::name().is_ok_and(|name| name == host),
    }
}

impl Store {
    fn none(gap: Gap) -> Self {
        Self {
            access: None,
            prefix: String::new(),
            statuses: Vec::new(),
            clocks: if gap.reason == Reason::NotApplicable { Vec::new() } else { vec![Err(gap.clone())] },
            examined: Err(gap),
        }
    }

    /// Returns the bootstrap state stored in etcd, or the reason why it cannot be read.
    pub(crate) fn view(&self) -> Fact<View> {
        self.examined.as_ref().map(|examined| examined.view.clone()).map_err(Clone::clone).into()
    }

    /// Returns etcd's URL if etcd stores the cluster key and requires no authentication.
    pub(crate) fn open_with_key(&self) -> Option<String> {
        let (certificate, _) = self.examined.as_ref().ok()?.view.certificate.as_ref()?;
        let access = self.access.as_ref()?;
        let is_open = access.files().cert.is_none() && matches!(access.user(), Ok(None));
        if is_open && certificate.key_ring.is_some() { access.endpoints().into_iter().next() } else { None }
    }

    /// Returns the offsets of the other etcd members' clocks from the local clock.
    pub(crate) fn clocks(&self, inputs: &mut Inputs) -> Vec<RemoteClock> {
        inputs.otherwise(if self.clocks.is_empty() { Reason::NotApplicable } else { Reason::EtcdDown });
        self.clocks.iter().filter_map(|clock| inputs.get(&Fact::from(clock.clone())).cloned()).collect()
    }

    /// Assembles the input of the etcd check.
    pub(crate) fn facts(&self, inputs: &mut Inputs) -> Option<Facts> {
        let spaces = inputs.read(&Fact::from(self.examined.clone())).map(|examined| self.spaces(examined));
        let endpoint = |status: &EndpointStatus| Endpoint {
            here: is_here(&status.url),
            url: status.url.clone(),
            version: status.version.clone(),
        };
        self.access.is_some().then(|| Facts {
            endpoints: self.statuses.iter().map(endpoint).collect(),
            spaces,
            unit: UNITS.into_iter().find(|unit| unit_files::find(unit).is_some()).map(str::to_owned),
        })
    }

    fn spaces(&self, examined: &Examined) -> Spaces {
        let foreign = examined.other.as_ref().and_then(|view| match &view.certificate {
            Some((certificate, _)) => {
                Some(format!("the bootstrap certificate of cluster {}", certificate.cluster_id))
            }
            None if view.claims.is_empty() => None,
            None => Some(format!("the claims of {}", counted(view.claims.len(), "machine"))),
        });
        let other = if examined.space == Space::V3 { Space::V2 } else { Space::V3 };
        let formed = examined.view.certificate.as_ref().is_some_and(|(certificate, _)| certificate.formed);
        Spaces {
            used: examined.space.to_string(),
            foreign,
            removal: format!("{} {}", self.etcdctl(other), quote(&format!("{}/cluster", self.prefix))),
            formed,
        }
    }

    /// Returns the `etcdctl` command that deletes a key; the caller appends the key.
    pub(crate) fn remove(&self) -> String {
        self.etcdctl(self.examined.as_ref().map_or(Space::V3, |examined| examined.space))
    }

    fn etcdctl(&self, space: Space) -> String {
        let Some(access) = &self.access else { return String::new() };
        let (version, verb, flags, user) = match space {
            Space::V2 => (2, "rm", ["--ca-file", "--cert-file", "--key-file"], "--username"),
            Space::V3 => (3, "del", ["--cacert", "--cert", "--key"], "--user"),
        };
        // etcdctl prompts for the password.
        let user = access.user().ok().flatten().map(|known| format!(" {user}={}", quote(&known.name)));
        let user = user.unwrap_or_default();
        let files = [access.files().ca, access.files().cert, access.files().key];
        let files = flags
            .into_iter()
            .zip(files)
            .filter_map(|(flag, file)| Some(format!(" {flag}={}", quote(&file?.display().to_string()))));
        let files: String = files.collect();
        let endpoints = quote(&access.endpoints().join(","));
        format!("ETCDCTL_API={version} etcdctl --endpoints={endpoints}{files}{user} {verb}")
    }
}
