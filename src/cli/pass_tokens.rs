//! `corediscover pass-tokens`: copies each unit's ACL token from the agent's data directory, which sandboxed units
//! cannot read, to a file that the unit can read.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::installation::{DATA_DIR, DATA_DIR_VARIABLE};
use corediscover_catalog::acl::MachineToken;
use corediscover_host::hint::{WithHint as _, answer, fault};
use corediscover_host::{accounts, files, machine_tokens};
use corediscover_provision::model::tokens::TOKENS;

use super::arguments::path_or_nothing;
use super::logging;

/// The files are polled, because the data directory and the group `docker` can appear or be replaced at any time.
const POLL_INTERVAL: Duration = Duration::from_millis(512);
/// The registrator has a dynamic user in this group, whose members can become root anyway.
const REGISTRATOR_GROUP: &str = "docker";

/// Arguments of `pass-tokens`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The agent's data directory.
    #[arg(long, value_name = "DIR", env = DATA_DIR_VARIABLE, default_value = DATA_DIR, value_parser = path_or_nothing())]
    data_dir: PathBuf,
}

/// Runs until a signal ends the process. systemd creates and removes the directory of the copies.
pub(crate) fn run(args: &Args) -> anyhow::Result<u8> {
    let copies = Path::new(MachineToken::RUN_DIRECTORY);
    if !copies.is_dir() || !rustix::process::geteuid().is_root() {
        return Err(fault(
            format!("pass-tokens needs root and the directory {}, which its unit creates", copies.display()),
            format!("run `sudo systemctl enable --now {TOKENS}`"),
        ));
    }
    // Unit files unset a variable by setting it to the empty string.
    let data_dir = if args.data_dir.as_os_str().is_empty() { Path::new(DATA_DIR) } else { &args.data_dir };
    logging::start("info")?;
    tracing::info!("passing tokens from {} to {}", data_dir.display(), copies.display());
    let mut units = MachineToken::UNITS.map(|token| (token, None::<String>));
    loop {
        for (token, logged) in &mut units {
            let failure = pass(data_dir, copies, *token).err().map(|error| answer(&error));
            if let Some(message) = failure.as_ref().filter(|_| failure != *logged) {
                tracing::error!("{}", message.replace('\n', "; "));
            }
            *logged = failure;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn pass(data_dir: &Path, copies: &Path, token: MachineToken) -> anyhow::Result<()> {
    let credential = machine_tokens::read(data_dir, token)
        .with_context(|| format!("cannot use {}", token.path(data_dir).display()))
        .hint("remove the file and restart the agent, which writes a new one")?;
    let copy = token.run_path();
    if let Some(credential) = credential {
        let group =
            if token == MachineToken::Registrator { accounts::system_group(REGISTRATOR_GROUP) } else { None };
        if machine_tokens::write_copy(copies, token, &credential, group)? {
            tracing::info!("updated {}", copy.display());
        }
    } else if copy.exists() {
        files::remove_if_there(&copy).with_context(|| format!("cannot remove {}", copy.display()))?;
        tracing::info!("removed {}, because the agent no longer has this token", copy.display());
    }
    Ok(())
}
