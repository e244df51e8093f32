//! Reads the ACL token from a file or an environment variable. Unlike command lines, both are hidden from
//! other users. A command without such a token uses a machine token.

use std::path::{Path, PathBuf};
use std::sync::Once;

use anyhow::Context as _;
use corediscover_base::installation::{DATA_DIR, DATA_DIR_VARIABLE};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::MachineToken;
use corediscover_client::{Client, MachineTokenSource, read_token_file};
use corediscover_host::sockets;
use rustix::process::geteuid;

use super::Output;

/// Returns the token from `file`, or else `text`, or else an empty token. As in Consul, the file takes
/// precedence unless it is empty.
pub(super) fn read(file: Option<&Path>, text: Option<&str>) -> anyhow::Result<Secret> {
    // Unit files unset a variable by setting it to the empty string.
    let Some(path) = file.filter(|path| !path.as_os_str().is_empty()) else {
        return Ok(text.unwrap_or_default().into());
    };
    let secret = read_token_file(path).context("cannot use the ACL token file")?;
    if secret.is_empty() && text.is_none_or(str::is_empty) && path.is_file() {
        warn_of_empty_file(path);
    }
    Ok(if secret.is_empty() { text.unwrap_or_default().into() } else { secret })
}

/// Whether `text` comes from `--token` and `file` from the environment, in which case the flag takes precedence. As in
/// Consul, a value counts as a flag if it differs from its variable.
pub(super) fn flag_overrides(file: &Path, text: Option<&str>) -> bool {
    let variable = std::env::var("CONSUL_HTTP_TOKEN").unwrap_or_default();
    text.is_some_and(|text| !text.is_empty() && text != variable)
        && file_of_environment().as_deref() == Some(file)
}

/// Warns only once, because a command may create several clients.
fn warn_of_empty_file(path: &Path) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        Output::standard().note(&format!(
            "warning: the token file {} is empty, so it is ignored; write the token's SecretID into it",
            path.display()
        ));
    });
}

/// The data directory in which commands look for machine tokens; `None` if the environment turns them off.
pub(super) fn data_dir() -> Option<PathBuf> {
    let path = std::env::var_os(DATA_DIR_VARIABLE).unwrap_or_else(|| DATA_DIR.into());
    (!path.is_empty()).then(|| path.into())
}

/// Gives a client without a token the management token of this machine, if root runs the command or the
/// environment names a data directory. The agent's own user does not get it unasked, because it runs script checks.
pub(super) fn or_root(client: Client) -> anyhow::Result<Client> {
    let is_wanted = geteuid().is_root() || std::env::var_os(DATA_DIR_VARIABLE).is_some();
    let Some(data_dir) = data_dir().filter(|_| is_wanted) else { return Ok(client) };
    let source =
        MachineTokenSource { token: MachineToken::Root, data_dir, has_copy: false, is_required: false };
    Ok(client.or_machine_token(source)?)
}

/// Gives a client without a token the token of a unit. It never falls back to root's token, so a command has the
/// same permissions under sudo as in its unit.
pub(super) fn or_unit(client: Client, token: MachineToken) -> anyhow::Result<Client> {
    let Some(data_dir) = data_dir() else { return Ok(client) };
    // Other users will never get the token, and may render what can be read without one.
    let is_expected =
        || geteuid().is_root() || sockets::own_unit().is_some_and(|unit| unit.starts_with("corediscover-"));
    // Filtered results look like deleted data, which these two would remove from files and routes.
    let is_required = matches!(token, MachineToken::Template | MachineToken::Proxy) && is_expected();
    let has_copy = data_dir == Path::new(DATA_DIR);
    Ok(client.or_machine_token(MachineTokenSource { token, data_dir, has_copy, is_required })?)
}

/// Whether this machine is secured, so that the command would have a token under sudo.
pub(super) fn needs_sudo() -> bool {
    super::remote::tunnel().is_none()
        && !geteuid().is_root()
        && Path::new(MachineToken::RUN_DIRECTORY).exists()
}

/// Like [`read`], with `CONSUL_HTTP_TOKEN` as the fallback.
pub(super) fn of_file(file: Option<&Path>) -> anyhow::Result<Secret> {
    read(file, std::env::var("CONSUL_HTTP_TOKEN").ok().as_deref())
}

/// The token file of commands without token flags.
pub(super) fn file_of_environment() -> Option<PathBuf> {
    std::env::var_os("CONSUL_HTTP_TOKEN_FILE").map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::read;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test file does not need an atomic write")]
    fn token_file_takes_precedence_and_must_be_one_line() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        std::fs::write(&file, "a\n").unwrap();
        assert_eq!(read(Some(&file), Some("b")).unwrap(), "a".into());
        assert_eq!(read(Some(Path::new("")), Some("b")).unwrap(), "b".into());
        assert_eq!(read(None, None).unwrap(), "".into());
        std::fs::write(&file, " \n").unwrap();
        assert_eq!(read(Some(&file), Some("b")).unwrap(), "b".into(), "an empty file is ignored");
        std::fs::write(&file, "b1946ac9\nmore").unwrap();
        let error = format!("{:#}", read(Some(&file), None).unwrap_err());
        assert!(error.contains("more than one line") && !error.contains("b1946ac9"), "{error}");
    }
}
