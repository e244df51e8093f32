//! Reads the settings from the command lines and environment of the installed units.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::Context as _;
use clap::Parser as _;

use super::{Settings, advertise};
use crate::agent::config::Fragment;
use crate::cli::agent::CONFIG_DIR_VARIABLE;
use crate::cli::doctor::gaps::{gap, unreadable};
use crate::cli::local_agent::CheckedFlags;
use crate::cli::{Command, CommandLine, arguments, settings_file};
use crate::hint::causes;
use crate::host::machine_id::MACHINE_ID_FILE;
use crate::model::count::counted;
use crate::model::doctor::address::Advertise;
use crate::model::doctor::command_line;
use crate::model::provision::draft::Draft;
use crate::model::provision::in_force::VARIABLE;
use crate::model::provision::spec::DnsPort;
use crate::model::provision::units::{AGENT, RESOLVED};
use crate::model::provision::wan;

impl Settings {
    /// Reads the settings from the agent unit's command line, or from the resolver unit's if there is no
    /// agent unit.
    pub(in crate::cli::doctor) fn read_units(&mut self) {
        let Some(unit) = self.unit(AGENT).cloned() else {
            let resolved = self.unit(RESOLVED).cloned();
            let commands = resolved.as_ref().map(|unit| command_line::commands(&unit.texts()));
            for command in commands.into_iter().flatten().filter(|command| command.option == "ExecStart") {
                self.read_resolved(&command.words);
            }
            let file = resolved.and_then(|unit| command_line::variable(&unit.texts(), VARIABLE));
            match file.map(|path| settings_file::read(Path::new(&path))) {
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
                let words = settings_file::with_flag(start.words, "--settings", file.as_deref());
                let wan_file = command_line::variable(&unit.texts(), wan::VARIABLE);
                let dir = command_line::variable(&unit.texts(), CONFIG_DIR_VARIABLE);
                self.read_with_wan_file(words, dir.as_deref(), wan_file.as_deref()).map(|unread| {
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

    /// Like [`Self::read_with_folder`], with the WAN settings from the unit's environment. If those are unusable, the
    /// other settings still apply.
    fn read_with_wan_file(
        &mut self,
        words: Vec<String>,
        dir: Option<&str>,
        file: Option<&str>,
    ) -> anyhow::Result<String> {
        let whole = settings_file::with_flag(words.clone(), "--wan-settings", file);
        match (self.read_with_folder(whole, dir), file) {
            (Err(error), Some(file)) => {
                let note = self.read_with_folder(words, dir)?;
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
    fn read_with_folder(&mut self, words: Vec<String>, dir: Option<&str>) -> anyhow::Result<String> {
        let is_flag = |word: &String| {
            let name = word.split('=').next().unwrap_or_default();
            matches!(name, "-config-dir" | "--config-dir")
        };
        let Some(dir) = dir.filter(|_| !words.iter().any(is_flag)) else {
            return self.read_command(words).map(|()| String::new());
        };
        let whole = settings_file::with_flag(words.clone(), "--config-dir", Some(dir));
        let Err(error) = self.read_command(whole) else { return Ok(String::new()) };
        self.read_command(words)?;
        self.gaps.push(unreadable().gap(format!("cannot load the agent's configuration in {dir}")));
        Ok(format!(", without the agent's configuration in {dir} ({})", one_line(&error)))
    }

    fn read_command(&mut self, words: Vec<String>) -> anyhow::Result<()> {
        let words = arguments::normalise(words.into_iter().map(Into::into).collect())?;
        let line = CommandLine::try_parse_from(words).map_err(|error| {
            let text = error.to_string();
            anyhow::anyhow!("{}", text.lines().next().unwrap_or_default())
        })?;
        // The address is not needed here, and detecting it could fail.
        let anywhere = || Some(Ipv4Addr::LOCALHOST.to_string());
        match line.command {
            Command::Bootstrap(args) => {
                let decided = Fragment {
                    data_dir: Some(args.data_dir.clone()),
                    advertise_addr: anywhere(),
                    ..Fragment::default()
                };
                self.take_agent(&CheckedFlags::new(&args.agent_flags, decided)?.settings);
                self.data_dir = args.data_dir;
                self.etcd = Some(args.etcd).filter(|etcd| !etcd.etcd.is_empty());
                self.machine_id = args.machine_id;
                self.machine_id_file = args.machine_id_file.unwrap_or_else(|| MACHINE_ID_FILE.into());
                let interface = args.interface.map(|name| format!("interface:{name}"));
                self.advertise = args.advertise.or(interface).map(|text| advertise(&text)).transpose()?;
            }
            Command::Agent(args) => {
                let own = args.clone().settings(Fragment::default());
                let settings = match own {
                    Ok(settings) => {
                        self.advertise = Some(Advertise::Fixed(settings.advertise));
                        settings
                    }
                    Err(_) => {
                        args.settings(Fragment { advertise_addr: anywhere(), ..Fragment::default() })?
                    }
                };
                self.take_agent(&settings);
            }
            _ => anyhow::bail!("its ExecStart runs neither `bootstrap` nor `agent`"),
        }
        Ok(())
    }
}

/// Joins the lines of a configuration error.
fn one_line(error: &anyhow::Error) -> String {
    causes(error).split_whitespace().collect::<Vec<_>>().join(" ")
}
