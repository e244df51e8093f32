//! `corediscover app forward`: reaches a private service from the workstation.

use corediscover_apps::operations::Access;
use corediscover_apps::operations::forward::{Forwarding, Ports};
use corediscover_host::console::Console;
use corediscover_tunnel::Users;

#[derive(clap::Args)]
pub(super) struct Args {
    /// The service.
    service: String,
    /// TCP port in the container. The local port is the same, unless you put another before it; 0 selects a free one.
    #[arg(value_name = "[LOCAL:]PORT")]
    ports: Ports,
    /// Number of the replica [default: a healthy one].
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Let all users of this computer connect [default: only you and root].
    #[arg(long)]
    all_users: bool,
}

pub(super) fn run(
    args: &Args,
    access: &Access,
    application: &str,
    console: &mut dyn Console,
) -> anyhow::Result<u8> {
    let users = if args.all_users { Users::All } else { Users::Own };
    Forwarding { access, application, service: &args.service, index: args.index, ports: args.ports, users }
        .run(console)
}
