//! Reads the stored data of both clusters, and writes the differences to the new one.

use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{DefaultPolicy, ResolveToken};
use corediscover_catalog::state::{Catalog, Command};
use corediscover_host::hint::fault;
use corediscover_host::platform::{HostPlatform, Platform as _};
use corediscover_snapshot::import::{COMMANDS_MAX, ROUTE, Rejection, Report};

use crate::cluster::{Cluster, same_cluster};
use crate::model::{Baseline, Options, Plan, Problem, Step};

/// A request is sent once it has this many bytes, so that one log entry does not delay other writes.
const BATCH_BYTES: usize = 256 << 10;
/// Each table command is a log entry of its own. This weight keeps their requests short on slow disks.
const TABLE_COMMAND_BYTES: usize = BATCH_BYTES / 64;

pub struct Migration {
    pub consul: Cluster,
    pub ours: Cluster,
    pub options: Options,
}

/// The state of both clusters at one time.
pub struct Comparison {
    pub plan: Plan,
    pub report: Report,
    /// Consul's Raft index.
    pub index: u64,
    consul: Catalog,
    ours: Catalog,
}

impl Comparison {
    /// The id of the new cluster.
    pub(crate) fn cluster(&self) -> String {
        self.ours.cluster().map_or_default(ToString::to_string)
    }

    /// The new cluster's datacenter, if it differs from Consul's.
    pub fn other_datacenter(&self) -> Option<&str> {
        let ours = self.ours.nodes().map(|row| row.node.datacenter.as_str()).find(|name| !name.is_empty())?;
        (!self.report.datacenter.is_empty() && ours != self.report.datacenter).then_some(ours)
    }
}

impl Migration {
    /// Checks that the new cluster can take the data, and returns warnings.
    pub async fn check(&self) -> anyhow::Result<Vec<&'static str>> {
        // The route accepts no GET, so this request finds it without a token.
        let reply = match self.ours.client.get(ROUTE, &[]).await {
            Ok(reply) if reply.status == 405 => reply,
            Ok(reply) if matches!(reply.status, 200 | 404) => {
                return Err(fault(
                    format!("the agent at {} is Consul", self.ours.client.address()),
                    "set --http-addr to an agent of the new cluster",
                ));
            }
            reply => self.ours.accepted("query", reply)?,
        };
        let mut warnings = Vec::new();
        let Some(status) = self.consul.acl_status().await?.filter(|_| !self.options.without_acls) else {
            return Ok(warnings);
        };
        if self.ours.acl_status().await?.is_none() {
            return Err(fault(
                "Consul has ACLs and the new cluster does not, so anyone could read the copied data",
                "enable ACLs in the new cluster (docs/acls.md), or pass --without-acls to accept that",
            ));
        }
        if !reply.denies_by_default() {
            warnings.push("the new cluster's default ACL policy is `allow`; check that Consul's is too");
        }
        if status["ReplicationType"] == "policies" {
            warnings.push("this secondary datacenter has no global tokens to copy; set acl.enable_token_replication in Consul");
        }
        Ok(warnings)
    }

    pub(crate) async fn compare(&self, baseline: &mut Baseline) -> anyhow::Result<Comparison> {
        let (consul, ours) = tokio::try_join!(self.consul.snapshot(), self.ours.snapshot())?;
        if consul.catalog.cluster() == ours.catalog.cluster() {
            return Err(same_cluster());
        }
        // Consul keeps its tokens after ACLs are switched off.
        let without_acls = self.options.without_acls || self.ours.acl_status().await?.is_none();
        let options = Options { without_acls, ..self.options };
        let (report, index) = (consul.consul.unwrap_or_default(), consul.meta.index);
        let now = HostPlatform.wall_nanoseconds();
        let plan = Plan::new(&consul.catalog, &report.left_out_ids, &ours.catalog, baseline, options, now);
        Ok(Comparison { plan, report, index, consul: consul.catalog, ours: ours.catalog })
    }

    /// Checks that Consul's token may mirror every service. Before 1.11, Consul filters listings without saying so.
    pub fn check_mirroring(&self, comparison: &Comparison, token: &Secret) -> anyhow::Result<()> {
        let datacenter = comparison.report.datacenter.clone();
        let query =
            ResolveToken { secret: token.hash(), default_policy: DefaultPolicy::Deny, datacenter, now: 0 };
        match comparison.consul.who_is(&query).filter(|_| !token.is_empty()) {
            Some(identity) if !identity.permissions.discovers_everything() => {
                Err(self.consul.partial_token())
            }
            _ => Ok(()),
        }
    }

    /// Applies the steps, and returns those that the cluster rejects. `progress` receives the number of steps sent.
    pub(crate) async fn write(
        &self,
        steps: &[Step],
        baseline: &mut Baseline,
        mut progress: impl FnMut(usize),
    ) -> anyhow::Result<Vec<Problem>> {
        let (mut problems, mut rest) = (Vec::new(), steps);
        while !rest.is_empty() {
            let batch;
            (batch, rest) = rest.split_at(batch_length(rest)?);
            let commands: Vec<&Command> = batch.iter().flat_map(|step| &step.commands).collect();
            let reply = self.ours.client.put(ROUTE, &[], rmp_serde::to_vec_named(&commands)?).await;
            let rejections: Vec<Rejection> = self.ours.accepted("write to", reply)?.json(ROUTE)?;
            let mut positions = 0..0;
            for step in batch {
                positions = positions.end..positions.end + step.commands.len();
                match rejections.iter().find(|rejection| positions.contains(&rejection.position)) {
                    Some(rejection) => {
                        problems
                            .push(Problem { reason: rejection.reason.clone(), label: step.label.clone() });
                    }
                    None => baseline.advance(step),
                }
            }
            progress(steps.len() - rest.len());
        }
        Ok(problems)
    }
}

/// The number of steps for the next request; at least one.
fn batch_length(steps: &[Step]) -> anyhow::Result<usize> {
    let (mut bytes, mut commands) = (0, 0);
    for (position, step) in steps.iter().enumerate() {
        let least = if matches!(step.commands[..], [Command::Table(_)]) { TABLE_COMMAND_BYTES } else { 0 };
        bytes += rmp_serde::to_vec_named(&step.commands)?.len().max(least);
        commands += step.commands.len();
        if position > 0 && (bytes > BATCH_BYTES || commands > COMMANDS_MAX) {
            return Ok(position);
        }
    }
    Ok(steps.len())
}
