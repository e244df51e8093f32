//! `corediscover cluster`: manages the clusters that this computer remembers.

use corediscover_fleet::commands::cluster;

use super::Output;
use super::app::options::ClusterArgs;

/// Arguments of `cluster`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the remembered clusters and their machines.
    #[command(alias = "ls")]
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Remember an existing cluster, given one of its machines.
    #[command(
        mut_arg("cluster", |flag| flag.help("Name under which the cluster is remembered [default: `default`]")),
        mut_arg("machines", |flag| flag.hide(true))
    )]
    Add {
        /// A member, as [user@]host[:port].
        #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
        host: String,
        #[command(flatten)]
        login: Box<ClusterArgs>,
    },
    /// Forget a cluster, without changing its machines.
    #[command(alias = "rm")]
    Forget {
        /// Name of the cluster.
        name: String,
    },
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        Command::List { json } => cluster::list(json, output),
        Command::Add { host, login } => {
            let mut options = login.into_options();
            // The host decides which cluster this is.
            options.expected_cluster = None;
            cluster::add(&options, &host, output)
        }
        Command::Forget { name } => cluster::forget(&name, output),
    }
}
