//! `corediscover cmd:run`: prints the `docker run` command that starts an agent container, for use as
//! `$(… cmd:run 10.0.0.1 -d)`.

use std::net::IpAddr;

use corediscover_host::docker_bridge;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_provision::model::binary::parse_image;
use corediscover_provision::model::docker_run::{DockerRun, NAME_DEFAULT, RunSpec, parse_expect};
use corediscover_provision::model::spec::SERVERS_DEFAULT;

use super::{EXIT_SUCCESS, Output, Usage, block_on};

const USAGE: &str = "corediscover cmd:run [OPTIONS] ADVERTISE[::JOIN[::client]] [DOCKER ARGUMENTS…]";

/// Hint for when the Docker bridge address cannot be detected.
const BRIDGE_HINT: &str = "give the address with --bridge-ip, for example `--bridge-ip 172.17.0.1`";

/// Arguments of `cmd:run`.
#[derive(clap::Args)]
#[command(override_usage = USAGE)]
pub(crate) struct Args {
    /// Image to run.
    #[arg(long, value_name = "NAME", default_value = corediscover_provision::model::docker_run::IMAGE_DEFAULT, value_parser = parse_image)]
    image: String,
    /// Number of servers to wait for [default: $EXPECT, or 3].
    #[arg(long, value_name = "N")]
    expect: Option<String>,
    /// Address on which DNS is published for containers [default: the Docker bridge address].
    #[arg(long, value_name = "ADDRESS")]
    bridge_ip: Option<IpAddr>,
    /// Name of the container.
    #[arg(long, value_name = "NAME", default_value = NAME_DEFAULT)]
    name: String,
    /// Hostname of the container [default: `$HOSTNAME` in the shell that runs the command; bash sets it, dash
    /// does not].
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// Run the agent with -secure. Every machine needs the same key from `keygen` in /etc/corediscover/cluster-key.
    #[arg(long)]
    secure: bool,
    /// `ADVERTISE[::JOIN[::client]]`, followed by arguments for `docker run`. Put IPv6 addresses in brackets.
    #[arg(value_name = "SPEC", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let (spec, arguments) = args.words.split_first().ok_or_else(|| fault("the address is missing", USAGE))?;
    let usage =
        |error: anyhow::Error| error.context(Usage("cannot build a docker command from these arguments"));
    if arguments.iter().any(|word| word == "--secure") {
        return Err(usage(fault("--secure would be passed to docker", "put --secure before the address")));
    }
    let spec: RunSpec = spec.parse().hint(format_args!("usage: {USAGE}")).map_err(usage)?;
    let expect = args.expect.or_else(|| std::env::var("EXPECT").ok().filter(|text| !text.is_empty()));
    let expect = match expect {
        Some(text) => parse_expect(&text).hint(format_args!("usage: {USAGE}")).map_err(usage)?,
        None => u32::from(SERVERS_DEFAULT),
    };
    let bridge = match args.bridge_ip {
        Some(address) => address,
        None => block_on(bridge_address())?,
    };
    let run = DockerRun {
        spec,
        bridge,
        expect,
        image: args.image,
        name: args.name,
        hostname: args.hostname,
        arguments: arguments.to_vec(),
        secure: args.secure,
    };
    let line =
        run.line().hint("put the value in a file and pass it to docker with --env-file").map_err(usage)?;
    output.data(&line)?;
    Ok(EXIT_SUCCESS)
}

/// Gets the bridge address from Docker, falling back to the kernel because Docker is rarely reachable from
/// inside a container.
async fn bridge_address() -> anyhow::Result<IpAddr> {
    let docker_error = match corediscover_registrator::bridge_address().await {
        Ok(Some(address)) => return Ok(address),
        Ok(None) => anyhow::anyhow!("Docker's default bridge has no address"),
        // The user selected this engine explicitly, so do not fall back.
        Err(error) if std::env::var_os("DOCKER_HOST").is_some() => return Err(error).hint(BRIDGE_HINT),
        Err(error) => error,
    };
    match docker_bridge::address()? {
        Some(address) => Ok(IpAddr::V4(address)),
        None => Err(docker_error
            .context("cannot choose an address for DNS: found neither docker0 nor a default route"))
        .hint(BRIDGE_HINT),
    }
}
