//! Describes the datacenters as one server reaches them, and the problems that an operator must fix.

use std::collections::BTreeMap;
use std::time::Duration;

use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{LocalCall, Reply};
use corediscover_catalog::federation::{DatacenterView, Problem, Report, ServerView};
use corediscover_catalog::state::tables::datacenters::{Datacenters, Mode, WanServer};
use corediscover_gossip::MemberStatus;
use tokio::time::timeout;

use super::joining::CHECK_THE_PORT;
use super::links::Link;
use super::{Inner, WanFederation};

/// How long a client waits for the order of the datacenters. After that, it lists them by name.
const ORDER_TIMEOUT: Duration = Duration::from_secs(1);

impl WanFederation {
    /// The view of this agent if it is a server, and otherwise of a local server.
    pub(crate) async fn view(&self) -> Result<Report, Failure> {
        let table = self.table();
        if !table.mode.is_open() && !self.is_requested() {
            // The servers may run a release without federation.
            return Ok(Report { mode: table.mode, ..Report::default() });
        }
        match self.call_local(LocalCall::Report).await? {
            Reply::Report(report) => Ok(*report),
            _ => Err(Failure::unexpected()),
        }
    }

    /// The section `serf_wan` of the agent's statistics, while its WAN port is open.
    pub(crate) fn stats(&self) -> Option<BTreeMap<&'static str, String>> {
        self.listener()?;
        let report = self.0.report();
        let servers = report.datacenters.iter().flat_map(|view| &view.servers);
        Some(BTreeMap::from([
            ("encrypted", "true".to_owned()),
            ("members", servers.clone().count().to_string()),
            ("failed", servers.filter(|server| !server.alive).count().to_string()),
            // A server that leaves is removed from the list at once.
            ("left", "0".to_owned()),
        ]))
    }

    /// The other datacenters, with the nearest first and unreachable ones last.
    pub(crate) async fn nearest(&self) -> Vec<String> {
        let mut names: Vec<String> = self.table().others.keys().cloned().collect();
        if names.len() > 1
            && let Ok(Ok(report)) = timeout(ORDER_TIMEOUT, self.view()).await
        {
            names.sort_by_key(|name| {
                report.datacenters.iter().position(|view| view.name == *name).unwrap_or(usize::MAX)
            });
        }
        names
    }
}

impl Inner {
    pub(super) fn report(&self) -> Report {
        let table = self.table();
        let mut problems: Vec<Problem> = self.obstacle.lock().iter().cloned().collect();
        let mut datacenters = vec![self.view_of(self.datacenter.as_str(), &table.servers, &mut problems)];
        datacenters.extend(
            table.others.iter().map(|(name, record)| self.view_of(name, &record.servers, &mut problems)),
        );
        let distance = |view: &DatacenterView| view.round_trip_ms.unwrap_or(f64::INFINITY);
        datacenters.sort_by(|one, other| distance(one).total_cmp(&distance(other)));
        self.add_join_problems(&table, &mut problems);
        self.add_setting_problems(&table, &mut problems);
        let contacts = self.contacts.lock();
        let joining = contacts.values().filter_map(|contact| Some(contact.suggested.as_ref()?.0.clone()));
        Report {
            mode: table.mode,
            server: self.node.clone(),
            primary_datacenter: table.primary.as_deref().unwrap_or(self.datacenter.as_str()).to_owned(),
            datacenters,
            joining: joining.filter(|name| !table.others.contains_key(name)).collect(),
            problems,
        }
    }

    fn view_of(
        &self,
        datacenter: &str,
        servers: &BTreeMap<String, WanServer>,
        problems: &mut Vec<Problem>,
    ) -> DatacenterView {
        let is_local = datacenter == self.datacenter.as_str();
        let (mut views, mut failed) = (Vec::new(), Vec::new());
        let mut round_trips = Vec::from_iter(is_local.then_some(Duration::ZERO));
        for (node, server) in servers {
            let name = (datacenter.to_owned(), node.clone());
            let link = self.links.borrow().get(&name).cloned();
            let alive = match link {
                Some(Link::Up { round_trip, is_one_way, .. }) => {
                    problems.extend(is_one_way.then(|| {
                        Problem {
is_error: false,
message: format!("{node}.{datacenter} reaches no server of {}", self.datacenter),
cause: "connections work only in the other direction".to_owned(),
fix: "check the addresses in `corediscover members --wan`, and allow TCP to them from that server".to_owned(),
}
                    }));
                    round_trips.push(round_trip);
                    true
                }
                Some(Link::Down(failure)) => {
                    failed.push((format!("{node}.{datacenter} at {}", server.address), failure));
                    false
                }
                _ if is_local => {
                    self.members.borrow().get(node).is_some_and(|member| member.status == MemberStatus::Alive)
                }
                // As in gossip, a new member is alive until it fails.
                _ => self.listening.lock().is_some(),
            };
            let coord = if is_local && *node == self.node {
                Some(self.estimator.lock().coordinate().clone())
            } else {
                self.coordinates.lock().get(&name).cloned()
            };
            views.push(ServerView {
                node: node.clone(),
                address: server.address.to_string(),
                alive,
                tags: server.tags.clone(),
                coord,
            });
        }
        problems.extend(failed.into_iter().map(|(server, failure)| {
            failure.into_problem(round_trips.is_empty(), format!("{} cannot reach {server}", self.node))
        }));
        let round_trip_ms = round_trips.iter().min().map(|time| time.as_secs_f64() * 1000.0);
        DatacenterView { name: datacenter.to_owned(), round_trip_ms, servers: views }
    }

    fn add_join_problems(&self, table: &Datacenters, problems: &mut Vec<Problem>) {
        for (address, contact) in self.contacts.lock().iter() {
            let Some(failure) = &contact.failure else { continue };
            let has_joined = contact
                .suggested
                .as_ref()
                .map_or(!table.others.is_empty(), |(name, _)| table.others.contains_key(name));
            let problem =
                failure.clone().into_problem(!has_joined, format!("{} cannot join {address}", self.node));
            // A join list may name clients and former servers, whose port is closed.
            if !has_joined || contact.suggested.is_none() && problem.fix != CHECK_THE_PORT {
                problems.push(problem);
            }
        }
    }

    fn add_setting_problems(&self, table: &Datacenters, problems: &mut Vec<Problem>) {
        let mut warn = |message: String, cause: &str, fix: &str| {
            problems.push(Problem { is_error: false, message, cause: cause.to_owned(), fix: fix.to_owned() });
        };
        if table.mode == Mode::Disabled && !self.settings.retry_join.is_empty() {
            warn(
                format!("{} ignores retry_join_wan", self.node),
                "an operator has disabled federation",
                "remove the setting, or run `corediscover operator federation enable`",
            );
        }
        if !table.is_federated() {
            return;
        }
        let primary = table.primary.as_deref().unwrap_or(self.datacenter.as_str());
        if let Some(configured) = self.settings.primary.as_ref().filter(|name| name.as_str() != primary) {
            warn(
                format!("{} has primary_datacenter = {configured}, but the primary is {primary}", self.node),
                "that datacenter has not joined, or the leader has another setting",
                "set the same primary_datacenter on all machines, and check its spelling",
            );
        }
        let members = self.members.borrow();
        for server in members
            .servers()
            .filter(|server| server.status == MemberStatus::Alive && server.name != self.node)
        {
            if !table.servers.contains_key(&server.name) {
                warn(
                    format!("the server {} has not opened its WAN port", server.name),
                    "it is starting, its port is taken or disabled, or it lacks credentials",
                    "run `corediscover doctor` on that server",
                );
            }
        }
    }
}
