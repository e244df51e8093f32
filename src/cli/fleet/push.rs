//! The flags of `fleet push`.

use corediscover_fleet::commands::machines::MachineOptions;
use corediscover_fleet::commands::push;

use crate::cli::Output;

/// Arguments of `push`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Local images as NAME:TAG. Without any, all pushed images are copied to the machines that lack them.
    #[arg(value_name = "IMAGE")]
    images: Vec<String>,
    /// Remove the scheduler's record of these images; the machines keep their copies.
    #[arg(long, requires = "images")]
    forget: bool,
}

pub(super) fn run(machines: &MachineOptions, args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.forget {
        push::forget(machines, &args.images, output)
    } else {
        push::run(machines, &args.images, output)
    }
}
