//! The audit stage of `fleet secure`: collects the requests that default deny would refuse from all machines.

use std::iter::once;
use std::time::{Duration, Instant};

use anyhow::ensure;
use corediscover_base::table::lay_out;
use corediscover_catalog::acl::SecurityMode;
use corediscover_catalog::acl::audit::{AuditReport, AuditedRequest};
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint::fault;

use super::Run;
use crate::model::securing::{mode, unlisted};

/// Interval between checks during the audit. They also keep firewalls from dropping the idle SSH connections.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

impl Run<'_> {
    /// Runs `--report`.
    pub(super) fn report(&mut self) -> anyhow::Result<u8> {
        let mode = mode(&self.members);
        if mode != SecurityMode::Audit {
            return Err(fault(
                format!("no audit is running, because the security mode is `{mode}`"),
                format!("`{} --audit-only` starts an audit of a cluster that is not secured", self.command),
            ));
        }
        let reports = self.read_audits()?;
        for (member, report) in self.members.iter().zip(&reports) {
            self.output.note(&format!("{}: recording since {}", member.name, report.since));
        }
        let missing = [unlisted(&self.members, "alive"), unlisted(&self.members, "failed")].concat();
        if !missing.is_empty() {
            self.output.note(&format!("warning: the report lacks these members: {}", missing.join(", ")));
        }
        let Some(table) = self.table(&reports) else {
            self.output.note("these machines have recorded no request that default deny would refuse");
            return Ok(if missing.is_empty() { EXIT_SUCCESS } else { EXIT_FAILED });
        };
        self.output.data(&table)?;
        Ok(EXIT_FAILED)
    }

    /// Fails if an earlier audit has recorded requests, because a short audit would not see a rare one again.
    pub(super) fn check_earlier_audit(&mut self) -> anyhow::Result<()> {
        let reports = self.read_audits()?;
        let Some(table) = self.table(&reports) else { return Ok(()) };
        if self.clear || self.force {
            self.output.note(&format!("{table}note: these earlier requests are discarded"));
            return Ok(());
        }
        self.output.data(&table)?;
        Err(self.tokens_needed())
    }

    /// Waits for `time`, and fails unless the audit is empty or the operator has passed `--force`.
    pub(super) fn observe(&mut self, time: Duration) -> anyhow::Result<()> {
        let first = self.read_audits()?;
        let nodes: Vec<String> = self.members.iter().map(|member| member.node.clone()).collect();
        let end = Instant::now() + time;
        let reports = loop {
            std::thread::sleep(end.saturating_duration_since(Instant::now()).min(CHECK_INTERVAL));
            let is_over = Instant::now() >= end;
            let reports = self.on(&self.all(), |number, machine| {
                let report = machine.audit()?;
                ensure!(
                    report.since == first[number].since && machine.security()?.mode != SecurityMode::Off,
                    "the audit is incomplete, because the agent restarted or its audit was cleared or turned off"
                );
                for peer in machine.peers()? {
                    let is_listed = peer.status != "alive" || nodes.contains(&peer.name);
                    ensure!(is_listed, "{} has joined during the audit; add it to the list of machines", peer.name);
                }
                Ok(report)
            })?;
            if is_over {
                break reports;
            }
        };
        let Some(table) = self.table(&reports) else { return Ok(()) };
        self.output.data(&table)?;
        if self.force {
            self.output.note("warning: continuing because of --force; the requests above will be refused");
            return Ok(());
        }
        Err(self.tokens_needed())
    }

    fn tokens_needed(&self) -> anyhow::Error {
        fault(
            "default deny would refuse or filter the requests above, so the cluster stays in audit mode and is not secured yet",
            format!(
                "give each program a token with the permission in the column Needs (`sudo corediscover acl policy create` \
                 and `acl token create` on a member; docs/tokens.md has an example), then run `{} --clear`. To refuse these \
                 requests instead, add --force. To end the audit, add --undo",
                self.command
            ),
        )
    }

    fn read_audits(&mut self) -> anyhow::Result<Vec<AuditReport>> {
        self.on(&self.all(), |_, machine| machine.audit())
    }

    /// Formats the requests of all machines; `None` if there are none.
    fn table(&self, reports: &[AuditReport]) -> Option<String> {
        let mut rows: Vec<Vec<String>> =
            vec![once("Machine").chain(AuditedRequest::COLUMNS).map(str::to_owned).collect()];
        let mut overflows = Vec::new();
        for (member, report) in self.members.iter().zip(reports) {
            rows.extend(
                report
                    .requests
                    .iter()
                    .map(|request| once(member.name.clone()).chain(request.cells()).collect()),
            );
            if report.dropped > 0 {
                overflows.push(format!(
                    "{}: the list is full (requests not listed: {})\n",
                    member.name, report.dropped
                ));
            }
        }
        (rows.len() > 1 || !overflows.is_empty()).then(|| lay_out(&rows) + &overflows.concat())
    }
}
