//! `corediscover man`: generates manual pages from the `--help` texts.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::CommandFactory as _;
use clap_mangen::Man;
use corediscover_base::version::VERSION;
use corediscover_host::files::{MODE_PUBLIC, write_atomic};
use corediscover_host::hint::WithHint as _;

use super::{CommandLine, EXIT_SUCCESS, NAME, Output};

/// Arguments of `man`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Write the pages of all commands to this directory, creating it if necessary. Without it, the main page
    /// is printed: `corediscover man | man -l -`.
    directory: Option<PathBuf>,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let mut program = CommandLine::command().disable_help_subcommand(true);
    // Building gives each command its full name, such as `corediscover-kv-get`.
    program.build();
    let Some(dir) = args.directory else {
        output.bytes(&render(&page(program))?)?;
        return Ok(EXIT_SUCCESS);
    };
    std::fs::create_dir_all(&dir)
        .with_context(|| format!("cannot create the directory {}", dir.display()))
        .hint("choose another directory")?;
    let mut commands = vec![program];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().filter(|part| !part.is_hide_set()).cloned());
        let page = page(command);
        let path = dir.join(page.get_filename());
        write_atomic(&path, &render(&page)?, MODE_PUBLIC).hint("choose a writable directory")?;
        output.data(&format!("{}\n", path.display()))?;
    }
    Ok(EXIT_SUCCESS)
}

fn page(command: clap::Command) -> Man {
    Man::new(command).source(format!("{NAME} {VERSION}")).manual(NAME)
}

fn render(page: &Man) -> anyhow::Result<Vec<u8>> {
    let mut text = Vec::new();
    page.render(&mut text).context("cannot render the manual page")?;
    Ok(text)
}
