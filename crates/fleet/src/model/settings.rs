//! Reads a machine's current settings for `fleet apply`, and determines the effect of new ones.

use corediscover_base::shell::quote;
use corediscover_doctor::model::command_line::{Command, commands, variable};
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::{InForce, VARIABLE};
use corediscover_provision::model::network::NETWORK;
use corediscover_provision::model::proxy::PROXY;
use corediscover_provision::model::reboot::REBOOT;
use corediscover_provision::model::scheduler::SCHEDULER;
use corediscover_provision::model::spec_file;
use corediscover_provision::model::template::TEMPLATE;
use corediscover_provision::model::units::RESOLVED;
use corediscover_resolver::model::{Mode, version};

use super::probe::{self, Report};

/// Shell script that runs as root on a machine and prints its settings. It contains no user input.
pub const SCRIPT: &str = probe::script!("settings.sh");

/// Units that are only API clients of the agent.
const API_CLIENTS: [&str; 5] = [PROXY, TEMPLATE, REBOOT, SCHEDULER, NETWORK];

/// Flags that show that an agent has its own configuration files.
const OWN_FILES: [&str; 3] = ["config-dir", "config-file", "hcl"];

/// The reason why a machine's settings cannot be changed. The message includes what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// There is no agent unit, or it starts something else.
    #[error("it has no agent unit: set the machine up with `corediscover fleet up`")]
    NoAgent,
    /// The agent has its own configuration files, as with the Debian package.
    #[error(
        "its agent has its own configuration files (-{0}): change the settings there, then run `systemctl restart corediscover-agent`"
    )]
    OwnFiles(&'static str),
    /// The unit was changed by hand.
    #[error("its unit contains `{0}`, which cannot be parsed: replace it with a literal value")]
    Strange(String),
    /// The settings file is invalid.
    #[error(
        "its settings file is invalid ({0}): correct it, or remove the file and the drop-ins that refer to it"
    )]
    Damaged(String),
    /// The settings file exists, but the units do not use it.
    #[error(
        "it has a file /etc/corediscover/corediscover.yaml that its units do not use: move it away first"
    )]
    Unused,
    /// The resolver cannot query the agent on this port.
    #[error("{0}: use dns-port=53")]
    Port(String),
    /// The change would require different resolver units.
    #[error(
        "this change needs new units, because it affects whether the agent or the resolver answers DNS queries from \
         containers. (The agent does if it listens on port 53 of a non-loopback address.) Keep the current address \
         and port, or write new units with `corediscover units`"
    )]
    Containers,
    /// The spec file's `secure` differs from the machine's, which is this value.
    #[error(
        "it has `secure: {0}`, which `fleet apply` does not change: correct the spec file, or first run \
         `corediscover fleet secure` (with --undo to turn secure mode off)"
    )]
    Secure(bool),
}

/// The state of a machine that has an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// Path of the binary that the agent's unit starts.
    pub program: String,
    /// The settings currently in effect.
    pub now: InForce,
    /// Whether the units already read their settings from the settings file.
    pub has_file: bool,
    /// Our other units that are running or should be.
    pub running: Vec<String>,
    /// Whether the machine's id is its name in the cluster.
    pub named_by_id: bool,
    systemd: Option<u32>,
}

impl State {
    /// Parses the output of [`SCRIPT`].
    ///
    /// # Errors
    /// When the machine's settings cannot be changed.
    pub fn read(output: &str) -> Result<Self, Refusal> {
        let report = Report::parse(output.as_bytes());
        let unit = report.text("unit");
        // Drop comments, because they may mention flags.
        let lines = unit.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
        let unit: String = lines.flat_map(|line| [line, "\n"]).collect();
        let start = commands(&[&unit]).into_iter().find(|command| command.option == "ExecStart");
        let Command { words, .. } = start.ok_or(Refusal::NoAgent)?;
        if !matches!(words.get(1).map(String::as_str), Some("agent" | "bootstrap")) {
            return Err(Refusal::NoAgent);
        }
        let flag = |name: &str| {
            let is_it = |word: &String| {
                let word = word.split('=').next().unwrap_or_default();
                word.strip_prefix("--").or(word.strip_prefix('-')) == Some(name)
            };
            words.iter().position(is_it)
        };
        if let Some(own) = OWN_FILES.into_iter().find(|name| flag(name).is_some()) {
            return Err(Refusal::OwnFiles(own));
        }
        let has_file = variable(&[&unit], VARIABLE).is_some();
        let text = report.text("settings");
        let file = match spec_file::read(&text) {
            Ok(file) if has_file => file,
            Err(error) if has_file => return Err(Refusal::Damaged(error.to_string())),
            _ if !text.trim().is_empty() => return Err(Refusal::Unused),
            _ => Draft::default(),
        };
        let named_by_id = flag("node").is_some_and(|at| {
            words[at].ends_with("=%m") || words.get(at + 1).is_some_and(|value| value == "%m")
        });
        Ok(Self {
            now: InForce::of(&unit).map_err(Refusal::Strange)?.under(&file),
            has_file,
            running: report.lines("running"),
            named_by_id,
            systemd: version(&report.text("systemd")),
            program: words.into_iter().next().unwrap_or_default(),
        })
    }

    /// Returns the settings that result from applying `given`, or `None` if nothing changes.
    ///
    /// # Errors
    /// If the machine's resolver cannot work with the new settings, or they would change `secure`.
    pub fn changed(&self, given: &Draft) -> Result<Option<InForce>, Refusal> {
        let new = self.now.clone().under(given);
        if new.secure != self.now.secure {
            return Err(Refusal::Secure(self.now.secure));
        }
        if new.pairs() == self.now.pairs() {
            return Ok(None);
        }
        if self.running.iter().any(|unit| unit == RESOLVED) {
            if let Some(Err(error)) =
                self.systemd.map(|version| Mode::choose(None, version, new.dns_port.number()))
            {
                return Err(Refusal::Port(error.to_string()));
            }
            if new.needs_resolver_for_containers() != self.now.needs_resolver_for_containers() {
                return Err(Refusal::Containers);
            }
        }
        Ok(Some(new))
    }

    /// Returns the other units to restart for the new settings: first those to wait for, then the API
    /// clients, which restart only if the agent's address changes.
    pub fn followers(&self, new: &InForce) -> [Vec<&str>; 2] {
        let moves = new.spec().agent_address() != self.now.spec().agent_address();
        let running = self.running.iter().map(String::as_str);
        let (clients, first): (Vec<&str>, Vec<&str>) = running.partition(|unit| API_CLIENTS.contains(unit));
        [first, if moves { clients } else { Vec::new() }]
    }

    /// Describes the changes, one line per setting.
    pub fn difference(&self, new: &InForce) -> Vec<String> {
        let pairs = self.now.pairs().into_iter().zip(new.pairs());
        let changed = pairs.filter(|((_, old), (_, new))| old != new);
        changed.map(|((name, old), (_, new))| format!("{name}: {old} -> {new}")).collect()
    }

    /// The flags of `fleet apply` that restore these settings after a change to `new`.
    pub fn way_back(&self, new: &InForce) -> String {
        let pairs = self.now.pairs().into_iter().zip(new.pairs());
        let changed = pairs.filter(|((_, old), (_, new))| old != new);
        let flags = changed.map(|((name, old), _)| format!("--set {}", quote(&format!("{name}={old}"))));
        flags.collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use corediscover_provision::model::draft::Draft;
    use corediscover_provision::model::format::Format;
    use corediscover_provision::model::in_force::{InForce, drop_in};
    use corediscover_provision::model::spec_file::{read, read_one};
    use corediscover_provision::model::units::{AGENT, Manager, packaged_unit_files, unit_files};

    use super::{PROXY, RESOLVED, Refusal, State};
    use crate::model::probe::output_of;

    fn output(unit: &str, settings: &str) -> String {
        output_of(&[
            ("unit", &format!("# /etc/systemd/system/corediscover-agent.service\n{unit}")),
            ("settings", settings),
            ("systemd", "systemd 252 (252.1)\n"),
            ("running", "corediscover-resolved.service\n"),
        ])
    }

    /// The script's output on a machine that was set up with this spec file.
    fn machine(spec: &str, more: &str, settings: &str) -> String {
        let spec = read(spec).unwrap().into_spec(Format::Units).unwrap();
        let files = unit_files(&spec, Manager::Systemd).unwrap();
        let unit = files.into_iter().find(|file| file.name == AGENT).unwrap();
        output(&format!("{}\n{more}", unit.text), settings)
    }

    #[test]
    fn reads_settings_from_every_kind_of_generated_unit() {
        for spec in ["servers: 3\n", "join: 10.0.0.1,10.0.0.2,10.0.0.3\n", "node: machine-id\n"] {
            let state = State::read(&machine(&format!("{spec}dns_port: 8601\n"), "", "")).unwrap();
            assert_eq!(state.named_by_id, spec.contains("node"));
            assert_eq!((state.program.as_str(), state.has_file), ("/opt/bin/corediscover", false));
            let new = state.changed(&read_one("dns-port=8602").unwrap()).unwrap().unwrap();
            assert_eq!(state.difference(&new), ["dns_port: 8601 -> 8602"]);
            assert_eq!(state.way_back(&new), "--set dns_port=8601");
            assert_eq!(state.changed(&read_one("client=127.0.0.1").unwrap()), Ok(None));
            // On the next run, the settings come from the file rather than from the units.
            let again = State::read(&machine(spec, &drop_in(), &new.text())).unwrap();
            assert_eq!((again.now.pairs(), again.has_file), (new.pairs(), true));
        }
    }

    #[test]
    fn api_clients_restart_only_when_the_agent_address_changes() {
        let mut state = State::read(&machine("", "", "")).unwrap();
        state.running.push(PROXY.to_owned());
        let followers = |set: &str| {
            let new = state.now.clone().under(&read_one(set).unwrap());
            state.followers(&new).map(|units| units.join(" "))
        };
        assert_eq!(followers("dns-port=8601"), [RESOLVED, ""]);
        assert_eq!(followers("client=127.0.0.1,10.0.0.7"), [RESOLVED, ""]);
        assert_eq!(followers("client=10.0.0.7"), [RESOLVED, PROXY]);
    }

    #[test]
    fn rejects_settings_that_the_machine_cannot_use() {
        let refused = |output: &str| State::read(output).unwrap_err();
        assert_eq!(refused(&output("", "")), Refusal::NoAgent);
        assert_eq!(
            refused(&output("[Service]\nExecStart=/usr/bin/consul-template x\n", "")),
            Refusal::NoAgent
        );
        let packaged = packaged_unit_files().unwrap().remove(0).text;
        assert_eq!(refused(&output(&packaged, "")), Refusal::OwnFiles("config-dir"));
        assert_eq!(refused(&machine("", "", "servers: 3\n")), Refusal::Unused);
        assert!(matches!(refused(&machine("", &drop_in(), "dns_port: x\n")), Refusal::Damaged(_)));
        let strange = "[Service]\nExecStart=/x agent -dns-port ${PORT}\n";
        assert_eq!(refused(&output(strange, "")), Refusal::Strange("-dns-port ${PORT}".to_owned()));
        let state = State::read(&machine("", "", "")).unwrap();
        let bridge = read("dns_port: 53\nclient: 127.0.0.1,172.17.0.1\n").unwrap();
        assert_eq!(state.changed(&bridge), Err(Refusal::Containers));
        let old = State { systemd: Some(241), ..state };
        assert!(matches!(old.changed(&read_one("dns-port=8601").unwrap()), Err(Refusal::Port(_))));
        let without_resolver = State { running: Vec::new(), ..old };
        assert!(without_resolver.changed(&bridge).is_ok_and(|new| new.is_some()));
        assert_eq!(without_resolver.changed(&Draft::default()), Ok(None));
        assert_eq!(without_resolver.now, InForce::default());
    }
}
