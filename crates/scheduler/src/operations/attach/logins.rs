//! Finds the operator's login for a registry in the files and credential helpers of Docker and Podman.
//!
//! JSON is parsed into plain values, because the errors of typed parsing quote the input.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use corediscover_base::shell::quote;
use corediscover_catalog::schedule::attachments::Login;
use corediscover_host::files::read_at_most;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::runtime;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use crate::model::attach::registry::best_match;

const JSON_BYTES_MAX: u64 = 1 << 20;
/// A credential helper may prompt for the passphrase of a keyring.
const HELPER_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Clone)]
pub(super) struct FoundLogin {
    /// The registry in the spelling under which the engine looks it up.
    pub(super) key: String,
    pub(super) login: Login,
    /// The file or credential helper that had the login.
    pub(super) source: String,
}

pub(super) struct Logins {
    files: Vec<PathBuf>,
    search_path: Option<PathBuf>,
    /// Some credential helpers prompt or issue a new token for each call.
    cache: BTreeMap<String, FoundLogin>,
}

impl Logins {
    pub(super) fn new(variable: impl Fn(&str) -> Option<PathBuf>) -> Self {
        let or_home = |name, default: &str| variable(name).or_else(|| Some(variable("HOME")?.join(default)));
        let podman = |directory: PathBuf| directory.join("containers/auth.json");
        let without_session =
            || format!("/run/containers/{}/auth.json", rustix::process::getuid().as_raw()).into();
        let files = [
            variable("REGISTRY_AUTH_FILE"),
            or_home("DOCKER_CONFIG", ".docker").map(|directory| directory.join("config.json")),
            Some(variable("XDG_RUNTIME_DIR").map_or_else(without_session, podman)),
            or_home("XDG_CONFIG_HOME", ".config").map(podman),
        ];
        Self {
            files: files.into_iter().flatten().collect(),
            search_path: variable("PATH"),
            cache: BTreeMap::new(),
        }
    }

    pub(super) fn find(&mut self, registry: &str) -> anyhow::Result<FoundLogin> {
        if let Some(found) = self.cache.get(registry) {
            return Ok(found.clone());
        }
        let command = format!("`docker login {}`", quote(registry));
        for file in self.files.iter().filter(|file| file.is_file()) {
            let found = self
                .find_in(file, registry)
                .with_context(|| format!("cannot use {}", file.display()))
                .hint(format!("check that {command} works in this shell"))?;
            if let Some(found) = found {
                self.cache.insert(registry.to_owned(), found.clone());
                return Ok(found);
            }
        }
        let files: Vec<String> = self.files.iter().map(|file| file.display().to_string()).collect();
        Err(fault(
            format!("there is no such login in {}", files.join(", ")),
            format!("run {command} as the user who runs this command"),
        ))
    }

    fn find_in(&self, file: &Path, registry: &str) -> anyhow::Result<Option<FoundLogin>> {
        let bytes = read_at_most(file, JSON_BYTES_MAX)?.unwrap_or_default();
        if bytes.trim_ascii().is_empty() {
            return Ok(None);
        }
        let config: Value = serde_json::from_slice(&bytes).context("it is not valid JSON")?;
        let (auths, helpers) = (&config["auths"], &config["credHelpers"]);
        let helper_key = best_key(helpers, registry);
        let Some(helper) = text(helper_key.as_ref().map_or(&config["credsStore"], |key| &helpers[key]))
        else {
            let Some(key) = best_key(auths, registry) else { return Ok(None) };
            let source = file.display().to_string();
            return Ok(inline_login(&auths[&key])?.map(|login| FoundLogin { key, login, source }));
        };
        ensure!(!helper.contains('/'), "the name of a credential helper cannot contain a slash");
        let source = format!("docker-credential-{helper}");
        let key = helper_key.or_else(|| best_key(auths, registry));
        // Not every credential helper implements `list`.
        let key = key.or_else(|| best_key(&self.call(&source, "list", "").ok()?, registry));
        let key = key.unwrap_or_else(|| registry.to_owned());
        let response = self.call(&source, "get", &key)?;
        Ok(login(text(&response["Username"]), text(&response["Secret"])).map(|login| FoundLogin {
            key,
            login,
            source,
        }))
    }

    /// Runs a credential helper, and returns `null` if it has no such login. Its output is never shown.
    fn call(&self, program: &str, verb: &str, input: &str) -> anyhow::Result<Value> {
        let exchange = async {
            let mut child = Command::new(program)
                .arg(verb)
                .envs(self.search_path.iter().map(|path| ("PATH", path)))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .kill_on_drop(true)
                .spawn()?;
            if let Some(mut stdin) = child.stdin.take() {
                // If the program exits without reading, its status is the better error.
                drop(stdin.write_all(input.as_bytes()).await);
            }
            let mut response = Vec::new();
            if let Some(stdout) = child.stdout.take() {
                stdout.take(JSON_BYTES_MAX).read_to_end(&mut response).await?;
            }
            let status = child.wait().await?;
            if response.starts_with(b"credentials not found") {
                return Ok(Value::Null);
            }
            ensure!(status.success(), "{status}");
            serde_json::from_slice(&response).context("its output is not valid JSON")
        };
        runtime::block_on(async { tokio::time::timeout(HELPER_TIMEOUT, exchange).await? })
            .with_context(|| format!("`{program} {verb}` failed"))
    }
}

fn best_key(object: &Value, registry: &str) -> Option<String> {
    best_match(object.as_object()?.keys().map(String::as_str), registry).map(str::to_owned)
}

fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

fn login(username: Option<&str>, password: Option<&str>) -> Option<Login> {
    Some(Login { username: username?.to_owned(), password: password?.into() })
}

fn inline_login(entry: &Value) -> anyhow::Result<Option<Login>> {
    if let Some(token) = login(Some("<token>"), text(&entry["identitytoken"])) {
        return Ok(Some(token));
    }
    let Some(encoded) = text(&entry["auth"]) else {
        return Ok(login(text(&entry["username"]), text(&entry["password"])));
    };
    let decoded = STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).unwrap_or_default();
    let pair = str::from_utf8(&decoded).ok().and_then(|pair| pair.split_once(':'));
    let (username, password) = pair.context("the registry's `auth` is not USER:PASSWORD in Base64")?;
    Ok(login(Some(username), Some(password)))
}
