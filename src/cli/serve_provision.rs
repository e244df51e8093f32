//! `corediscover serve-provision`: serves the binary and user-data to booting machines over HTTP.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Context as _;
use corediscover_base::architecture::Architecture;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::tasks::Tasks;
use corediscover_provision::model::etcd::Url;
use corediscover_provision::{Programs, Site};

use super::spec_args::SpecArgs;
use super::{EXIT_SUCCESS, Output, Usage, block_on, logging, signals};

/// Arguments of `serve-provision`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Address to listen on: the one that the machines connect to, `0.0.0.0:8080` for all addresses, or
    /// `127.0.0.1:8080` for this machine only.
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// The URL at which machines reach this server, if it is behind a router or proxy [default: the address they
    /// connect to].
    #[arg(long, value_name = "URL")]
    url: Option<Url>,
    /// Binary to serve to machines of its architecture; repeat the flag for several architectures [default:
    /// this binary, for its own architecture].
    #[arg(long, value_name = "FILE")]
    program: Vec<PathBuf>,
    #[command(flatten)]
    spec: SpecArgs,
}

/// Prints the server's URL to stdout once machines can connect, then logs each request.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let Some((draft, explained)) = args.spec.into_draft(output)? else {
        let advice = "use `corediscover cloud-init --print-spec` instead";
        return Err(fault("serve-provision cannot print a spec", advice)
            .context(Usage("--print-spec does not work here")));
    };
    let mut paths = args.program.into_iter();
    let program = paths.next().map_or_else(own_binary, Ok)?;
    let programs = open(program, paths)
        .hint("choose the files to serve with --program, at most one for each architecture")?;
    let url = args.url.map(|url| url.as_str().trim_end_matches('/').to_owned());
    logging::start("info")?;
    let site = Site { url: url.clone(), draft, explained };
    block_on(async {
        let stop_request = signals::stop_request(signals::ignore_hangup)?;
        let bound = corediscover_provision::bind(args.listen, site, programs).await?;
        let address = bound.address()?;
        output.data(&format!("{}/\n", url.unwrap_or_else(|| format!("http://{address}"))))?;
        let tasks = Tasks::default();
        tasks.start("provision server", corediscover_provision::run(bound, tasks.stop_token()));
        tasks.run_until(stop_request).await
    })?;
    Ok(EXIT_SUCCESS)
}

fn own_binary() -> anyhow::Result<PathBuf> {
    std::env::current_exe().context("cannot find the path of this binary")
}

/// Reads the files, and adds this binary unless one of them has the same architecture.
fn open(first: PathBuf, others: impl Iterator<Item = PathBuf>) -> anyhow::Result<Programs> {
    let mut programs = Programs::open(first)?;
    for path in others {
        programs.add(path)?;
    }
    if std::env::consts::ARCH.parse::<Architecture>().is_ok_and(|own| programs.lacks(own)) {
        programs.add(own_binary()?)?;
    }
    Ok(programs)
}
