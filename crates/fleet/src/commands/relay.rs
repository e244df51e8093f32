//! Reaches the scheduler's API by running `corediscover scheduler request` on a machine over SSH.

use std::cell::Cell;

use corediscover_scheduler::operations::transport::{HostIdentity, Request, Transport};

use super::backend::no_scheduler;
use crate::Machine;

pub(super) struct SshRelay<'a> {
    machines: Vec<&'a Machine>,
    /// The index of the machine that responded last.
    last: Cell<usize>,
}

impl<'a> SshRelay<'a> {
    /// Uses those of `machines` that have the scheduler.
    pub(super) fn new(machines: &'a [Machine]) -> Self {
        let machines = machines.iter().filter(|machine| machine.survey.has_scheduler).collect();
        Self { machines, last: Cell::new(0) }
    }
}

impl Transport for SshRelay<'_> {
    fn send(&self, request: &Request) -> anyhow::Result<String> {
        let Self { machines, last } = self;
        // A write is not repeated, because it may have been applied.
        let attempts = if matches!(request, Request::Changes(_)) { 1 } else { machines.len() };
        let (input, mut result) = (serde_json::to_vec(request)?, Err(no_scheduler()));
        for (number, machine) in machines.iter().enumerate().cycle().skip(last.get()).take(attempts) {
            result = machine.agent_output(&["scheduler", "request"], &input);
            if result.is_ok() {
                last.set(number);
                break;
            }
        }
        result
    }

    /// Without a runner, each change of a busy table would cost an SSH session, so polling is cheaper.
    fn can_block(&self) -> bool {
        self.machines.get(self.last.get()).is_some_and(|machine| machine.connection.has_runner())
    }

    fn identify(&self, host: &str) -> Option<HostIdentity> {
        let survey = &self.machines.iter().find(|machine| machine.target.name == host)?.survey;
        Some(HostIdentity { machine_id: survey.machine_id.clone(), node: survey.node_name() })
    }
}
