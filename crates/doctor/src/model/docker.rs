//! Checks that Docker is usable by the registrator: running, accessible, and with a supported API version.

use corediscover_base::host_facts::Socket;
use corediscover_base::shell::quote;

use super::{Check, Finding};

pub const NAME: &str = "docker";
/// Oldest supported API version (engine 1.12). Older responses lack fields that the registrator reads.
const OLDEST: (u32, u32) = (1, 24);
/// The group that the registrator's unit runs in.
pub const GROUP: &str = "docker";

/// Result of a request to the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Engine {
    /// The engine responded.
    Answers {
        /// The engine's version.
        version: String,
        /// The newest API version that it supports.
        api: String,
    },
    /// There is no dockerd process.
    Stopped,
    /// This user may not open the socket.
    Denied,
    /// The engine did not respond, for this reason.
    Silent(String),
}

/// Inputs to the Docker check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// URL of the API: `unix:///var/run/docker.sock`.
    pub host: String,
    /// Its Unix socket, if the URL names one that exists.
    pub socket: Option<Socket>,
    /// Result of the request.
    pub engine: Engine,
    /// Whether Docker is installed, meaning that its binary or its unit exists.
    pub installed: bool,
    /// Whether Docker is required because the registrator's unit is installed.
    pub needed: bool,
    /// Whether the `docker` group exists. The Docker snap and Podman do not create it.
    pub has_group: bool,
}

impl Facts {
    /// Whether this machine has no container engine.
    pub fn is_absent(&self) -> bool {
        !self.installed && self.socket.is_none() && self.host.starts_with("unix:")
    }
}

/// Returns a command that creates the `docker` group and gives it access to the engine's socket. On later
/// starts, Docker grants that access itself. Podman's socket and its directory are root-only unless its unit
/// overrides that.
pub fn make_group(socket: &str, podman: bool) -> String {
    let group = format!("groupadd --system {GROUP}");
    if podman {
        let dir = "/etc/systemd/system/podman.socket.d";
        return format!(
            "{group}; mkdir -p {dir} && printf '[Socket]\\nSocketGroup={GROUP}\\nExecStartPost=/bin/chmod 0711 /run/podman\\n' \
             >{dir}/10-group.conf && systemctl daemon-reload && systemctl stop podman.service && systemctl restart podman.socket"
        );
    }
    let socket = quote(socket);
    format!("{group} && chgrp {GROUP} {socket} && chmod 0660 {socket}")
}

/// Checks Docker's installation, socket permissions and API version.
pub fn judge(facts: &Facts) -> Check {
    if facts.is_absent() {
        return if facts.needed {
            let finding = Finding::error(
                "Docker is not installed, but the registrator is",
                "neither Docker's socket nor its unit exists; without Docker no container is registered",
                "apt-get install -y docker.io # or systemctl disable --now corediscover-registrator.service",
            );
            Check::of(NAME, vec![finding])
        } else {
            Check::not_checked(NAME, "neither Docker nor the registrator is installed")
        };
    }
    let mut findings: Vec<Finding> = facts.socket.iter().filter_map(open_socket).collect();
    let path = facts.socket.as_ref().map_or("", |socket| &socket.path);
    if let Some(socket) = facts.socket.as_ref().filter(|_| facts.needed && !facts.has_group) {
        findings.push(Finding::error(
            format!("the registrator cannot start: this machine has no group `{GROUP}`"),
            "its unit runs in this group, which Docker's packages create but the Docker snap and Podman do not",
            make_group(&socket.path, socket.podman),
        ));
    }
    match &facts.engine {
        Engine::Answers { version, api } => {
            findings.extend(old(version, api));
            let closed = facts.socket.iter().filter(|_| facts.needed && facts.has_group);
            findings.extend(closed.filter_map(closed_socket));
            if api_version(api).is_none() {
                return Check::of(NAME, findings).but_not(format!("cannot parse the API version `{api}`"));
            }
        }
        Engine::Stopped => findings.push(Finding::error(
            "the Docker daemon is not running",
            "there is no dockerd process; containers are neither run nor registered",
            "systemctl start docker.service",
        )),
        Engine::Denied => {
            let check = Check::of(NAME, findings);
            return check
                .but_not(format!("this user lacks permission to open {path}: run this command as root"));
        }
        Engine::Silent(why) if facts.socket.as_ref().is_some_and(|socket| socket.podman) => {
            let symptom = format!("Podman does not respond at {}", facts.host);
            findings.push(Finding::error(
                symptom,
                why,
                "systemctl stop podman.service; systemctl restart podman.socket",
            ));
        }
        Engine::Silent(why) => findings.push(Finding::error(
            format!("Docker does not respond at {}", facts.host),
            why.clone(),
            "systemctl restart docker.service",
        )),
    }
    Check::of(NAME, findings)
}

fn api_version(api: &str) -> Option<(u32, u32)> {
    let (major, minor) = api.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

fn old(version: &str, api: &str) -> Option<Finding> {
    (api_version(api)? < OLDEST).then(|| {
        Finding::error(
            format!(
                "Docker {version} supports API {api}, but the registrator needs {}.{}",
                OLDEST.0, OLDEST.1
            ),
            "the engine is too old for the registrator",
            "apt-get install -y --only-upgrade docker.io",
        )
    })
}

/// Reports a world-writable socket. Access to Docker's API is equivalent to root access.
fn open_socket(socket: &Socket) -> Option<Finding> {
    (socket.mode & 0o002 != 0).then(|| {
        Finding::error(
            format!("every user of this machine can use Docker through {} and become root", socket.path),
            format!("the socket's mode is {:04o}", socket.mode),
            format!("chmod 0660 {}", quote(&socket.path)),
        )
    })
}

/// Reports a socket that the registrator, which runs in the `docker` group, cannot open.
fn closed_socket(socket: &Socket) -> Option<Finding> {
    let may = socket.group == GROUP && socket.mode & 0o060 == 0o060 || socket.mode & 0o006 == 0o006;
    (!may).then(|| {
        Finding::error(
            format!("the registrator lacks permission to open {}", socket.path),
            format!(
                "it runs in the group {GROUP}, but the socket has group {} and mode {:04o}",
                socket.group, socket.mode
            ),
            format!("chgrp {GROUP} {0} && chmod 0660 {0}", quote(&socket.path)),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{Engine, Facts, Socket, judge};

    fn facts() -> Facts {
        Facts {
            host: "unix:///var/run/docker.sock".to_owned(),
            socket: Some(Socket {
                path: "/var/run/docker.sock".to_owned(),
                mode: 0o660,
                group: "docker".to_owned(),
                podman: false,
            }),
            engine: Engine::Answers { version: "20.10.24".to_owned(), api: "1.41".to_owned() },
            installed: true,
            needed: true,
            has_group: true,
        }
    }

    fn with_socket(mode: u32, group: &str) -> Facts {
        let socket = Socket { mode, group: group.to_owned(), path: "/s".to_owned(), podman: false };
        Facts { socket: Some(socket), ..facts() }
    }

    #[track_caller]
    fn symptom(facts: &Facts) -> String {
        let found = judge(facts);
        let [finding] = &found.findings[..] else { panic!("{found:?}") };
        finding.symptom.clone()
    }

    #[test]
    fn passes_when_engine_responds() {
        assert!(judge(&facts()).is_fine());
    }

    #[test]
    fn stopped_unresponsive_or_outdated_engine_is_an_error() {
        assert_eq!(
            symptom(&Facts { engine: Engine::Stopped, ..facts() }),
            "the Docker daemon is not running"
        );
        let silent = Facts { engine: Engine::Silent("no response".to_owned()), ..facts() };
        assert!(symptom(&silent).contains("does not respond at unix://"));
        let old = Engine::Answers { version: "1.11.2".to_owned(), api: "1.23".to_owned() };
        assert_eq!(
            symptom(&Facts { engine: old, ..facts() }),
            "Docker 1.11.2 supports API 1.23, but the registrator needs 1.24"
        );
    }

    #[test]
    fn inaccessible_or_world_writable_socket_is_an_error() {
        for (mode, group) in [(0o600, "docker"), (0o660, "root"), (0o640, "docker")] {
            assert_eq!(symptom(&with_socket(mode, group)), "the registrator lacks permission to open /s");
        }
        assert!(symptom(&with_socket(0o666, "root")).contains("become root"));
        assert!(judge(&Facts { needed: false, ..with_socket(0o600, "root") }).is_fine());
    }

    #[test]
    fn missing_group_is_one_error_whose_fix_creates_it() {
        let without = Facts { has_group: false, ..with_socket(0o660, "root") };
        assert!(symptom(&without).contains("no group `docker`"));
        let fix = &judge(&without).findings[0].fix;
        assert_eq!(fix, "groupadd --system docker && chgrp docker /s && chmod 0660 /s");
        let socket = without.socket.clone().map(|socket| Socket { podman: true, ..socket });
        let podman = judge(&Facts { socket, ..without.clone() });
        assert!(podman.findings[0].fix.contains("SocketGroup=docker"), "{podman:?}");
        assert!(judge(&Facts { needed: false, ..without }).is_fine());
    }

    #[test]
    fn suggests_root_when_denied_and_requires_docker_only_for_registrator() {
        assert!(judge(&Facts { engine: Engine::Denied, ..facts() }).not_checked[0].contains("root"));
        let none =
            Facts { socket: None, installed: false, needed: false, engine: Engine::Stopped, ..facts() };
        std::assert_matches!(judge(&none).findings[..], []);
        assert!(symptom(&Facts { needed: true, ..none }).contains("not installed"));
    }
}
