//! Tracks the facts that `doctor` could not collect.
//!
//! A check can read a [`Fact`] only through [`Inputs`], which records every missing one. A check therefore
//! cannot pass by ignoring a failure.

use serde::{Deserialize, Serialize};

use super::Check;

/// Why a fact is missing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Reason {
    /// The machine does not have the subject of the check. This is the only reason that does not count as skipped.
    NotApplicable,
    Token,
    Tls,
    Root,
    Container,
    AgentDown,
    NoLeader,
    MemberDown,
    DockerDown,
    EtcdDown,
    Timeout,
    MissingTool,
    OldRelease,
    Unreachable,
    /// The setting has a form that `doctor` cannot evaluate.
    Unsupported,
    #[default]
    Failure,
}

impl Reason {
    /// Creates a gap with this reason.
    pub fn gap(self, detail: impl Into<String>) -> Gap {
        Gap { reason: self, detail: detail.into() }
    }

    /// Creates the entry of the report for `check`.
    pub fn skip(self, check: &str, detail: &str) -> Skip {
        let (reason, fix) = match self {
            Self::NotApplicable => ("not applicable", ""),
            Self::Token => (
                "a token is needed",
                "use sudo on a member of a secured cluster, or pass --token-file with a token that has `agent`, `node`, \
                 `operator` and `service` read",
            ),
            Self::Tls => {
                ("TLS to the agent fails", "pass --ca-file, and if required --client-cert and --client-key")
            }
            Self::Root => ("root is needed", "run this command with sudo"),
            Self::Container => ("a container cannot inspect its host", "check these on the host"),
            Self::AgentDown => {
                ("the agent does not respond", "start the agent, or pass its address with --http-addr")
            }
            Self::NoLeader => {
                ("the leader does not respond", "restore this agent's connection to the servers")
            }
            Self::MemberDown => {
                ("a member is down", "start it, or remove it with `corediscover force-leave NAME`")
            }
            Self::DockerDown => {
                ("Docker does not respond", "start Docker, or pass its address with --docker-host")
            }
            Self::EtcdDown => ("etcd cannot be read", "start etcd, or pass its address and credentials"),
            Self::Timeout => ("a request timed out", "check the machine's load and disks, and try again"),
            Self::MissingTool => ("a program is missing", "install the program that is named above"),
            Self::OldRelease => {
                ("an older release is running", "upgrade corediscover, and restart the agent")
            }
            Self::Unreachable => {
                ("`doctor` could not be run", "start the machine, or fix the error that was printed for it")
            }
            Self::Unsupported => ("`doctor` cannot evaluate a setting", "check the setting by hand"),
            Self::Failure => ("another problem prevents the check", "fix the problem that is named above"),
        };
        Skip {
            check: check.to_owned(),
            detail: detail.to_owned(),
            reason: reason.to_owned(),
            fix: fix.to_owned(),
        }
    }
}

/// A missing fact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    pub reason: Reason,
    pub detail: String,
}

/// A part of a check that did not run. The fields are strings, so that `fleet doctor` can show the reasons of
/// later releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    pub check: String,
    pub detail: String,
    pub reason: String,
    /// An instruction that lets the check run. Unlike the fix of a finding, it is not a shell command.
    pub fix: String,
}

/// The result of collecting one input.
#[derive(Debug)]
pub struct Fact<T>(Result<T, Gap>);

impl<T> From<Result<T, Gap>> for Fact<T> {
    fn from(collected: Result<T, Gap>) -> Self {
        Self(collected)
    }
}

/// The missing inputs of one check.
#[derive(Debug, Default)]
pub struct Inputs {
    gaps: Vec<Gap>,
    fallback: Reason,
}

impl Inputs {
    /// Returns the fact, or the message that explains why it is missing.
    pub fn read<'a, T>(&mut self, fact: &'a Fact<T>) -> Result<&'a T, String> {
        fact.0.as_ref().map_err(|gap| {
            self.lack(gap.clone());
            gap.detail.clone()
        })
    }

    /// Like [`Inputs::read`], without the message.
    pub fn get<'a, T>(&mut self, fact: &'a Fact<T>) -> Option<&'a T> {
        self.read(fact).ok()
    }

    /// Records that an input is incomplete.
    pub fn lack(&mut self, gap: Gap) {
        if !self.gaps.contains(&gap) {
            self.gaps.push(gap);
        }
    }

    /// Sets the reason for entries of [`Check::not_checked`] that quote no missing fact.
    pub fn otherwise(&mut self, reason: Reason) {
        self.fallback = reason;
    }

    /// Adds the missing facts that `check` does not mention, and returns the reason for each of its unchecked parts.
    pub(super) fn complete(self, check: &mut Check) -> Vec<Gap> {
        let explain = |line: &String| {
            let quoted = self.gaps.iter().find(|gap| line.contains(&gap.detail));
            quoted.map_or(self.fallback, |gap| gap.reason).gap(line)
        };
        let mut all: Vec<Gap> = check.not_checked.iter().map(explain).collect();
        for gap in self.gaps {
            if !all.iter().any(|known| known.reason == gap.reason && known.detail.contains(&gap.detail)) {
                check.not_checked.push(gap.detail.clone());
                all.push(gap);
            }
        }
        all
    }
}
