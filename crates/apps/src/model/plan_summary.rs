//! The plan as the commands print it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corediscover_base::duration;
use serde::Serialize;

use super::data::{Claim, FirstContent};
use super::plan::{Action, PinnedGroup, Plan};
use super::summary::table;
use super::target::Target;

#[derive(Debug, Clone, Serialize)]
pub struct PlanSummary {
    pub plan: Vec<PlanRow>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<DataRow>,
}

impl PlanSummary {
    /// `changes` has the differences of each service that is replaced.
    pub fn new(
        plan: &Plan,
        target: &Target,
        changes: &BTreeMap<String, Vec<String>>,
        claims: &[Claim],
    ) -> Self {
        Self { plan: PlanRow::all(plan, target, changes), data: DataRow::all(plan, claims) }
    }

    pub fn text(&self) -> String {
        let mut text = PlanRow::table(&self.plan);
        if self.plan.iter().all(|row| row.action == Action::Keep && row.changes.is_empty()) {
            return text;
        }
        let changes = self
            .plan
            .iter()
            .flat_map(|row| row.changes.iter().map(|change| [row.service.clone(), change.clone()]));
        if changes.clone().next().is_some() {
            text = format!("{text}\n{}", table(["SERVICE", "CHANGE"], changes));
        }
        let data = self.data.iter().map(|row| {
            let every = |seconds: u32| {
                let text = duration::format(Duration::from_secs(seconds.into()));
                format!("every {}", text.replace("m0s", "m").replace("h0m", "h"))
            };
            let backup = row.backup_interval_seconds.map_or_else(|| "none".to_owned(), every);
            [row.data.clone(), row.machine.clone(), row.state.word().to_owned(), backup]
        });
        if !self.data.is_empty() {
            text = format!("{text}\n{}", table(["DATA", "MACHINE", "STATE", "BACKUP"], data));
        }
        text
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DataState {
    Exists,
    StartsEmpty,
    /// It starts with files from the workstation.
    Copied,
}

impl DataState {
    fn word(self) -> &'static str {
        match self {
            Self::Exists => "exists",
            Self::StartsEmpty => "starts empty",
            Self::Copied => "starts with the sent files",
        }
    }
}

#[derive(Debug, Clone, Serialize)]
pub struct DataRow {
    /// The name of a volume, or a path.
    pub data: String,
    pub machine: String,
    pub state: DataState,
    /// `None` for data without backups.
    pub backup_interval_seconds: Option<u32>,
}

impl DataRow {
    fn all(plan: &Plan, claims: &[Claim]) -> Vec<Self> {
        let mut rows = Vec::new();
        for PinnedGroup { node, group } in &plan.pinned {
            rows.extend(group.stores.iter().map(|store| {
                let is_synced = group.remembered(store).synced().next().is_some();
                let state = match claims.iter().find(|claim| claim.store == *store && !claim.has_content) {
                    None | Some(Claim { first_content: Some(FirstContent::Changed(_)), .. }) => {
                        DataState::Exists
                    }
                    Some(claim) if is_synced || claim.first_content.is_some() => DataState::Copied,
                    Some(_) => DataState::StartsEmpty,
                };
                let backup_interval_seconds =
                    group.policies_of(store).map(|policy| policy.interval_seconds).min();
                Self {
                    data: store.source().to_owned(),
                    machine: node.clone(),
                    state,
                    backup_interval_seconds,
                }
            }));
        }
        rows.sort_by(|one, other| one.data.cmp(&other.data));
        rows
    }
}

#[derive(Debug, Clone, Serialize)]
pub struct PlanRow {
    pub service: String,
    pub action: Action,
    pub replicas: u32,
    pub image: String,
    /// The machines of a pinned service.
    pub pinned_to: BTreeSet<String>,
    pub endpoints: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
    #[serde(skip)]
    is_global: bool,
    /// Without a cluster, a pinned service has no machine yet.
    #[serde(rename = "pinned")]
    is_pinned: bool,
}

impl PlanRow {
    fn all(plan: &Plan, target: &Target, changes: &BTreeMap<String, Vec<String>>) -> Vec<Self> {
        let rows = plan.services.iter().map(|(name, part)| {
            let service = target.services.get(name);
            let state = service.map_or_default(|service| service.state.clone());
            Self {
                service: name.clone(),
                action: part.action,
                replicas: state.replicas,
                image: state.image,
                pinned_to: part.replicas.iter().filter_map(|wanted| wanted.node.clone()).collect(),
                endpoints: state.endpoints,
                schedule: state.schedule,
                changes: changes.get(name).cloned().unwrap_or_default(),
                is_pinned: service.is_some_and(|service| service.description.rules.pinned),
                is_global: service.is_some_and(|service| service.description.rules.global),
            }
        });
        rows.collect()
    }

    fn table(rows: &[Self]) -> String {
        let cells = rows.iter().map(|row| {
            let replicas = if row.is_global && row.replicas > 0 {
                "global".to_owned()
            } else if row.schedule.is_some() && row.replicas > 0 {
                "scheduled".to_owned()
            } else {
                row.replicas.to_string()
            };
            let nodes = row.pinned_to.iter().map(String::as_str).collect::<Vec<_>>().join(",");
            let nodes = if nodes.is_empty() && row.is_pinned { "one machine".to_owned() } else { nodes };
            let action = format!("{:?}", row.action).to_lowercase();
            [row.service.clone(), action, replicas, row.image.clone(), nodes, row.endpoints.join(", ")]
        });
        table(["SERVICE", "ACTION", "REPLICAS", "IMAGE", "PINNED TO", "PUBLIC"], cells)
    }
}
