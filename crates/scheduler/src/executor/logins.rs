//! Merges a unit's attached registry logins with root's own settings for Docker and Podman.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_catalog::schedule::attachments::{DIRECTORY, Login};
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_host::files::{MODE_PRIVATE, read_at_most, write_atomic};
use serde_json::{Map, Value, json};

use crate::model::attach::registry::host;

/// Has a directory for each digest of attachments with logins.
pub(super) const LOGINS: &str = ".logins";
const ATTACHED_FILE: &str = "attached.json";
const DOCKER_FILE: &str = "config.json";
/// Podman needs its own file, because it would try to run a credential helper with an empty name.
const PODMAN_FILE: &str = "auth.json";
const PODMAN_LOGINS: &str = "/run/containers/0/auth.json";
const FILE_BYTES_MAX: u64 = 2 << 20;
const LINKS_MAX: usize = 64;

type Object = Map<String, Value>;

#[derive(Default, PartialEq, Eq)]
pub(super) struct RootSettings {
    docker: Object,
    /// Later files take precedence.
    podman: [Object; 2],
    /// The subdirectories next to Docker's file, such as those of plugins and contexts.
    directories: BTreeMap<OsString, PathBuf>,
}

impl RootSettings {
    /// Like Docker, it ignores a damaged file.
    pub(super) fn read() -> Self {
        let home = std::env::var_os("HOME").map_or_else(|| "/root".into(), PathBuf::from);
        let docker = std::env::var_os("DOCKER_CONFIG").map_or_else(|| home.join(".docker"), PathBuf::from);
        let podman = [home.join(".config/containers").join(PODMAN_FILE), PODMAN_LOGINS.into()];
        let entries = docker.read_dir().into_iter().flatten().flatten();
        let paths = entries.map(|entry| (entry.file_name(), entry.path()));
        Self {
            docker: read_object(&docker.join(DOCKER_FILE)).unwrap_or_default(),
            podman: podman.map(|path| read_object(&path).unwrap_or_default()),
            directories: paths.filter(|(_, path)| path.is_dir()).take(LINKS_MAX).collect(),
        }
    }
}

fn read_object(path: &Path) -> Option<Object> {
    serde_json::from_slice(&read_at_most(path, FILE_BYTES_MAX).ok()??).ok()
}

/// The variables that make both engines use the unit's attached logins. There are none if it has no logins.
pub(super) fn environment(unit: &SignedUnit) -> Vec<String> {
    let digest = Requirements::read(&unit.name, &unit.text).ok().and_then(|rules| rules.attachments);
    digest
        .filter(|digest| digest.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .map(|digest| format!("{DIRECTORY}/{LOGINS}/{digest}"))
        .filter(|path| Path::new(path).join(ATTACHED_FILE).exists())
        .map_or_default(|path| {
            vec![format!("DOCKER_CONFIG={path}"), format!("REGISTRY_AUTH_FILE={path}/{PODMAN_FILE}")]
        })
}

pub(super) fn install(
    directory: &Path,
    logins: &BTreeMap<String, Login>,
    root: &RootSettings,
) -> anyhow::Result<()> {
    let entry = |Login { username, password }: &Login| match username.as_str() {
        "<token>" => json!({"auth": STANDARD.encode("<token>:"), "identitytoken": password.expose()}),
        _ => json!({"auth": STANDARD.encode(format!("{username}:{}", password.expose()))}),
    };
    let attached = logins.iter().map(|(registry, login)| (registry.clone(), entry(login))).collect();
    write_if_changed(&directory.join(ATTACHED_FILE), &attached)?;
    refresh(directory, root)
}

/// Writes the engines' files from the logins that [`install`] has stored.
pub(super) fn refresh(directory: &Path, root: &RootSettings) -> anyhow::Result<()> {
    let path = directory.join(ATTACHED_FILE);
    let attached = read_object(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let merge = |files: &[&Object], section: &str, added: Object| {
        let own = files.iter().filter_map(|file| file.get(section)?.as_object().cloned()).flatten();
        let others = own.filter(|(key, _)| attached.keys().all(|registry| host(registry) != host(key)));
        (section.to_owned(), Value::Object(others.chain(added).collect()))
    };
    // An empty helper makes Docker read this registry's login from the file, while `credsStore` serves the others.
    let keys = attached.keys().flat_map(|registry| [registry.as_str(), host(registry)]);
    let no_helpers = keys.map(|key| (key.to_owned(), json!(""))).collect();
    let mut docker = root.docker.clone();
    docker.extend([
        merge(&[&root.docker], "auths", attached.clone()),
        merge(&[&root.docker], "credHelpers", no_helpers),
    ]);
    write_if_changed(&directory.join(DOCKER_FILE), &docker)?;
    let all = [&root.docker, &root.podman[0], &root.podman[1]];
    let podman = [merge(&all, "auths", attached.clone()), merge(&all, "credHelpers", Object::new())];
    write_if_changed(&directory.join(PODMAN_FILE), &Object::from_iter(podman))?;
    for (name, target) in &root.directories {
        let link = directory.join(name);
        if link.symlink_metadata().is_err() {
            std::os::unix::fs::symlink(target, &link)
                .with_context(|| format!("cannot create {}", link.display()))?;
        }
    }
    Ok(())
}

fn write_if_changed(path: &Path, content: &Object) -> anyhow::Result<()> {
    if read_object(path).as_ref() == Some(content) {
        return Ok(());
    }
    write_atomic(path, &serde_json::to_vec(content)?, MODE_PRIVATE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attached_login_replaces_only_the_settings_for_its_registry() {
        let directory = tempfile::tempdir().unwrap();
        let login = Login { username: "a".into(), password: "b".into() };
        install(directory.path(), &[("a.example.com".into(), login)].into(), &RootSettings::default())
            .unwrap();
        let docker = json!({
            "auths": {"https://a.example.com": {}, "b.example.com": {"auth": "own"}},
            "credHelpers": {"a.example.com": "cloud"},
            "credsStore": "pass",
        });
        let root =
            RootSettings { docker: serde_json::from_value(docker).unwrap(), ..RootSettings::default() };
        refresh(directory.path(), &root).unwrap();
        let read = |name| Value::Object(read_object(&directory.path().join(name)).unwrap());
        let auths = json!({"a.example.com": {"auth": "YTpi"}, "b.example.com": {"auth": "own"}});
        assert_eq!(
            read(DOCKER_FILE),
            json!({"auths": auths, "credHelpers": {"a.example.com": ""}, "credsStore": "pass"})
        );
        assert_eq!(read(PODMAN_FILE), json!({"auths": auths, "credHelpers": {}}));
    }
}
