//! `corediscover uninstall`: removes this machine from its cluster and deletes everything that was installed
//! on it.

use std::path::{Path, PathBuf};

use corediscover_doctor::model::command_line::variable;
use corediscover_host::unit_files;
use corediscover_provision::model::in_force::{InForce, VARIABLE};
use corediscover_provision::model::units::AGENT;
use corediscover_uninstall::UninstallOptions;

use super::connection::{LocalConnectionArgs, USUAL_ADDRESS, explain_error};
use super::{EXIT_SUCCESS, Output, settings_file};

/// Arguments of `uninstall`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: LocalConnectionArgs,
    /// Also delete the agent's data and configuration. By default they are kept, and the machine can join a
    /// cluster as a new member.
    #[arg(long)]
    purge: bool,
    /// Where --purge saves a snapshot before it deletes the last server of a cluster.
    #[arg(long, value_name = "DIR", default_value = ".")]
    snapshot_dir: PathBuf,
    /// Let --purge delete the last copy of a cluster's data without saving a snapshot.
    #[arg(long, requires = "purge")]
    no_snapshot: bool,
    /// Continue even if the agent does not respond, this server cannot be replaced, the remaining servers would
    /// lose quorum, or the scheduler's units keep data here.
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(mut args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.connection.http_addr == USUAL_ADDRESS {
        args.connection.http_addr = agent_address().unwrap_or(args.connection.http_addr);
    }
    let options = UninstallOptions {
        purge: args.purge,
        snapshot_directory: (!args.no_snapshot).then_some(&args.snapshot_dir),
        force: args.force,
        connect: &|| args.connection.local_client(),
        explain: explain_error,
    };
    corediscover_uninstall::run(&options, output)?;
    Ok(EXIT_SUCCESS)
}

/// Returns the local agent's HTTP address, according to its unit and the settings file.
pub(super) fn agent_address() -> Option<String> {
    let unit = unit_files::find(AGENT)?;
    let file = variable(&unit.texts(), VARIABLE).and_then(|path| settings_file::read(Path::new(&path)).ok());
    let settings = InForce::of(&unit.text).ok()?.under(&file.unwrap_or_default());
    Some(settings.spec().agent_http().to_string())
}
