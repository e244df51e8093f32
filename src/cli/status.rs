//! `corediscover status`: prints an overview of the cluster's leader, members, services and problems.

use corediscover_doctor::model::coverage::Reason;
use corediscover_doctor::reason_of;
use corediscover_doctor::status::read;
use corediscover_host::hint::fault;

use super::connection::{self, ConnectionArgs};
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on, hints};

/// Arguments of `status`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Prints the status. Exits with status 1 if there is no leader, or if the scheduler has an alarm.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    args.connection.imply_cluster()?;
    let client = args.connection.local_client()?;
    let status = block_on(async { Ok(read(&client).await) })?;
    let needs_token = |cause: &str| {
        let skip = Reason::Token.skip("status", cause);
        fault(format!("cannot read the cluster's state: {}: {cause}", skip.reason), skip.fix)
    };
    let status = match status {
        Err(error) if reason_of(&error) == Reason::Token => return Err(needs_token(&error.to_string())),
        Ok(status) if status.needs_token => return Err(needs_token("ACLs hide all members")),
        status => connection::explain(status, "cannot read the cluster's state")?,
    };
    if args.json {
        output.data(&(serde_json::to_string_pretty(&status)? + "\n"))?;
    } else {
        output.data(&hints::complete(&status.text()?))?;
    }
    let mut alarms = status.scheduler.iter().flat_map(|overview| &overview.alarms);
    Ok(if status.leader.is_empty() || alarms.any(|alarm| !alarm.may_be_intended()) {
        EXIT_FAILED
    } else {
        EXIT_SUCCESS
    })
}
