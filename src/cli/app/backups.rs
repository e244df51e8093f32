//! `corediscover app backup`, `backups` and `restore`.

use std::path::PathBuf;

use corediscover_apps::model::backups::Moment;
use corediscover_apps::operations::backups::{self, RestoreRequest};
use corediscover_apps::operations::{Access, Reporter};
use corediscover_fleet::commands::journal::zones;

use super::JsonArgs;
use super::options::WaitArgs;

#[derive(clap::Args)]
pub(super) struct TakeArgs {
    /// Services to back up [default: all].
    services: Vec<String>,
    #[command(flatten)]
    format: JsonArgs,
}

impl TakeArgs {
    pub(super) fn run(
        self,
        access: &Access,
        application: &str,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        reporter.json = self.format.json;
        backups::take(access, application, &self.services, reporter)
    }
}

#[derive(clap::Args)]
pub(super) struct ListArgs {
    /// Services to show [default: all].
    services: Vec<String>,
    /// Print the password with which restic opens the application's repositories.
    #[arg(long, conflicts_with_all = ["services", "json", "delete"])]
    password: bool,
    /// Delete all backups of these services, which must be removed or have `x-backup: false`.
    #[arg(long, conflicts_with = "json")]
    delete: bool,
    /// Delete them without a question.
    #[arg(long, short, requires = "delete")]
    yes: bool,
    #[command(flatten)]
    format: JsonArgs,
}

impl ListArgs {
    pub(super) fn run(
        self,
        access: &Access,
        application: &str,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        reporter.json = self.format.json;
        if self.password {
            backups::print_password(access, application, reporter)
        } else if self.delete {
            backups::delete(access, application, &self.services, self.yes, reporter)
        } else {
            backups::list(access, application, &self.services, reporter)
        }
    }
}

#[derive(clap::Args)]
pub(super) struct RestoreArgs {
    /// The service. If its machine is lost, those that stay together with it are restored too.
    service: String,
    /// The machine that gets the data [default: the service's own, or another one if that is lost].
    host: Option<String>,
    /// A backup's id, an age such as `2h` or `3d`, or a day or time such as `2027-03-05 14:30`, which is local unless it has a zone [default: the newest backup].
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<Moment>,
    /// Only write the backup into this new directory on the machine, and leave the service as it is.
    #[arg(long, value_name = "DIR", value_parser = absolute_path, conflicts_with = "without_data")]
    into: Option<PathBuf>,
    /// Load a dump with this shell command, instead of the `restore` command that the backup has.
    #[arg(long, value_name = "COMMAND")]
    restore_command: Option<String>,
    /// Number of the replica.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    index: u32,
    /// Restore although a volume is not in the backup. It keeps its content, or starts empty after the loss of its machine.
    #[arg(long)]
    without_data: bool,
    /// Do not ask for a confirmation. Without a terminal, this is required unless the service's machine is lost.
    #[arg(long, short)]
    yes: bool,
    /// Abandon an interrupted restore, and start the service on the data that it has.
    #[arg(long, conflicts_with_all = ["host", "at", "into", "restore_command", "without_data"])]
    cancel: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

fn moment(text: &str) -> Result<Moment, &'static str> {
    Moment::parse(text, &jiff::Timestamp::now().to_zoned_datetime(zones::local()), zones::named)
}

fn absolute_path(text: &str) -> Result<PathBuf, &'static str> {
    Some(PathBuf::from(text))
        .filter(|path| path.is_absolute())
        .ok_or("the directory is on a machine, so its path must be absolute")
}

impl RestoreArgs {
    pub(super) fn run(
        self,
        access: &Access,
        application: &str,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        let request = RestoreRequest {
            timeout: self.wait.duration()?,
            service: self.service,
            index: self.index,
            host: self.host,
            moment: self.at.unwrap_or_default(),
            into: self.into,
            restore_command: self.restore_command,
            without_data: self.without_data,
            is_confirmed: self.yes,
            cancel: self.cancel,
        };
        backups::restore(access, application, &request, reporter)
    }
}
