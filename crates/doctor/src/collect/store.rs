//! Gathers facts about etcd: the state of each endpoint, and the keys under the prefix.

use std::net::IpAddr;
use std::time::Duration;

use super::gaps::gap;
use super::settings::Settings;
use crate::bootstrap::version::Space;
use crate::bootstrap::{EndpointStatus, Examined, ask_each};
use crate::cli::bootstrap::{EtcdArgs, EtcdUrl, etcd};
use crate::hint::causes;
use crate::host::{interfaces, unit_files};
use crate::model::count::counted;
use crate::model::doctor::clock::RemoteClock;
use crate::model::doctor::coverage::{Fact, Gap, Inputs, Reason};
use crate::model::doctor::etcd::{Endpoint, Facts, Spaces};
use crate::model::election::View;
use crate::model::fleet::shell::quote;

/// Timeout for reading the keys.
const ANSWER_WAIT: Duration = Duration::from_secs(20);
/// Timeout for reading the clocks of the other etcd members.
const CLOCK_WAIT: Duration = Duration::from_secs(5);
/// Names of etcd's unit on CoreOS, on its successors, and on Debian, respectively.
const UNITS: [&str; 3] = ["etcd2.service", "etcd-member.service", "etcd.service"];

/// The results of querying etcd.
#[derive(Debug)]
pub(super) struct Store {
    args: Option<EtcdArgs>,
    /// The prefix of the bootstrap keys, without a slash at the end.
    pub(super) prefix: String,
    answered: Vec<EndpointStatus>,
    examined: Result<Examined, Gap>,
    clocks: Vec<Result<RemoteClock, Gap>>,
}

/// Queries each etcd endpoint, reads the bootstrap keys, and compares clocks.
pub(super) async fn ask(settings: &Settings) -> Store {
    let Some(args) = settings.etcd.clone() else {
        return Store::none(Reason::NotApplicable.gap("etcd is not configured"));
    };
    let (urls, tls) = match etcd(&args) {
        Ok((_, urls, tls)) => (urls, tls),
        Err(error) => return Store::none(gap(error)),
    };
    let answered = ask_each(&urls, tls.as_ref()).await;
    let examined = Box::pin(examine(&args, &answered)).await.map_err(|why| Reason::EtcdDown.gap(why));
    let mut clocks: Vec<_> = answered.iter().filter(|one| !is_here(&one.url)).map(clock).collect();
    match &examined {
        _ if clocks.iter().any(Result::is_ok) => {}
        // Only the local etcd has responded, so compare clocks with the other members of its cluster.
        Ok(examined) => {
            let members: Vec<String> = examined.members.iter().filter(|url| !is_here(url)).cloned().collect();
            match tokio::time::timeout(CLOCK_WAIT, ask_each(&members, tls.as_ref())).await {
                Ok(others) => clocks.extend(others.iter().map(clock)),
                Err(_) => {
                    clocks.push(Err(Reason::Timeout.gap("the other etcd members did not report their time")));
                }
            }
        }
        Err(gap) => clocks.push(Err(gap.clone())),
    }
    Store {
        prefix: args.prefix.trim_end_matches('/').to_owned(),
        args: Some(args),
        answered,
        examined,
        clocks,
    }
}

/// Reads the keys through the responding endpoints, which all hold the same data.
async fn examine(args: &EtcdArgs, answered: &[EndpointStatus]) -> Result<Examined, String> {
    let answers = |endpoint: &&EtcdUrl| {
        let url = endpoint.to_string();
        answered.iter().any(|one| one.version.is_ok() && one.url == url)
    };
    let alive: Vec<EtcdUrl> = args.etcd.iter().filter(answers).cloned().collect();
    if alive.is_empty() {
        return Err("no etcd endpoint responds".to_owned());
    }
    let (store, ..) = etcd(&EtcdArgs { etcd: alive, ..args.clone() }).map_err(|error| causes(&error))?;
    match tokio::time::timeout(ANSWER_WAIT, store.examine()).await {
        Ok(examined) => examined.map_err(|error| causes(&error)),
        Err(_) => Err(format!("no response within {ANSWER_WAIT:?}")),
    }
}

fn clock(answered: &EndpointStatus) -> Result<RemoteClock, Gap> {
    let name = answered.url.clone();
    let missing = || Reason::EtcdDown.gap(format!("etcd at {name} did not report its time"));
    Ok(RemoteClock { ahead_seconds: answered.ahead_seconds.ok_or_else(missing)?, name })
}

/// Whether a URL points to this machine.
fn is_here(url: &str) -> bool {
    let rest = url.rsplit("://").next().unwrap_or(url).trim_end_matches('/');
    let host = rest.rsplit_once(':').map_or(rest, |(host, _)| host).trim_matches(['[', ']']);
    match host.parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() || ip.is_unspecified() => true,
        // If the local addresses cannot be listed, treat the address as remote.
        Ok(ip) => interfaces::addresses().is_ok_and(|own| own.iter().any(|(_, address)| *address == ip)),
        Err(_) => host == "localhost" || crate::host::name().is_ok_and(|name| name == host),
    }
}

impl Store {
    fn none(gap: Gap) -> Self {
        Self {
            args: None,
            prefix: String::new(),
            answered: Vec::new(),
            clocks: if gap.reason == Reason::NotApplicable { Vec::new() } else { vec![Err(gap.clone())] },
            examined: Err(gap),
        }
    }

    /// Returns the bootstrap state stored in etcd, or the reason why it cannot be read.
    pub(super) fn view(&self) -> Fact<View> {
        self.examined.as_ref().map(|examined| examined.view.clone()).map_err(Clone::clone).into()
    }

    /// Returns etcd's URL if etcd stores the cluster key and requires no authentication.
    pub(super) fn open_with_key(&self) -> Option<String> {
        let (certificate, _) = self.examined.as_ref().ok()?.view.certificate.as_ref()?;
        let args = self.args.as_ref()?;
        let is_open = args.etcd_cert.is_none() && matches!(args.user(), Ok(None));
        if is_open && certificate.key_ring.is_some() { args.endpoints().into_iter().next() } else { None }
    }

    /// Returns the offsets of the other etcd members' clocks from the local clock.
    pub(super) fn clocks(&self, inputs: &mut Inputs) -> Vec<RemoteClock> {
        inputs.otherwise(if self.clocks.is_empty() { Reason::NotApplicable } else { Reason::EtcdDown });
        self.clocks.iter().filter_map(|clock| inputs.get(&Fact::from(clock.clone())).cloned()).collect()
    }

    /// Assembles the input of the etcd check.
    pub(super) fn facts(&self, inputs: &mut Inputs) -> Option<Facts> {
        let spaces = inputs.read(&Fact::from(self.examined.clone())).map(|examined| self.spaces(examined));
        let endpoint = |answered: &EndpointStatus| Endpoint {
            here: is_here(&answered.url),
            url: answered.url.clone(),
            version: answered.version.clone(),
        };
        self.args.is_some().then(|| Facts {
            endpoints: self.answered.iter().map(endpoint).collect(),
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
    pub(super) fn remove(&self) -> String {
        self.etcdctl(self.examined.as_ref().map_or(Space::V3, |examined| examined.space))
    }

    fn etcdctl(&self, space: Space) -> String {
        let Some(args) = &self.args else { return String::new() };
        let (version, verb, flags, user) = match space {
            Space::V2 => (2, "rm", ["--ca-file", "--cert-file", "--key-file"], "--username"),
            Space::V3 => (3, "del", ["--cacert", "--cert", "--key"], "--user"),
        };
        // etcdctl prompts for the password.
        let user = args.user().ok().flatten().map(|known| format!(" {user}={}", quote(&known.name)));
        let user = user.unwrap_or_default();
        let files = [&args.etcd_ca, &args.etcd_cert, &args.etcd_key];
        let files = flags.into_iter().zip(files).filter_map(|(flag, file)| {
            Some(format!(" {flag}={}", quote(&file.as_ref()?.display().to_string())))
        });
        let files: String = files.collect();
        let endpoints = quote(&args.endpoints().join(","));
        format!("ETCDCTL_API={version} etcdctl --endpoints={endpoints}{files}{user} {verb}")
    }
}
