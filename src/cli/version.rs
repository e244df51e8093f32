//! `corediscover version`: prints the version, in Consul's format when invoked as `consul`.

use corediscover_base::version::{CONSUL_VERSION, REVISION, VERSION};

use super::{EXIT_SUCCESS, Output};

/// Arguments of `version`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Output format: `pretty` or `json`.
    #[arg(long, default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Print the version as Consul does; set when the binary is invoked as `consul`.
    #[arg(long, hide = true)]
    as_consul: bool,
    /// Has no effect. A unit that restarts tests with it whether the installed binary can take over its work.
    #[arg(long, hide = true)]
    can_take_over: bool,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let text = if args.json || args.format == "json" {
        // Test harnesses for Consul parse exactly this layout.
        format!(
            "{{\n   \"Version\": \"{CONSUL_VERSION}\",\n   \"Revision\": \"{REVISION}\",\n   \"Prerelease\": \"\",\n   \
             \"RPC\": {{\n      \"Default\": 2,\n      \"Min\": 2,\n      \"Max\": 3\n   }}\n}}\n"
        )
    } else if args.as_consul {
        format!(
            "Consul v{CONSUL_VERSION}\nRevision {REVISION}\nProtocol 2 spoken by default, understands 2 to 3 (agent \
             will automatically use protocol >2 when speaking to compatible agents)\n\n"
        )
    } else {
        format!("corediscover {VERSION} (compatible with clients of Consul {CONSUL_VERSION})\n")
    };
    output.data(&text)?;
    Ok(EXIT_SUCCESS)
}
