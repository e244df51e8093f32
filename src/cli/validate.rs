//! `corediscover validate`: checks configuration files as the agent does at startup, except that this machine
//! need not have the addresses that they select.

use std::path::PathBuf;

use corediscover_agent_config::{Dialect, MissingDataDir, Settings, read_paths};
use corediscover_host::hint;

use super::{EXIT_FAILED, EXIT_SUCCESS, Output, block_on};

/// The units pass the data directory as a flag, so their configuration directory is incomplete by itself.
const DATA_DIR_HINT: &str = "`validate` does not see the flags in the agent's unit; if the unit sets the data \
    directory, run `echo 'data_dir = \"/var/lib/corediscover\"' >flags.hcl` and pass flags.hcl as another path; \
    otherwise set `data_dir` in a configuration file";

/// Arguments of `validate`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Print nothing if the configuration is valid.
    #[arg(long)]
    quiet: bool,
    /// Format of the files, regardless of their extension.
    #[arg(long, value_name = "hcl|json")]
    config_format: Option<String>,
    /// Same as a positional path; for compatibility with `configtest` in early Consul releases.
    #[arg(long, hide = true)]
    config_file: Vec<PathBuf>,
    /// Same as --config-file.
    #[arg(long, hide = true)]
    config_dir: Vec<PathBuf>,
    /// Configuration files or directories.
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
}

/// Runs the command. The messages match Consul's.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let dialect = match args.config_format.as_deref() {
        None | Some("") => None,
        Some("hcl") => Some(Dialect::Hcl),
        Some("json") => Some(Dialect::Json),
        Some(_) => return Ok(output.refuse("-config-format must be either 'hcl' or 'json'")),
    };
    let paths = [args.config_file, args.config_dir, args.paths].concat();
    if paths.is_empty() {
        return Ok(output.refuse("Must specify at least one config file or directory"));
    }
    let read = || -> anyhow::Result<Settings> {
        let mut fragment = read_paths(&paths, dialect)?;
        fragment.assume_missing_addresses()?;
        let mut settings = Settings::check(fragment, &corediscover_host::name()?)?;
        let warnings = block_on(async { corediscover_agent::preflight(&settings) })?;
        settings.warnings.extend(warnings);
        Ok(settings)
    };
    let settings = match read() {
        Ok(settings) => settings,
        Err(mut error) => {
            if error.is::<MissingDataDir>() {
                error = hint::advise(error, DATA_DIR_HINT);
            }
            output.note(&format!("Config validation failed: {}", hint::answer(&error)));
            return Ok(EXIT_FAILED);
        }
    };
    for warning in &settings.warnings {
        output.note(warning);
    }
    if !args.quiet {
        output.data("Configuration is valid!\n")?;
    }
    Ok(EXIT_SUCCESS)
}
