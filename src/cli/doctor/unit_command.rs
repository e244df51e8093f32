//! Parses the command line in the agent's unit, exactly as the command itself would.

use std::net::Ipv4Addr;

use clap::Parser as _;
use corediscover_agent_config::Fragment;
use corediscover_doctor::installation::AgentCommand;

use super::access;
use crate::cli::local_agent::CheckedFlags;
use crate::cli::{Command, CommandLine, arguments};

pub(super) fn parse(words: Vec<String>) -> anyhow::Result<AgentCommand> {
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
            let interface = args.interface.map(|name| format!("interface:{name}"));
            Ok(AgentCommand::Bootstrap {
                agent: CheckedFlags::new(&args.agent_flags, decided)?.settings,
                data_dir: args.data_dir,
                etcd: access::of_etcd(args.etcd),
                machine_id: args.machine_id,
                machine_id_file: args.machine_id_file,
                advertise: args.advertise.or(interface),
            })
        }
        Command::Agent(args) => {
            let own = args.clone().settings(Fragment::default());
            let has_address = own.is_ok();
            let agent = own
                .or_else(|_| args.settings(Fragment { advertise_addr: anywhere(), ..Fragment::default() }))?;
            Ok(AgentCommand::Agent { agent, has_address })
        }
        _ => anyhow::bail!("its ExecStart runs neither `bootstrap` nor `agent`"),
    }
}
