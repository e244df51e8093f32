//! Finds one working machine, for a command that needs no more.

use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::{answer, causes, fault, split_answer};
use corediscover_ssh::Settings;
use corediscover_ssh::model::machines::Target;

use super::machines::MachineOptions;
use crate::Machine;

/// How long a machine is tried alone. A dead machine costs this much, instead of the whole timeout.
const HEAD_START: Duration = Duration::from_secs(2);

/// The selected machines, and the settings for their login. Unlike the options, they can be used in any thread.
#[derive(Clone)]
pub struct Candidates {
    targets: Vec<Target>,
    settings: Arc<Settings>,
}

pub struct First<T> {
    pub value: T,
    /// A line for each machine that had failed by then.
    pub failures: Vec<String>,
}

impl Candidates {
    pub fn new(options: &MachineOptions) -> anyhow::Result<Self> {
        Ok(Self { targets: options.targets()?.targets, settings: Arc::new(options.settings()?) })
    }

    pub fn names(&self) -> Vec<&str> {
        self.targets.iter().map(|target| target.name.as_str()).collect()
    }

    /// Runs `work` on the machines in their order until it succeeds. Attempts can overlap, and late ones are abandoned, so
    /// `work` must change nothing.
    pub fn first<T: Send + 'static>(
        &self,
        work: impl Fn(Arc<Machine>) -> anyhow::Result<T> + Send + Sync + 'static,
    ) -> anyhow::Result<First<T>> {
        let (work, (sender, results)) = (Arc::new(work), sync_channel(self.targets.len()));
        let mut failures = Vec::new();
        for target in self.targets.iter().cloned() {
            let (work, sender, settings) = (Arc::clone(&work), sender.clone(), Arc::clone(&self.settings));
            let attempt = move || {
                let result = Machine::reach(&target, &settings).and_then(|machine| work(Arc::new(machine)));
                // Another machine may have been faster.
                drop(sender.send(result.context(target.name)));
            };
            thread::Builder::new()
                .name("candidate".to_owned())
                .spawn(attempt)
                .context("cannot start a thread")?;
            match results.recv_timeout(HEAD_START) {
                Ok(Ok(value)) => return Ok(First::new(value, &failures)),
                Ok(Err(error)) => failures.push(error),
                Err(_) => {}
            }
        }
        drop(sender);
        for result in results {
            match result {
                Ok(value) => return Ok(First::new(value, &failures)),
                Err(error) => failures.push(error),
            }
        }
        Err(summary(failures))
    }
}

impl<T> First<T> {
    fn new(value: T, failures: &[anyhow::Error]) -> Self {
        Self { value, failures: failures.iter().map(causes).collect() }
    }
}

/// Lists the cause of each machine, and each distinct hint once.
fn summary(mut failures: Vec<anyhow::Error>) -> anyhow::Error {
    if failures.len() == 1 {
        return failures.remove(0);
    }
    let (mut message, mut hints) = ("no machine can be used".to_owned(), Vec::new());
    for text in failures.iter().map(answer) {
        let (cause, hint) = split_answer(&text);
        message.extend(["\n -> ", cause]);
        let hint = hint.map(str::to_owned).filter(|hint| !hints.contains(hint));
        hints.extend(hint);
    }
    if hints.is_empty() { anyhow::Error::msg(message) } else { fault(message, hints.join("\nhint: ")) }
}
