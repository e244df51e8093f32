//! Locates HAProxy: the binary on this machine, or else its container image.

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::program;
use rustix::process::geteuid;
use rustix::thread::{CapabilitySet, capability_is_in_bounding_set};

use crate::model::Build;

/// The binary's name, on machines and in images.
const NAME: &str = "haproxy";
/// The default image.
const IMAGE: &str = "haproxy:lts";
/// Directories that may contain the binary but are often missing from a user's `PATH`.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/usr/sbin", "/usr/local/sbin"];
/// Timeout for short commands.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for pulling an image.
const FETCH_WAIT: Duration = Duration::from_mins(10);
/// HAProxy's capabilities in a container: to bind low ports, connect with a client's address, drop to an unprivileged user and signal the
/// process that did so. The others let it use files owned by the user who runs the proxy.
const CAPABILITIES: [&str; 7] =
    ["NET_BIND_SERVICE", "NET_RAW", "SETUID", "SETGID", "KILL", "CHOWN", "DAC_OVERRIDE"];

/// How HAProxy is started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Program {
    /// The command line, without HAProxy's own arguments.
    pub(super) words: Vec<String>,
    /// Whether it is started as root.
    pub(super) is_root: bool,
    /// Whether it can connect with a client's address after it has dropped its other privileges.
    pub(super) is_transparent: bool,
    pub(super) build: Build,
}

impl Program {
    /// Finds the binary, or uses `image` if one is given. HAProxy needs access to `dir` and `certificate`.
    ///
    /// # Errors
    /// If no usable HAProxy is found. The hint says what to install.
    pub(super) async fn find(
        image: Option<&str>,
        dir: &Path,
        certificate: Option<&str>,
    ) -> anyhow::Result<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let (major, minor) = Build::OLDEST.version;
        let install = format!("install HAProxy {major}.{minor} or later (`apt-get install haproxy`)");
        // The reason why this machine's HAProxy is not used.
        let mut reason = "HAProxy is missing".to_owned();
        if image.is_some() {
            "--image is set".clone_into(&mut reason);
        } else if let Some(found) = find(NAME, &path) {
            let output = program::run(&found, &["-v"], RESPONSE_TIMEOUT).await?;
            match Build::parse(&output) {
                Some(build) if build.version >= Build::OLDEST.version => {
                    let (words, is_root) = (vec![found], geteuid().is_root());
                    // The units of earlier releases withhold the capability.
                    let may =
                        is_root && capability_is_in_bounding_set(CapabilitySet::NET_RAW).unwrap_or(false);
                    return Ok(Self {
                        is_transparent: may && can_be_transparent(&words).await,
                        words,
                        is_root,
                        build,
                    });
                }
                Some(build) => reason = too_old(&found, build),
                None => reason = format!("`{found} -v` prints no version"),
            }
        }
        let Some(docker) = find("docker", &path) else {
            let advice = if image.is_some() { "install Docker, or omit --image" } else { install.as_str() };
            return Err(fault(
                format!("{reason}, and Docker is not installed to run HAProxy's image"),
                advice,
            ));
        };
        let image = image.unwrap_or(IMAGE);
        tracing::info!("{reason}; running HAProxy from the Docker image {image}");
        fetch(&docker, image)
            .await
            .with_context(|| format!("{reason}, and Docker cannot pull the image {image}"))
            .hint(format!("{install}, or name an image that Docker has with --image"))?;
        let words = container(&docker, image, dir, certificate);
        let build = build_in_image(&words, image).await?;
        Ok(Self { is_transparent: can_be_transparent(&words).await, words, is_root: true, build })
    }

    pub(super) fn is_container(&self) -> bool {
        self.words.len() > 1
    }
}

/// Without `setcap`, which came with version 2.8, HAProxy would have to keep running as root.
async fn can_be_transparent(words: &[String]) -> bool {
    let arguments: Vec<&str> = words[1..].iter().map(String::as_str).chain(["-vv"]).collect();
    let features = program::run(&words[0], &arguments, RESPONSE_TIMEOUT).await.unwrap_or_default();
    ["+LINUX_CAP", "+LINUX_TPROXY"].iter().all(|feature| features.contains(feature))
}

fn too_old(name: &str, build: Build) -> String {
    let ((major, minor), (oldest_major, oldest_minor)) = (build.version, Build::OLDEST.version);
    format!(
        "{name} is too old (version {major}.{minor}; the proxy needs {oldest_major}.{oldest_minor} or later)"
    )
}

/// Reads the version of the HAProxy that the command line `words` runs from `image`.
async fn build_in_image(words: &[String], image: &str) -> anyhow::Result<Build> {
    const ADVICE: &str = "name an image that has a current HAProxy with --image, such as `haproxy:lts`";
    let mut arguments: Vec<&str> = words[1..].iter().map(String::as_str).collect();
    arguments.push("-v");
    let output = program::run(&words[0], &arguments, RESPONSE_TIMEOUT)
        .await
        .with_context(|| format!("cannot run HAProxy from the image {image}"))
        .hint(ADVICE)?;
    match Build::parse(&output) {
        Some(build) if build.version >= Build::OLDEST.version => Ok(build),
        Some(build) => Err(fault(too_old(&format!("HAProxy in the image {image}"), build), ADVICE)),
        None => Err(fault(format!("`haproxy -v` prints no version in the image {image}"), ADVICE)),
    }
}

/// Returns the command line that runs HAProxy from an image on the host network. Signals sent to `docker run`
/// reach HAProxy.
fn container(docker: &str, image: &str, dir: &Path, certificate: Option<&str>) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let mut add = |more: &[&str]| words.extend(more.iter().map(|&word| word.to_owned()));
    add(&[
        docker,
        "run",
        "--rm",
        "--network",
        "host",
        "--user",
        "0:0",
        "--read-only",
        "--log-driver",
        "none",
    ]);
    add(&["--security-opt", "no-new-privileges", "--cap-drop", "ALL"]);
    // SELinux would deny access to the mounts. Relabelling them with `:z` would lock other programs out of the
    // certificate. Without SELinux, this option has no effect.
    add(&["--security-opt", "label=disable"]);
    for capability in CAPABILITIES {
        add(&["--cap-add", capability]);
    }
    // Keep the registrator from registering this container.
    add(&["--env", "SERVICE_IGNORE=true", "--entrypoint", NAME]);
    let dir = dir.display();
    add(&["--volume", &format!("{dir}:{dir}")]);
    if let Some(certificate) = certificate {
        add(&["--volume", &format!("{certificate}:{certificate}:ro")]);
    }
    add(&[image]);
    words
}

/// Pulls the image unless Docker already has it.
async fn fetch(docker: &str, image: &str) -> anyhow::Result<()> {
    let inspect = ["image", "inspect", "--format", "{{.Id}}", image];
    if program::run(docker, &inspect, RESPONSE_TIMEOUT).await.is_ok() {
        return Ok(());
    }
    tracing::info!("pulling the Docker image {image}");
    program::run(docker, &["pull", "--quiet", image], FETCH_WAIT).await.map(drop)
}

/// Searches `path` and the system directories for an executable.
fn find(name: &str, path: &OsStr) -> Option<String> {
    let dirs = std::env::split_paths(path).chain(SYSTEM_DIRECTORIES.iter().map(PathBuf::from));
    let is_program = |file: &PathBuf| {
        std::fs::metadata(file).is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    };
    let found = dirs.map(|dir| dir.join(name)).find(is_program)?;
    OsString::from(found).into_string().ok()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{container, find};

    #[test]
    fn finds_only_executables_that_exist() {
        assert!(find("sh", "/bin".as_ref()).is_some_and(|path| path == "/bin/sh"));
        assert_eq!(find("no-such-program", "/bin".as_ref()), None);
    }

    #[test]
    fn a_container_sees_only_its_own_files() {
        let words = container("docker", "haproxy:lts", Path::new("/run/a"), Some("/etc/b.pem")).join(" ");
        assert!(words.starts_with("docker run --rm --network host "), "{words}");
        assert!(words.contains(" --security-opt label=disable "), "{words}");
        assert!(
            words.ends_with(" --volume /run/a:/run/a --volume /etc/b.pem:/etc/b.pem:ro haproxy:lts"),
            "{words}"
        );
    }
}
