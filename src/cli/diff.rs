//! `corediscover diff`: prints the differences between two spec files in unified diff format.

use std::path::{Path, PathBuf};

use corediscover_base::diff::unified;
use corediscover_host::hint::WithHint as _;
use corediscover_provision::model::Spec;
use corediscover_provision::model::format::Format;
use corediscover_provision::model::spec_file;

use super::spec_args::read_spec_file;
use super::{EXIT_FAILED, EXIT_SUCCESS, Output, Usage};

/// Arguments of `diff`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The old spec file.
    old: PathBuf,
    /// The new spec file.
    new: PathBuf,
    /// Compare the output of a command (`cloud-config`, `cloud-init`, `ignition`, `butane`, `units`, `compose`,
    /// `sysext`, `vagrant`) instead of the settings.
    #[arg(long, value_name = "COMMAND", value_parser = parse_format)]
    format: Option<Format>,
    /// Exit with status 1 if the files differ.
    #[arg(long)]
    exit_code: bool,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let format = args.format.unwrap_or(Format::CloudConfig);
    let old = read(&args.old, format)?;
    let new = read(&args.new, format)?;
    let mut text = String::new();
    if args.format.is_some() {
        let (old_files, new_files) = (format.files(&old)?, format.files(&new)?);
        // A file that exists on only one side is compared with an empty file.
        let mut paths: Vec<&String> = old_files.iter().chain(&new_files).map(|file| &file.path).collect();
        paths.sort();
        paths.dedup();
        for path in paths {
            let find = |files: &[corediscover_provision::model::format::OutputFile]| {
                files
                    .iter()
                    .find(|file| file.path == *path)
                    .map_or_else(String::new, |file| file.text.clone())
            };
            text.push_str(&unified(
                &format!("{}: {path}", args.old.display()),
                &find(&old_files),
                &format!("{}: {path}", args.new.display()),
                &find(&new_files),
            ));
        }
    } else {
        let names = (args.old.display().to_string(), args.new.display().to_string());
        text =
            unified(&names.0, &spec_file::print(&old, format)?, &names.1, &spec_file::print(&new, format)?);
    }
    output.data(&text)?;
    Ok(if args.exit_code && !text.is_empty() { EXIT_FAILED } else { EXIT_SUCCESS })
}

fn read(path: &Path, format: Format) -> anyhow::Result<Spec> {
    read_spec_file(path)?
        .into_spec(format)
        .hint(format_args!("see `corediscover {} --help`", format.name()))
        .map_err(|error| error.context(Usage("these settings contradict each other")))
}

fn parse_format(text: &str) -> Result<Format, String> {
    let names = || Format::ALL.map(Format::name).join(", ");
    Format::ALL
        .into_iter()
        .find(|format| format.name() == text)
        .ok_or_else(|| format!("use one of {}", names()))
}
