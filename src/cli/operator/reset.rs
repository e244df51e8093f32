//! `operator reset`: makes a stopped agent start as a new machine. This is needed if its disk was cloned, or
//! if it has to join another cluster.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use corediscover_agent::membership::PORT;
use corediscover_agent::{NextKey, reset_data};
use corediscover_base::cluster_key::ClusterKey;
use corediscover_gossip::other_cluster::NO_KEY;
use corediscover_host::hint::fault;

use crate::cli::{EXIT_SUCCESS, Output, source};

/// Arguments of `operator reset`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The agent's data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Address of an agent in the cluster to join at the next start, instead of those in the configuration; may be
    /// repeated.
    #[arg(long, value_name = "ADDR[:PORT]", value_parser = address)]
    join: Vec<SocketAddr>,
    /// Keep the services and checks registered with this agent, and carry them over to the next cluster.
    #[arg(long)]
    keep_services: bool,
    /// Key of the cluster to join, overriding the configuration: `@FILE`, `-` for standard input, the ID of a
    /// key that this machine has, or `none`.
    #[arg(long, value_name = "KEY")]
    encrypt: Option<String>,
}

fn address(text: &str) -> Result<SocketAddr, String> {
    let ip = text.trim_matches(['[', ']']).parse::<IpAddr>();
    let address = ip.map(|ip| SocketAddr::new(ip, PORT)).or_else(|_| text.parse());
    address.map_err(|_| "expected an address such as 10.0.0.1 or 10.0.0.1:8301".to_owned())
}

fn next_key(text: &str) -> anyhow::Result<NextKey> {
    if text == NO_KEY {
        return Ok(NextKey::Absent);
    }
    if let Ok(id) = text.parse() {
        return Ok(NextKey::Known(id));
    }
    let advice =
        "run `corediscover keyring --print` on a member of the cluster to join, and save the key in a file";
    let key = source::read(text).map_err(|error| fault(error, advice))?;
    let key = String::from_utf8_lossy(&key).trim().parse::<ClusterKey>();
    key.map(NextKey::Given)
        .map_err(|wrong| fault(format!("--encrypt is not a valid cluster key: {wrong}"), advice))
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let next = args.encrypt.as_deref().map(next_key).transpose()?;
    let aside = reset_data(&args.data_dir, args.keep_services, &args.join, next.as_ref())?;
    output.data(&format!(
        "The agent will start as a new machine. Its old data is in {}; remove that directory when you no longer need it\n",
        aside.display()
    ))?;
    Ok(EXIT_SUCCESS)
}
