//! Gathers facts about this machine: units, listening sockets, Docker, the clock and file permissions.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corediscover_base::host_facts::{Listener, Purpose};
use corediscover_base::names::ClusterId;
use corediscover_bootstrap::remembered;
use corediscover_election::Incarnation;
use corediscover_host::hint::causes;
use corediscover_host::modes::Modes;
use corediscover_host::{
    bounded, clock as host_clock, docker_socket, interfaces, program, sockets, unit_files,
};
use corediscover_provision::model::units::{self, REGISTRATOR};

use crate::gaps::gap;
use crate::installation::Installation;
use crate::model::command_line;
use crate::model::coverage::{Fact, Gap, Reason};
use crate::model::docker::{self, Engine, Facts as Docker};
use crate::model::identity::File;
use crate::model::missing_units::UnitSettings;
use crate::model::open_docker::{ApiProbe, Facts as OpenDocker, Setting, candidates};
use crate::model::units::{Facts, PROPERTIES, read};

/// Timeout for reading files: a disk or a network file system may hang.
pub(super) const INSPECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for one call of systemctl or journalctl.
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for Docker's version request.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of recent journal lines that are searched for a unit's error.
const JOURNAL_LINES: &str = "50";
/// Process name of the Docker daemon, and the usual paths of its binary.
const ENGINE: &str = "dockerd";
const ENGINE_PROGRAMS: [&str; 3] = ["/usr/bin/dockerd", "/usr/sbin/dockerd", "/usr/local/bin/dockerd"];
/// The Docker daemon's unit.
const ENGINE_UNIT: &str = "docker.service";
/// Files, besides `docker.service`, that can configure Docker's listen addresses.
const ENGINE_FILES: [&str; 4] = [
    "/etc/docker/daemon.json",
    "/etc/default/docker",
    "/etc/sysconfig/docker",
    "/run/flannel_docker_opts.env",
];

/// State directories of cloud-init and coreos-cloudinit, which set up a machine from its user-data.
const USER_DATA: [&str; 2] = ["/var/lib/cloud/instance", "/var/lib/coreos-cloudinit"];

/// Whether containers might be able to read the user-data, because Docker runs on a machine that was set up
/// from user-data. Does not query the metadata service.
pub(super) fn may_expose_user_data(docker: &Result<Docker, Gap>) -> bool {
    let runs = matches!(docker, Ok(Docker { engine: Engine::Answers { .. }, .. }));
    runs && USER_DATA.iter().any(|path| Path::new(path).exists())
}

/// Queries systemd for the state of our units and the last error of each unhealthy one.
pub(super) async fn units(settings: &Installation) -> Result<Facts, Gap> {
    let properties = format!("--property={PROPERTIES}");
    let arguments: Vec<&str> = [&["show", properties.as_str()], units::KNOWN].concat();
    let text = program::run("systemctl", &arguments, SYSTEMD_TIMEOUT).await.map_err(|error| {
        if unit_files::systemd_runs() || !settings.units.is_empty() {
            gap(error)
        } else {
            Reason::NotApplicable.gap("this machine does not run systemd")
        }
    })?;
    let mut units = read(&text);
    for unit in units.iter_mut().filter(|unit| unit.is_installed() && unit.is_troubled()) {
        let name = unit.name().to_owned();
        let arguments = ["--no-pager", "-q", "-o", "cat", "-n", JOURNAL_LINES, "-u", &name];
        // If there is no journal, only the unit's state is reported.
        let journal = program::run("journalctl", &arguments, SYSTEMD_TIMEOUT).await.unwrap_or_default();
        let other_error = || journal.lines().rfind(|line| line.contains("error: ")).map(str::to_owned);
        unit.said = last_error(&journal).or_else(other_error);
    }
    let uptime = bounded::read_to_string("/proc/uptime")
        .map_err(|error| Reason::Failure.gap(format!("/proc/uptime: {error}")))?;
    let uptime_seconds = uptime.split('.').next().and_then(|text| text.parse().ok()).unwrap_or(u64::MAX);
    let version = program::run("systemctl", &["--version"], SYSTEMD_TIMEOUT).await.unwrap_or_default();
    let known =
        settings.known(docker_is_installed() || Path::new(corediscover_registrator::SOCKET_DEFAULT).exists());
    let known = UnitSettings { systemd: corediscover_resolver::model::version(&version), ..known };
    Ok(Facts {
        units,
        files: settings.units.iter().map(|(name, _)| *name).collect(),
        uptime_seconds,
        wanted: known.wanted().map_err(gap)?,
        known,
        agent_answers: false,
    })
}

/// Whether Docker is installed, running or not.
fn docker_is_installed() -> bool {
    unit_files::find(ENGINE_UNIT).is_some()
        || ENGINE_PROGRAMS.iter().any(|program| Path::new(program).exists())
}

/// Returns the last error and hint logged by the unit's most recent process, or `None` if there is no error
/// or no journal.
pub(super) async fn last_error_since_start(unit: &str) -> Option<String> {
    last_error(&journal_since_start(unit).await.ok()?)
}

/// Returns the last lines logged by the unit's most recent process.
pub(super) async fn journal_since_start(unit: &str) -> anyhow::Result<String> {
    // systemd has an `InvocationID` only since 232, and `--value` since 230.
    let show = ["show", "--property=ExecMainPID", unit];
    let shown = program::run("systemctl", &show, SYSTEMD_TIMEOUT).await?;
    let process = format!("_PID={}", shown.trim().trim_start_matches("ExecMainPID="));
    let arguments = ["--no-pager", "-q", "-o", "cat", "-n", JOURNAL_LINES, "-b", "-u", unit, &process];
    program::run("journalctl", &arguments, SYSTEMD_TIMEOUT).await
}

/// Extracts the last error from journal output, joining its causes and hint into one line.
fn last_error(journal: &str) -> Option<String> {
    let lines: Vec<&str> = journal.lines().collect();
    let at = lines.iter().rposition(|line| line.starts_with("error: "))?;
    let more = lines[at + 1..].iter().map(|line| line.trim_start());
    let more = more.take_while(|line| line.starts_with("-> ") || line.starts_with("hint: "));
    Some(
        std::iter::once(lines[at])
            .chain(more)
            .map(|line| line.trim_start_matches("-> "))
            .collect::<Vec<_>>()
            .join("; "),
    )
}

/// All listening sockets.
pub(super) async fn listeners() -> Result<Vec<Listener>, Gap> {
    let inspection =
        program::within("list the listening sockets", INSPECTION_TIMEOUT, sockets::listeners).await;
    inspection.map_err(gap)
}

/// This machine's identity as stored on disk.
#[derive(Debug)]
pub(crate) struct Disk {
    pub(crate) machine_id: File,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) stored: Fact<StoredIdentity>,
}

/// The identity in the agent's data directory.
#[derive(Debug)]
pub(crate) struct StoredIdentity {
    pub(crate) incarnation: Option<Incarnation>,
    pub(crate) cluster: Option<ClusterId>,
}

/// Reads the machine ID, the incarnation and the cluster ID from disk, and lists the machine's addresses.
pub(super) async fn disk(settings: &Installation) -> Disk {
    let (path, data_dir) = (settings.machine_id_file.clone(), settings.data_dir.clone());
    let given = settings.machine_id.clone();
    let inspection = program::within("read the disk", INSPECTION_TIMEOUT, move || {
        let machine_id = match given {
            Some(id) => File::Text(id.to_string()),
            None => machine_id(&path),
        };
        let stored = remembered(&data_dir).map_err(gap).map(|(incarnation, local)| {
            let cluster = local.record.filter(|record| record.formed).map(|record| record.cluster_id);
            StoredIdentity { incarnation, cluster }
        });
        let addresses = interfaces::addresses()?.into_iter().map(|(_, address)| address).collect();
        Ok(Disk { machine_id, addresses, stored: stored.into() })
    });
    inspection.await.unwrap_or_else(|error| Disk {
        machine_id: File::Unreadable(causes(&error)),
        addresses: Vec::new(),
        stored: Err(gap(error)).into(),
    })
}

fn machine_id(path: &Path) -> File {
    match bounded::read(path) {
        Ok(bytes) => File::Text(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => File::Missing,
        Err(error) => File::Unreadable(error.to_string()),
    }
}

/// Queries Docker's version, but only if Docker is running: with socket activation, the request would start it.
pub(super) async fn docker(settings: &Installation) -> Result<Docker, Gap> {
    let host = settings.docker_host.clone();
    let needed = settings.has_unit(REGISTRATOR);
    let path = host.strip_prefix("unix://").map(str::to_owned);
    let inspection = program::within("inspect Docker's socket", INSPECTION_TIMEOUT, move || {
        let socket = path.as_deref().map(docker_socket::file).transpose()?.flatten();
        let installed = docker_is_installed();
        let has_group = docker_socket::has_group(docker::GROUP)?;
        // Podman's service runs only while it handles requests.
        let is_docker = !socket.as_ref().is_some_and(|socket| socket.podman);
        let is_service = path.is_some() && unit_files::systemd_runs() && is_docker;
        let stopped = is_service && !sockets::runs(ENGINE)?;
        let engine = match path.as_deref().filter(|_| !stopped) {
            _ if stopped => Some(Engine::Stopped),
            Some(path) => match docker_socket::may_talk(Path::new(path)) {
                Ok(true) => None,
                Ok(false) => Some(Engine::Denied),
                Err(error) => Some(Engine::Silent(causes(&error))),
            },
            None => None,
        };
        Ok((socket, installed, has_group, engine))
    });
    let (socket, installed, has_group, engine) = inspection.await.map_err(gap)?;
    let engine = match engine {
        Some(engine) => engine,
        None => match tokio::time::timeout(DOCKER_TIMEOUT, corediscover_registrator::version(&host)).await {
            Ok(Ok(found)) => Engine::Answers { version: found.version, api: found.api },
            Ok(Err(error)) => Engine::Silent(causes(&error)),
            Err(_) => Engine::Silent(format!("no response within {DOCKER_TIMEOUT:?}")),
        },
    };
    Ok(Docker { host, socket, engine, installed, needed, has_group })
}

/// Probes the listening sockets that may belong to Docker, to find out whether its API is exposed without TLS.
pub(super) async fn open_docker(listeners: &Result<Vec<Listener>, Gap>) -> Result<OpenDocker, Gap> {
    let candidates = candidates(listeners.as_ref().map_err(Clone::clone)?);
    let inspection = program::within("probe Docker's API", INSPECTION_TIMEOUT, move || {
        let probe = |at| docker_socket::answers_without_tls(at).map_err(|error| causes(&error));
        let probes = candidates.into_iter().map(|at| ApiProbe { at, answers: probe(at) }).collect();
        let unit = unit_files::find(ENGINE_UNIT).into_iter();
        let of_unit = unit.flat_map(|unit| {
            let paths: Vec<PathBuf> = unit.paths().into_iter().map(Path::to_owned).collect();
            let texts: Vec<String> = unit.texts().into_iter().map(str::to_owned).collect();
            paths.into_iter().zip(texts)
        });
        let files = ENGINE_FILES.iter().map(PathBuf::from);
        let of_files = files.filter_map(|path| Some((path.clone(), bounded::read_to_string(path).ok()?)));
        let setting = |(path, text): (PathBuf, String)| Setting { path: path.display().to_string(), text };
        Ok(OpenDocker {
            asked: probes,
            settings: of_files.chain(of_unit).map(setting).collect(),
            sockets: unit_files::all("socket").into_iter().map(setting).collect(),
        })
    });
    inspection.await.map_err(gap)
}

/// Whether the kernel's clock is synchronised.
pub(super) async fn is_synchronised() -> Result<bool, Gap> {
    if host_clock::is_container() {
        return Err(Reason::NotApplicable.gap("a container shares the host's clock; run this on the host"));
    }
    host_clock::is_synchronised().await.map_err(gap)
}

/// Reads the owners and modes of the unit files, the binaries that they run, and the agent's data.
pub(super) async fn files(settings: &Installation) -> Result<Modes, Gap> {
    let (units, data_dir) = (settings.units.clone(), settings.data_dir.clone());
    let secrets = settings.etcd_secrets();
    let inspection = program::within("inspect the files", INSPECTION_TIMEOUT, move || {
        let mut modes = Modes::default();
        for (_, unit) in &units {
            unit.paths().into_iter().for_each(|path| modes.file(path, Purpose::Unit));
        }
        // Secrets come first: each path is recorded only once, and the agent unit's commands also name these
        // files.
        for path in &secrets {
            modes.file(path, Purpose::Secret);
        }
        for (_, unit) in &units {
            for command in command_line::commands(&unit.texts()) {
                let [program, arguments @ ..] = &command.words[..] else { continue };
                modes.file(Path::new(program), Purpose::Runs);
                // A path argument may be a script that root runs, unless the command is corediscover itself.
                let is_ours = program.ends_with("/corediscover");
                let scripts = arguments.iter().filter(|word| !is_ours && word.starts_with('/'));
                scripts.map(Path::new).for_each(|path| modes.file(path, Purpose::Runs));
            }
        }
        if let Ok(program) = std::env::current_exe() {
            modes.file(&program, Purpose::Runs);
        }
        modes.tree(&data_dir, Purpose::State);
        Ok(modes)
    });
    inspection.await.map_err(gap)
}

#[cfg(test)]
mod tests {
    use super::last_error;

    #[test]
    fn last_journal_error_includes_causes_and_hint() {
        let journal =
            "error: an old one\nhint: old\nwrote a file\nerror: no\n -> because\nhint: do it\nmore\n";
        assert_eq!(last_error(journal).unwrap(), "error: no; because; hint: do it");
        assert_eq!(last_error("error: alone").unwrap(), "error: alone");
        assert_eq!(last_error("wrote a file\n"), None);
    }
}
