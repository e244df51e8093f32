//! The state of a machine for `fleet secure`: the script that reads it, and the parser for its output.

use std::collections::BTreeMap;

use corediscover_base::key_ring::RingState;
use corediscover_catalog::acl::{SecurityMode, SecurityStatus, TAG_SECURE};
use corediscover_doctor::model::command_line::{commands, variable};
use corediscover_gossip::{TAG_CLUSTER, TAG_KEYS};
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::{FILE, InForce, VARIABLE};
use corediscover_provision::model::spec_file;
use corediscover_resolver::model::version;
use serde::Deserialize;

use crate::model::probe::{self, Report};

/// Shell script that runs as root on a machine and prints its [`Installation`].
pub const SCRIPT: &str = probe::script!("security.sh");

/// A machine in the operator's list.
#[derive(Debug, Clone, Default)]
pub struct Member {
    /// Its name in messages, as the user wrote it.
    pub name: String,
    /// Its name in the cluster.
    pub node: String,
    pub has_leader: bool,
    pub security: SecurityStatus,
    /// Its agent's member list, which includes the machine itself.
    pub peers: Vec<Peer>,
    pub installation: Installation,
    /// The setting in its agent's configuration that cannot be combined with `secure`.
    pub conflict: Option<String>,
}

/// A row of `members --json`.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Peer {
    pub name: String,
    /// The gossip status, such as `alive`.
    pub status: String,
    pub tags: BTreeMap<String, String>,
}

impl Peer {
    /// The state of its keyring; `None` if it has no cluster key.
    pub fn keys(&self) -> Option<RingState> {
        self.tags.get(TAG_KEYS)?.parse().ok()
    }

    /// Whether its agent was started with `-secure`.
    pub fn runs_secure(&self) -> bool {
        self.tags.contains_key(TAG_SECURE)
    }
}

impl Member {
    /// The mode that its agent enforces.
    pub fn mode(&self) -> SecurityMode {
        self.security.mode
    }

    fn own(&self) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.name == self.node)
    }

    pub(super) fn keys(&self) -> Option<RingState> {
        self.own()?.keys()
    }

    pub(super) fn cluster(&self) -> Option<&String> {
        self.own()?.tags.get(TAG_CLUSTER)
    }

    pub(super) fn runs_secure(&self) -> bool {
        self.own().is_some_and(Peer::runs_secure)
    }
}

/// A machine's units and settings file.
#[derive(Debug, Clone, Default)]
pub struct Installation {
    /// Version of systemd.
    pub systemd: Option<u32>,
    /// Whether the tokens unit is running and enabled.
    pub passes_tokens: bool,
    /// Whether the template unit has no token of its own, and runs as a user who cannot read its machine token.
    pub template_needs_token: bool,
    /// Whether the agent's unit or the settings file gives the agent `-secure` at its next start.
    pub is_secure: bool,
    /// Whether the agent bootstraps through etcd.
    pub uses_etcd: bool,
    /// The agent's unit with its drop-ins.
    unit: String,
    /// Content of the settings file.
    settings: String,
}

impl Installation {
    /// Parses the output of [`SCRIPT`].
    pub fn read(output: &str) -> Self {
        let report = Report::parse(output.as_bytes());
        let (unit, settings) = (&*report.text("unit"), &*report.text("settings"));
        let reads_file = variable(&[unit], VARIABLE).is_some_and(|path| path == FILE);
        let file = spec_file::read(settings).ok().filter(|_| reads_file).unwrap_or_default();
        Self {
            systemd: version(&report.text("systemd")),
            passes_tokens: report.has("passes-tokens"),
            template_needs_token: report.has("template-needs-token"),
            is_secure: InForce::of(unit).unwrap_or_default().under(&file).secure,
            uses_etcd: commands(&[unit])
                .iter()
                .any(|command| command.words.iter().any(|word| word == "--etcd")),
            unit: unit.to_owned(),
            settings: settings.to_owned(),
        }
    }

    /// Returns the values of a flag on the agent's command line, such as `config-dir`.
    pub fn flag_values(&self, flag: &str) -> Vec<String> {
        let starts = commands(&[&self.unit]).into_iter().filter(|command| command.option == "ExecStart");
        let mut words = starts.flat_map(|command| command.words);
        let mut values = Vec::new();
        while let Some(word) = words.next() {
            match word.strip_prefix("--").or(word.strip_prefix('-')).and_then(|name| name.strip_prefix(flag))
            {
                Some("") => values.extend(words.next()),
                Some(rest) => values.extend(rest.strip_prefix('=').map(str::to_owned)),
                None => {}
            }
        }
        values
    }

    /// Returns the content of the settings file with `secure` set. No other setting is added, because it would
    /// override the agent's own configuration files.
    ///
    /// # Errors
    /// The reason why the file cannot be used, with the fix.
    pub fn settings_with(&self, secure: bool) -> Result<String, String> {
        if self.unit.trim().is_empty() {
            return Err("its agent is not run by corediscover-agent.service; install that unit".to_owned());
        }
        let old = spec_file::read(&self.settings)
            .map_err(|error| format!("{FILE} is invalid ({error}); correct that line"))?;
        let new = Draft { secure: Some(secure), ..old };
        match variable(&[&self.unit], VARIABLE) {
            Some(path) if path != FILE => {
                return Err(format!("its agent's unit sets {VARIABLE} to `{path}`; change that to {FILE}"));
            }
            // The new drop-in would put the file's other settings into effect.
            None if new != (Draft { secure: Some(secure), ..Draft::default() }) => {
                return Err(format!("it has a file {FILE} that its units do not use; move the file away"));
            }
            _ => {}
        }
        let sets_secure = |line: &str| {
            let key = line.split(':').next().unwrap_or_default();
            key.trim_matches([' ', '"', '\'', '\u{feff}']).eq_ignore_ascii_case("secure")
        };
        let kept: String =
            self.settings.lines().filter(|line| !sets_secure(line)).flat_map(|line| [line, "\n"]).collect();
        let text = format!("{kept}secure: {secure}\n");
        if spec_file::read(&text) == Ok(new) {
            Ok(text)
        } else {
            Err(format!(
                "a line cannot be appended to {FILE}; rewrite the file with one `name: value` on each line"
            ))
        }
    }
}
