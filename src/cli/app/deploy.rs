//! The flags of `corediscover deploy`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use corediscover_apps::model::local::Choice;
use corediscover_apps::operations::Reporter;
use corediscover_apps::operations::deploy::{self, ImageOptions, Options};

use super::hints;
use super::options::{ClusterArgs, ProjectArgs, WaitArgs};
use crate::cli::Output;

/// Arguments of `deploy`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Services to change; the others stay as they run [default: all].
    services: Vec<String>,
    #[command(flatten)]
    project: ProjectArgs,
    /// Only print the plan. Without a cluster, check the file.
    #[arg(long)]
    dry_run: bool,
    /// Take over the project that Compose runs on one of the machines, with its data.
    #[arg(long, conflicts_with_all = ["services", "data", "upload"])]
    adopt: bool,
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
    /// Send only the files in this writable bind mount that git tracks; may be repeated.
    #[arg(long, value_name = "PATH")]
    tracked: Vec<PathBuf>,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let Args {
        services,
        project,
        dry_run,
        adopt,
        json,
        pull,
        no_build,
        with_registry_auth,
        data,
        upload,
        without_data,
        yes,
        files,
        tracked,
        wait,
        cluster,
    } = args;
    let flags =
        [(data, Choice::Data), (upload, Choice::Upload), (files, Choice::Files), (tracked, Choice::Tracked)];
    let choices: BTreeMap<PathBuf, Choice> = flags
        .into_iter()
        .flat_map(|(paths, choice)| paths.into_iter().map(move |path| (path, choice)))
        .collect();
    let images = ImageOptions { pull, no_build, with_registry_auth };
    let options = Options {
        services: services.into_iter().collect(),
        dry_run,
        adopt,
        images,
        yes,
        without_data: without_data.into_iter().collect(),
        choices,
        timeout: wait.duration()?,
    };
    let (access, project) = (cluster.into_access()?, project.into_options());
    hints::for_project(&project, output, |console| {
        deploy::run(&access, &project, &options, &mut Reporter { console, json })
    })
}
