//! The child processes of `up`: one agent per machine, and the registrator.

use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use corediscover_base::installation::DATA_DIR_VARIABLE;
use corediscover_base::secret::Secret;
use corediscover_client::{Address, Client, ClientError};
use corediscover_host::console::Console;
use corediscover_host::files::create_private_folder;
use corediscover_host::hint::WithHint as _;
use corediscover_registrator::SOCKET_DEFAULT;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use crate::data_directory::DataDirectory;
use crate::datacenters::{self, Datacenter};

/// Time for a machine to stop before it is killed.
const STOP_WAIT: Duration = Duration::from_secs(10);
/// Bytes from the end of a log that are shown after a failure.
const LOG_BYTES_SHOWN: usize = 4000;
/// HTTP port of every machine.
const PORT_HTTP: u16 = 8500;
/// Port of every machine's reverse proxy. Only root may listen on 80.
pub(crate) const PORT_PROXY: u16 = 8080;
/// Port of the proxy's statistics.
const PORT_STATISTICS: u16 = 1936;

/// The store through which the machines discover each other during bootstrap.
pub(crate) enum Coordinator {
    /// A file that the machines of a datacenter share.
    Embedded,
    /// A real etcd.
    Etcd(String),
}

struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

/// The running child processes of the local cluster.
pub(crate) struct Cluster {
    processes: Vec<Process>,
}

impl Cluster {
    /// Starts one machine per address, and the registrator if requested.
    pub(crate) fn start(
        datacenters: &[Datacenter],
        servers: u8,
        coordinator: &Coordinator,
        data: &DataDirectory,
        docker: bool,
    ) -> anyhow::Result<Self> {
        let mut processes = Vec::new();
        let wan_flags = datacenters::agent_flags(datacenters, data)?;
        let machines = datacenters.iter().flat_map(|datacenter| {
            (1..).zip(&datacenter.addresses).map(move |(number, address)| (datacenter, number, address))
        });
        for (datacenter, number, address) in machines {
            let name = datacenter.qualify(&format!("machine-{number}"));
            let dir = data.path().join(&name);
            create_private_folder(&dir)?;
            let mut command = own_binary()?;
            command.arg("bootstrap");
            match coordinator {
                Coordinator::Embedded => {
                    command.arg("--embedded").arg(data.path().join(datacenter.qualify("coordinator.json")))
                }
                Coordinator::Etcd(url) => {
                    command.args(["--etcd", url, "--prefix", &datacenter.etcd_prefix()])
                }
            };
            command
                .args([
                    "--machine-id",
                    &name,
                    "--expect",
                    &servers.to_string(),
                    "--advertise",
                    &address.to_string(),
                ])
                .arg("--data-dir")
                .arg(&dir)
                .args(["--", "--end-with-parent", "--node", &name])
                .args(["--bind", &address.to_string(), "--client", &address.to_string()]);
            if datacenters.len() > 1 {
                command.args(["--datacenter", &datacenter.name()]).args(&wan_flags);
            }
            processes.push(Process::spawn(name, command, dir.join("log"))?);
        }
        if docker && let Some(first) = datacenters.first().and_then(|first| first.addresses.first()) {
            let mut command = own_binary()?;
            command.args([
                "registrator",
                "--end-with-parent",
                "-retry-attempts=-1",
                "-ip",
                &first.to_string(),
            ]);
            command.arg(format!("consul://{first}:{PORT_HTTP}"));
            command.env(DATA_DIR_VARIABLE, data.path().join("machine-1"));
            command.env("DOCKER_HOST", format!("unix://{SOCKET_DEFAULT}"));
            processes.push(Process::spawn(
                "registrator".to_owned(),
                command,
                data.path().join("registrator.log"),
            )?);
        }
        Ok(Self { processes })
    }

    /// Starts a reverse proxy on each machine.
    pub(crate) fn start_proxies(
        &mut self,
        addresses: &[Ipv4Addr],
        data: &DataDirectory,
    ) -> anyhow::Result<()> {
        for (number, address) in (1..).zip(addresses) {
            let mut command = own_binary()?;
            command.args(["proxy", "--end-with-parent", "--http-addr", &format!("{address}:{PORT_HTTP}")]);
            command.args(["--bind", &address.to_string(), "--http-port", &PORT_PROXY.to_string()]);
            command.args(["--stats", &format!("{address}:{PORT_STATISTICS}")]);
            command.env(DATA_DIR_VARIABLE, data.path().join(format!("machine-{number}")));
            let name = format!("proxy-{number}");
            let log = data.path().join(format!("{name}.log"));
            self.processes.push(Process::spawn(name, command, log)?);
        }
        Ok(())
    }

    /// Fails if a child process has exited. The error includes the last lines of its log.
    pub(crate) fn check_running(&mut self) -> anyhow::Result<()> {
        for process in &mut self.processes {
            let ended = process.child.try_wait().with_context(|| format!("cannot watch {}", process.name))?;
            if let Some(status) = ended {
                let log = process.log_end();
                let name = &process.name;
                return Err(anyhow::anyhow!("{}", log.trim_end()))
                    .with_context(|| format!("{name} exited ({status})"))
                    .hint("if an address is in use, stop the other agent or choose another --base");
            }
        }
        Ok(())
    }

    /// Prints the last lines of every log.
    pub(crate) fn show_logs(&self, console: &mut dyn Console) {
        for process in &self.processes {
            console.note(&format!("--- {} ---\n{}", process.name, process.log_end().trim_end()));
        }
    }

    /// Stops all child processes: SIGTERM first, SIGKILL after the timeout.
    pub(crate) async fn stop(&mut self) -> anyhow::Result<()> {
        for process in &self.processes {
            process.terminate()?;
        }
        let mut stubborn = Vec::new();
        for process in &mut self.processes {
            if tokio::time::timeout(STOP_WAIT, process.child.wait()).await.is_err() {
                process.child.kill().await.with_context(|| format!("cannot kill {}", process.name))?;
                stubborn.push(process.name.clone());
            }
        }
        if !stubborn.is_empty() {
            bail!("killed processes that did not stop within {STOP_WAIT:?}: {}", stubborn.join(", "));
        }
        Ok(())
    }
}

impl Process {
    fn spawn(name: String, mut command: Command, log: PathBuf) -> anyhow::Result<Self> {
        let file = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        let copy = file.try_clone().with_context(|| format!("cannot write {}", log.display()))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file)
            .stderr(copy)
            .kill_on_drop(true)
            // A separate process group keeps Ctrl-C from reaching the child, so that `up` can stop the
            // machines in order.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;
        Ok(Self { name, child, log })
    }

    fn terminate(&self) -> anyhow::Result<()> {
        let Some(pid) = self.child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw) else {
            return Ok(());
        };
        match kill_process(pid, Signal::TERM) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot stop {}", self.name)),
        }
    }

    fn log_end(&self) -> String {
        match std::fs::read(&self.log) {
            Ok(bytes) => {
                String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(LOG_BYTES_SHOWN)..]).into_owned()
            }
            Err(error) => format!("cannot read {}: {error}", self.log.display()),
        }
    }
}

fn own_binary() -> anyhow::Result<Command> {
    let path = std::env::current_exe().context("cannot find the path of this binary")?;
    Ok(Command::new(path))
}

/// Whether a Docker engine accepts connections on this host.
pub(crate) fn docker_is_running() -> bool {
    UnixStream::connect(SOCKET_DEFAULT).is_ok()
}

/// Builds an API client for the machine at `address`.
pub(crate) fn client(address: Ipv4Addr) -> Result<Client, ClientError> {
    Client::new(Address::Http { host: address.to_string(), port: PORT_HTTP }, Secret::default())
}
