//! Runs GNU tar.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use corediscover_host::hint::fault;

use super::tree;

/// The name that a single file has in its archive.
pub(super) const DATA: &str = "data";
const MESSAGE_BYTES_MAX: u64 = 8 << 10;

pub(super) fn check_tar() -> Result<()> {
    match tar(Path::new("/")).arg("--version").output() {
        Ok(output) if output.stdout.starts_with(b"tar (GNU tar)") && output.stderr.is_empty() => Ok(()),
        _ => Err(fault(
            "GNU tar 1.27 or later, with support for extended attributes, is not installed",
            "install the package `tar` there",
        )),
    }
}

pub(super) fn create(path: &Path, output: Stdio) -> Result<()> {
    let is_directory = path.is_dir();
    let mut command = tar(if is_directory { path } else { path.parent().unwrap_or(path) });
    command.args(["--create", "--format=posix", "--sparse", "--warning=no-file-ignored", "--no-unquote"]);
    if is_directory {
        command.args(["--anchored", "--no-wildcards"]);
        for name in tree::names(path)?.into_iter().filter(|name| !tree::is_data(path, name)) {
            command.arg(OsString::from_iter(["--exclude=./".into(), name]));
        }
        command.arg(".");
    } else {
        command
            .arg(format!("--transform=s/.*/{DATA}/"))
            .arg(Path::new(".").join(path.file_name().unwrap_or_default()));
    }
    run(command.stdin(Stdio::null()).stdout(output))
}

pub(super) fn extract(directory: &Path, input: Stdio) -> Result<()> {
    let mut command = tar(directory);
    command.args(["--extract", "--same-owner", "--same-permissions", "--read-full-records"]);
    command.args(["--warning=no-timestamp", "--warning=no-unknown-keyword"]);
    run(command.stdin(input).stdout(Stdio::null()))
}

fn tar(directory: &Path) -> Command {
    let mut command = Command::new("tar");
    command.current_dir(directory).env("LC_ALL", "C").env_remove("TAR_OPTIONS");
    // ACLs travel as extended attributes, because `--acls` stores user names in spite of `--numeric-owner`.
    command.args(["--file=-", "--blocking-factor=128", "--numeric-owner", "--xattrs", "--xattrs-include=*"]);
    command.args(tree::LOCAL_ATTRIBUTES.map(|prefix| format!("--xattrs-exclude={prefix}*")));
    command
}

/// Stops tar at its first message. It would otherwise read the whole archive although the disk is full, and it only
/// warns about attributes that it cannot set.
fn run(command: &mut Command) -> Result<()> {
    let mut child = command.stderr(Stdio::piped()).spawn().context("cannot run tar")?;
    let errors = child.stderr.take().context("cannot read tar's messages")?;
    let mut message = Vec::new();
    if !matches!(BufReader::new(errors.take(MESSAGE_BYTES_MAX)).read_until(b'\n', &mut message), Ok(0)) {
        child.kill().context("cannot stop tar")?;
    }
    let status = child.wait().context("cannot wait for tar")?;
    let message = String::from_utf8_lossy(&message);
    let mentions = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
    Err(match message.trim() {
        "" if status.success() => return Ok(()),
        "" => fault(format!("tar failed with {status}"), "run the same command again"),
        message if mentions(&["No space left", "Wrote only", "quota exceeded"]) => {
            fault(format!("the disk is full: {message}"), "free some space there, or choose another machine")
        }
        message if mentions(&["as we read it", "before we read it", "File shrank"]) => {
            fault(message, "stop everything else that writes to the data, and run the command again")
        }
        message => fault(message, "check that file and its file system, and run the command again"),
    })
}
