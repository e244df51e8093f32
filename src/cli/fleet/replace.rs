//! The flags of `fleet replace`.

use std::path::PathBuf;

use corediscover_apps::operations::backups::{self, AddMachine, ReplaceRequest};
use corediscover_apps::operations::{Access, Reporter};
use corediscover_fleet::commands::machines::{MachineOptions, parse_duration};
use corediscover_fleet::commands::selection::Purpose;
use corediscover_fleet::commands::selection::Remembered;
use corediscover_fleet::commands::up::{self, Consent, Options};
use corediscover_fleet::model::addresses::AddressChoice;
use corediscover_host::console::Console;

use crate::cli::{Output, hints};

/// Arguments of `replace`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// The dead machine, by its node name or address.
    old: String,
    /// A blank machine to add in its place, as for `up`.
    new: Option<String>,
    /// Do not ask for a confirmation.
    #[arg(long, short)]
    yes: bool,
    /// With --yes, also start the services and units whose data has no backup. They start empty.
    #[arg(long, requires = "yes")]
    without_data: bool,
    /// As for `up`.
    #[arg(long, requires = "new")]
    install_packages: bool,
    /// As for `up`.
    #[arg(long, requires = "new")]
    open_ports: bool,
    /// As for `up`.
    #[arg(long, value_name = "CIDR|HOST=IP", requires = "new")]
    advertise: Vec<AddressChoice>,
    /// As for `up`.
    #[arg(long, value_name = "FILE", requires = "new")]
    binary: Vec<PathBuf>,
    /// How long to wait for each service, and for the new machine.
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    wait: String,
}

/// `unselected` are the options before the choice of a cluster.
pub(super) fn run(
    unselected: &MachineOptions,
    machines: MachineOptions,
    args: &Args,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let wait = parse_duration("--wait", &args.wait, "invalid value of --wait")?;
    let request = ReplaceRequest {
        old: args.old.clone(),
        without_data: args.without_data,
        is_confirmed: args.yes,
        timeout: wait,
    };
    let mut add = |mut hosts: Vec<String>, console: &mut dyn Console| {
        hosts.extend(args.new.clone());
        let machines = MachineOptions { machines: None, vagrant: false, ..unselected.clone() };
        let machines = hints::select(machines, Purpose::Form, &hosts)?;
        let consent = |has_flag| if has_flag { Consent::Given } else { Consent::Ask };
        let options = Options {
            binary: args.binary.clone(),
            advertise: args.advertise.clone(),
            install_packages: consent(args.install_packages),
            open_ports: consent(args.open_ports),
            ..Options::adding(hosts, wait)
        };
        up::run(&machines, options, console)
    };
    let add = args.new.is_some().then_some::<AddMachine<'_>>(&mut add);
    let cluster_id = machines.remembered.as_ref().and_then(Remembered::id).map(str::to_owned);
    backups::replace(
        &Access { machines, cluster_id },
        &request,
        add,
        &mut Reporter { console: output, json: false },
    )
}
