//! Locates HAProxy: the binary on this machine, or else its container image.

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_host::program;
use rustix::process::geteuid;

/// The binary's name, on machines and in images.
const NAME: &str = "haproxy";
/// The default image.
const IMAGE: &str = "haproxy:lts";
/// Directories that may contain the binary but are often missing from a user's `PATH`.
const SYSTEM_FOLDERS: [&str; 2] = ["/usr/sbin", "/usr/local/sbin"];
/// The oldest version that understands our configuration.
const OLDEST: (u32, u32) = (2, 4);
/// Timeout for short commands.
const ANSWER_WAIT: Duration = Duration::from_secs(30);
/// Timeout for pulling an image.
const FETCH_WAIT: Duration = Duration::from_mins(10);
/// HAProxy's capabilities in a container: to bind low ports, drop to an unprivileged user and signal the
/// process that did so. The others let it use files owned by the user who runs the proxy.
const CAPABILITIES: [&str; 6] = ["NET_BIND_SERVICE", "SETUID", "SETGID", "KILL", "CHOWN", "DAC_OVERRIDE"];

/// How HAProxy is started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Program {
    /// The command line, without HAProxy's own arguments.
    pub(super) words: Vec<String>,
    /// Whether it is started as root.
    pub(super) is_root: bool,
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
        let mut refused = None;
        if image.is_none()
            && let Some(found) = find(NAME, &path)
        {
            let text = program::run(&found, &["-v"], ANSWER_WAIT).await?;
            match version(&text) {
                Some(version) if version >= OLDEST => {
                    return Ok(Self { words: vec![found], is_root: geteuid().is_root() });
                }
                _ => {
                    refused =
                        Some(format!("{found} is too old ({})", text.lines().next().unwrap_or_default()));
                }
            }
        }
        let Some(docker) = find("docker", &path) else {
            let (major, minor) = OLDEST;
            return Err(fault(
                refused.unwrap_or_else(|| {
                    "HAProxy is missing, and so is Docker, which could run its image".to_owned()
                }),
                format!("install HAProxy {major}.{minor} or later: `apt-get install haproxy`"),
            ));
        };
        let image = image.unwrap_or(IMAGE);
        fetch(&docker, image).await?;
        Ok(Self { words: container(&docker, image, dir, certificate), is_root: true })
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
    if program::run(docker, &inspect, ANSWER_WAIT).await.is_ok() {
        return Ok(());
    }
    tracing::info!("pulling the Docker image {image}");
    program::run(docker, &["pull", "--quiet", image], FETCH_WAIT)
        .await
        .map(drop)
        .context("HAProxy is missing, and Docker cannot pull its image")
        .hint("install HAProxy (`apt-get install haproxy`), or name an image that Docker has with --image")
}

/// Searches `path` and the system directories for an executable.
fn find(name: &str, path: &OsStr) -> Option<String> {
    let dirs = std::env::split_paths(path).chain(SYSTEM_FOLDERS.iter().map(PathBuf::from));
    let is_program = |file: &PathBuf| {
        std::fs::metadata(file).is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    };
    let found = dirs.map(|dir| dir.join(name)).find(is_program)?;
    OsString::from(found).into_string().ok()
}

/// Major and minor version in the output of `haproxy -v`.
fn version(text: &str) -> Option<(u32, u32)> {
    let word = text.split_whitespace().find(|word| word.starts_with(|first: char| first.is_ascii_digit()))?;
    let mut parts = word.split(['.', '-']).map(str::parse);
    Some((parts.next()?.ok()?, parts.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{container, find, version};

    #[test]
    fn parses_version_of_old_and_new_releases() {
        for (text, found) in [
            ("HAProxy version 2.6.12-1+deb12u4 2026/10/17 - https://haproxy.org/\n", Some((2, 6))),
            ("HA-Proxy version 2.2.9-2+deb11u6 2023/12/14 - https://haproxy.org/\n", Some((2, 2))),
            ("HAProxy version 3.3-dev2-a1b2 2025/01/01\n", Some((3, 3))),
            ("haproxy\n", None),
        ] {
            assert_eq!(version(text), found, "{text}");
        }
    }

    #[test]
    fn finds_only_executables_that_exist() {
        assert!(find("sh", "/bin".as_ref()).is_some_and(|path| path == "/bin/sh"));
        assert_eq!(find("no-such-program", "/bin".as_ref()), None);
    }

    #[test]
    fn a_container_sees_only_its_own_files() {
        let words = container("docker", "haproxy:lts", Path::new("/run/a"), Some("/etc/b.pem")).join(" ");
        assert!(words.starts_with("docker run --rm --network host "), "{words}");
        assert!(
            words.ends_with(" --volume /run/a:/run/a --volume /etc/b.pem:/etc/b.pem:ro haproxy:lts"),
            "{words}"
        );
    }
}
