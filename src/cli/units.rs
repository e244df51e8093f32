//! `corediscover units`: writes unit files for systemd or fleet to a directory.

use std::path::PathBuf;

use corediscover_host::hint::fault;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::format::{Format, OutputFile};
use corediscover_provision::model::units::{Manager, UnitFile, unit_files};
use corediscover_provision::model::{network, proxy, reboot, scheduler, template, tokens};

use super::spec_args::{Request, SpecArgs, write_files};
use super::{EXIT_SUCCESS, Output, Usage};

/// Arguments of `units`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Write global units for fleet, which runs a copy on every machine.
    #[arg(long, conflicts_with = "systemd")]
    fleet: bool,
    /// Write units for systemd without fleet (the default).
    #[arg(long)]
    systemd: bool,
    /// Output directory; created if it does not exist.
    #[arg(long, value_name = "DIR", required_unless_present = "print_spec")]
    out: Option<PathBuf>,
    /// Write only this unit, for example `--only corediscover-registrator.service`; may be repeated [default:
    /// all units except corediscover-reboot.service (reboots after updates), corediscover-template.service
    /// (renders templates), corediscover-tokens.service (part of --secure), corediscover-proxy.service,
    /// corediscover-network.service and corediscover-scheduler.service].
    #[arg(long, value_name = "UNIT")]
    only: Vec<String>,
    #[command(flatten)]
    spec: SpecArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let fleet = if args.fleet || args.systemd { Some(args.fleet) } else { None };
    let request = args.spec.request(Format::Units, Draft { fleet, ..Draft::default() }, output)?;
    if let (Request::Make(made), Some(out)) = (request, args.out) {
        let manager = if made.spec.fleet { Manager::Fleet } else { Manager::Systemd };
        let mut files = unit_files(&made.spec, manager)?;
        if !args.only.is_empty() {
            files.push(reboot::unit_file(&made.spec, manager)?);
            files.push(template::unit_file(&made.spec, manager)?);
            if !made.spec.secure {
                files.push(tokens::unit_file(&made.spec, manager)?);
            }
            if !made.spec.scheduler {
                files.push(scheduler::unit_file(&made.spec, manager)?);
            }
            if !made.spec.network.is_enabled() {
                files.push(network::unit_file(&made.spec, manager)?);
            }
            if !made.spec.proxy {
                files.push(proxy::unit_file(&made.spec, manager)?);
            }
        }
        let files = chosen(files, &args.only)?;
        let files = files.into_iter().map(|file| OutputFile { path: file.name.to_owned(), text: file.text });
        write_files(&out, &made, files.collect(), output)?;
    }
    Ok(EXIT_SUCCESS)
}

/// Selects the files named in `only`, or all files if it is empty. Fails on an unknown name.
fn chosen(files: Vec<UnitFile>, only: &[String]) -> anyhow::Result<Vec<UnitFile>> {
    if let Some(unknown) = only.iter().find(|name| !files.iter().any(|file| file.name == name.as_str())) {
        let names: Vec<&str> = files.iter().map(|file| file.name).collect();
        let error = fault(
            format!("these settings produce no unit `{unknown}`; nothing was written"),
            format!("the units are {}", names.join(", ")),
        );
        return Err(error.context(Usage("invalid value of --only")));
    }
    let is_chosen = |file: &UnitFile| only.is_empty() || only.iter().any(|name| file.name == name.as_str());
    Ok(files.into_iter().filter(is_chosen).collect())
}
