//! Reads the settings from the command lines and environment of the installed units.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use corediscover_agent_config::Settings as AgentSettings;
use corediscover_base::count::counted;
use corediscover_base::names::MachineId;
use corediscover_host::hint::causes;
use corediscover_host::machine_id::MACHINE_ID_FILE;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::VARIABLE;
use corediscover_provision::model::spec::DnsPort;
use corediscover_provision::model::units::{AGENT, RESOLVED};
use corediscover_provision::model::wan;

use super::{Installation, advertise};
use crate::access::EtcdAccess;
use crate::gaps::{gap, unreadable};
use crate::model::address::Advertise;
use crate::model::command_line;

/// Environment variable that names a configuration directory. Drop-ins and the container image set it.
pub const CONFIG_DIR_VARIABLE: &str = "COREDISCOVER_CONFIG_DIR";

/// The parsers that the units' own commands use. With them, `doctor` arrives at the same settings as the units.
#[derive(Debug, Clone, Copy)]
pub struct Parsers {
    /// Parses the words of the agent unit's `ExecStart`, and loads the configuration that they name.
    pub agent_command: fn(Vec<String>) -> anyhow::Result<AgentCommand>,
    /// Reads the machine's settings file.
    pub settings_file: fn(&Path) -> anyhow::Result<Draft>,
}

/// The command that the agent's unit runs.
pub enum AgentCommand {
    /// `corediscover bootstrap`.
    Bootstrap {
        agent: AgentSettings,
        data_dir: PathBuf,
        etcd: Option<Arc<dyn EtcdAccess>>,
        machine_id: Option<MachineId>,
        machine_id_file: Option<PathBuf>,
        /// An address or its source, in the syntax of `--advertise`.
        advertise: Option<String>,
    },
    /// `corediscover agent`.
    Agent {
        agent: AgentSettings,
        /// Whether the address to advertise could be determined. Otherwise `agent` holds a placeholder.
        has_address: bool,
    },
}

impl Installation {
    /// Reads the settings from the agent unit's command line, or from the resolver unit's if there is no
    /// agent unit.
    pub fn read_units(&mut self, parsers: Parsers) {
        let Some(unit) = self.unit(AGENT).cloned() else {
            let resolved = self.unit(RESOLVED).cloned();
            let commands = resolved.as_ref().map(|unit| command_line::commands(&unit.texts()));
            for command in commands.into_iter().flatten().filter(|command| command.option == "ExecStart") {
                self.read_resolved(&command.words);
            }
            let file = resolved.and_then(|unit| command_line::variable(&unit.texts(), VARIABLE));
            match file.map(|path| (parsers.settings_file)(Path::new(&path))) {
                Some(Ok(file)) => self.take_file(&file),
                Some(Err(error)) => self.gaps.push(gap(error)),
                None => {}
            }
            self.sources.push(format!("{AGENT} is not installed: using flags and defaults"));
            return;
        };
        let path = unit.path.display();
        let commands = command_line::commands(&unit.texts());
        let start = commands.into_iter().find(|command| command.option == "ExecStart");
        let file = command_line::variable(&unit.texts(), VARIABLE);
        let source = match start.with_context(|| format!("{path} has no ExecStart")) {
            Ok(start) => {
                let words = with_flag(start.words, "--settings", file.as_deref());
                let wan_file = command_line::variable(&unit.texts(), wan::VARIABLE);
                let dir = command_line::variable(&unit.texts(), CONFIG_DIR_VARIABLE);
                self.read_with_wan_file(parsers, words, dir.as_deref(), wan_file.as_deref()).map(|unread| {
                    let source = match (file, unit.drop_ins.len()) {
                        (Some(file), _) => format!("from {file}, with the remaining settings from {path}"),
                        (None, 0) => format!("from {path}"),
                        (None, count) => format!("from {path} and {}", counted(count, "drop-in")),
                    };
                    source + &unread
                })
            }
            Err(error) => Err(error),
        };
        self.sources.push(source.unwrap_or_else(|error| {
            self.gaps.push(unreadable().gap(format!("cannot load the settings of {path}")));
            format!("cannot load the settings of {path} ({}): using flags and defaults", causes(&error))
        }));
    }

    /// Reads the resolver unit's flags, ignoring unknown or invalid ones.
    fn read_resolved(&mut self, words: &[String]) {
        for pair in words.windows(2) {
            let [flag, value] = pair else { continue };
            match (flag.as_str(), value.parse(), value.parse()) {
                ("--domain", _, _) => self.domain.clone_from(value),
                ("--dns-port", Ok(port), _) => self.dns_port = Some(port),
                ("--address", _, Ok(address)) => self.dns = vec![address],
                _ => (),
            }
        }
    }

    fn take_file(&mut self, file: &Draft) {
        if let Some(domain) = &file.domain {
            domain.as_str().clone_into(&mut self.domain);
        }
        self.dns_port = file.dns_port.map(DnsPort::number).or(self.dns_port);
        if !file.client.is_empty() {
            self.dns.clone_from(&file.client);
        }
    }

    /// Like [`Self::read_with_config_dir`], with the WAN settings from the unit's environment. If those are unusable, the
    /// other settings still apply.
    fn read_with_wan_file(
        &mut self,
        parsers: Parsers,
        words: Vec<String>,
        dir: Option<&str>,
        file: Option<&str>,
    ) -> anyhow::Result<String> {
        let whole = with_flag(words.clone(), "--wan-settings", file);
        match (self.read_with_config_dir(parsers, whole, dir), file) {
            (Err(error), Some(file)) => {
                let note = self.read_with_config_dir(parsers, words, dir)?;
                self.gaps.push(unreadable().gap(format!("cannot load the WAN settings in {file}")));
                Ok(format!("{note}, without the WAN settings in {file} ({})", one_line(&error)))
            }
            (result, _) => result,
        }
    }

    /// Reads a command line together with the configuration directory from the unit's environment. A
    /// `-config-dir` flag takes precedence over that directory.
    ///
    /// Returns a note for the report if the directory is unusable, for example because only root and the
    /// agent may read it.
    fn read_with_config_dir(
        &mut self,
        parsers: Parsers,
        words: Vec<String>,
        dir: Option<&str>,
    ) -> anyhow::Result<String> {
        let is_flag = |word: &String| {
            let name = word.split('=').next().unwrap_or_default();
            matches!(name, "-config-dir" | "--config-dir")
        };
        let Some(dir) = dir.filter(|_| !words.iter().any(is_flag)) else {
            return self.read_command(parsers, words).map(|()| String::new());
        };
        let whole = with_flag(words.clone(), "--config-dir", Some(dir));
        let Err(error) = self.read_command(parsers, whole) else { return Ok(String::new()) };
        self.read_command(parsers, words)?;
        self.gaps.push(unreadable().gap(format!("cannot load the agent's configuration in {dir}")));
        Ok(format!(", without the agent's configuration in {dir} ({})", one_line(&error)))
    }

    fn read_command(&mut self, parsers: Parsers, words: Vec<String>) -> anyhow::Result<()> {
        match (parsers.agent_command)(words)? {
            AgentCommand::Bootstrap {
                agent,
                data_dir,
                etcd,
                machine_id,
                machine_id_file,
                advertise: source,
            } => {
                self.take_agent(&agent);
                self.data_dir = data_dir;
                self.etcd = etcd;
                self.machine_id = machine_id;
                self.machine_id_file = machine_id_file.unwrap_or_else(|| MACHINE_ID_FILE.into());
                self.advertise = source.as_deref().map(advertise).transpose()?;
            }
            AgentCommand::Agent { agent, has_address } => {
                if has_address {
                    self.advertise = Some(Advertise::Fixed(agent.advertise));
                }
                self.take_agent(&agent);
            }
        }
        Ok(())
    }
}

/// Appends `flag` and `value` to a unit's command line as an agent flag, which for `bootstrap` means after
/// `--`. Used for settings that the unit passes in environment variables.
fn with_flag(mut words: Vec<String>, flag: &str, value: Option<&str>) -> Vec<String> {
    if let Some(value) = value {
        let is_bootstrap = words.get(1).is_some_and(|command| command == "bootstrap");
        if is_bootstrap && !words.iter().any(|word| word == "--") {
            words.push("--".to_owned());
        }
        words.extend([flag.to_owned(), value.to_owned()]);
    }
    words
}

/// Joins the lines of a configuration error.
fn one_line(error: &anyhow::Error) -> String {
    causes(error).split_whitespace().collect::<Vec<_>>().join(" ")
}
