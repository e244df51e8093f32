//! The flags of `corediscover deploy`.

use std::path::PathBuf;

use corediscover_apps::model::translate::Choice;
use corediscover_apps::operations::Reporter;
use corediscover_apps::operations::deploy::{self, ImageOptions, Options};

use super::options::{ClusterArgs, ProjectArgs, WaitArgs};
use crate::cli::Output;

/// Arguments of `deploy`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    project: ProjectArgs,
    /// Only print the plan. Without a cluster, check the file.
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON, and the progress to standard error.
    #[arg(long)]
    json: bool,
    /// Resolve all tags again, and pull newer base images for builds.
    #[arg(long)]
    pull: bool,
    /// Use the images that were already built on this computer.
    #[arg(long)]
    no_build: bool,
    /// Send your registry logins to the machines that run the images.
    #[arg(long)]
    with_registry_auth: bool,
    /// Treat this writable bind mount as data, which starts empty on the machine; may be repeated.
    #[arg(long, value_name = "PATH")]
    data: Vec<PathBuf>,
    /// Treat this writable bind mount as data, and copy its content once to the machine; may be repeated.
    #[arg(long, value_name = "PATH")]
    upload: Vec<PathBuf>,
    /// Let this service start with whatever its machine has, even if its data is missing; may be repeated.
    #[arg(long, value_name = "SERVICE")]
    without_data: Vec<String>,
    /// Do not ask before replacing all services, or before leaving data behind.
    #[arg(long, short)]
    yes: bool,
    /// Send the content of this writable bind mount with the service; may be repeated.
    #[arg(long, value_name = "PATH")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let Args {
        project,
        dry_run,
        json,
        pull,
        no_build,
        with_registry_auth,
        data,
        upload,
        without_data,
        yes,
        files,
        wait,
        cluster,
    } = args;
    let choices = data
        .into_iter()
        .map(|path| (path, Choice::Data))
        .chain(upload.into_iter().map(|path| (path, Choice::Upload)))
        .chain(files.into_iter().map(|path| (path, Choice::Files)));
    let images = ImageOptions { pull, no_build, with_registry_auth };
    let options = Options {
        dry_run,
        images,
        yes,
        without_data: without_data.into_iter().collect(),
        choices: choices.collect(),
        timeout: wait.duration()?,
    };
    deploy::run(
        &cluster.into_access()?,
        &project.into_options(),
        &options,
        &mut Reporter { console: output, json },
    )
}
