//! `corediscover up`: runs a whole cluster on this machine, with one child process per simulated machine.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use corediscover_sandbox::SandboxOptions;

use super::Output;

/// Arguments of `up`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Number of machines in each datacenter.
    #[arg(long, default_value_t = 3)]
    machines: u8,
    /// Number of federated datacenters, at most 5, with at most 50 machines in total. They are named dc1, dc2, …,
    /// and use consecutive networks: 127.0.1.x, 127.0.2.x, …
    #[arg(long, value_name = "N", default_value_t = 1)]
    datacenters: u8,
    /// Address of the first machine; the others get consecutive addresses.
    #[arg(long, default_value = "127.0.1.1")]
    base: Ipv4Addr,
    /// URL of an etcd to bootstrap through, instead of a shared file.
    #[arg(long)]
    etcd: Option<String>,
    /// Do not register this host's Docker containers.
    #[arg(long)]
    no_docker: bool,
    /// Also run a reverse proxy (`corediscover proxy`) on port 8080 of each machine.
    #[arg(long)]
    proxy: bool,
    /// Keep the machines' data in this directory [default: a temporary one that is deleted on exit].
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Start the cluster, verify that it works, and stop it. On failure, print the reason and exit with
    /// status 1.
    #[arg(long)]
    check: bool,
    /// Print the result of --check, or each state of the cluster, as JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let Args { machines, datacenters, base, etcd, no_docker, proxy, data_dir, check, json } = args;
    let options = SandboxOptions {
        machines,
        datacenters,
        base,
        etcd,
        docker: !no_docker,
        proxy,
        data_dir,
        check,
        json,
    };
    corediscover_sandbox::run(&options, output)
}
