//! `corediscover completions`: prints a shell completion script.

use clap::{CommandFactory as _, ValueEnum};
use clap_complete::generate;

use super::{CommandLine, EXIT_SUCCESS, NAME, Output};

/// Arguments of `completions`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Shell to generate the script for.
    #[arg(value_enum)]
    shell: Shell,
}

/// A supported shell.
#[derive(Clone, Copy, ValueEnum)]
enum Shell {
    /// `source <(corediscover completions bash)`
    Bash,
    /// Save as `_corediscover` in a directory on `$fpath`.
    Zsh,
    /// `corediscover completions fish | source`
    Fish,
}

impl From<Shell> for clap_complete::Shell {
    fn from(shell: Shell) -> Self {
        match shell {
            Shell::Bash => Self::Bash,
            Shell::Zsh => Self::Zsh,
            Shell::Fish => Self::Fish,
        }
    }
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let mut script = Vec::new();
    generate(clap_complete::Shell::from(args.shell), &mut CommandLine::command(), NAME, &mut script);
    output.bytes(&script)?;
    Ok(EXIT_SUCCESS)
}
