//! Detects a Docker API that is exposed to the network without TLS, which gives every client root access.

use std::net::{IpAddr, SocketAddr};

use corediscover_base::host_facts::Listener;
use corediscover_base::shell::quote;

use super::{Check, Finding};

pub const NAME: &str = "docker-tcp";
/// The port of Docker's API without TLS.
pub const PORT: u16 = 2375;
/// Process name of the Docker daemon.
const ENGINE: &str = "dockerd";

/// A file that may set the addresses Docker listens on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    pub path: String,
    pub text: String,
}

/// Result of a plain HTTP request for Docker's API to a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiProbe {
    /// The listener's address.
    pub at: SocketAddr,
    /// Whether it responded like Docker, or the reason why that is unknown.
    pub answers: Result<bool, String>,
}

/// Inputs to the check for an exposed Docker API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// The listeners that may belong to Docker, with their probe results.
    pub asked: Vec<ApiProbe>,
    /// Docker's configuration files and units.
    pub settings: Vec<Setting>,
    /// Socket units of this machine.
    pub sockets: Vec<Setting>,
}

/// Returns the non-loopback listeners that may belong to Docker, judging by their port or process.
pub fn candidates(listeners: &[Listener]) -> Vec<SocketAddr> {
    let is_docker = |listener: &&Listener| {
        listener.port == PORT || listener.holder.as_ref().is_some_and(|holder| holder.name == ENGINE)
    };
    let open = listeners.iter().filter(is_docker).filter(|listener| {
        listener.protocol == corediscover_base::host_facts::Protocol::Tcp && !listener.address.is_loopback()
    });
    open.map(|listener| SocketAddr::new(listener.address, listener.port)).collect()
}

/// Reports each listener that serves Docker's API without TLS.
pub fn judge(facts: &Facts) -> Check {
    let mut check = Check::of(NAME, Vec::new());
    for probe in &facts.asked {
        match &probe.answers {
            Ok(false) => {}
            Ok(true) => check.findings.push(Finding::error(
                format!("Docker's API is open at tcp://{}, without TLS", probe.at),
                "any client that reaches that port has root access to this machine",
                fix(probe.at, facts),
            )),
            Err(why) => check = check.but_not(format!("tcp://{}: {why}", probe.at)),
        }
    }
    check
}

fn fix(at: SocketAddr, facts: &Facts) -> String {
    let port = at.port().to_string();
    let listens = |setting: &&Setting| {
        let lines = setting.text.lines().filter_map(|line| line.trim().strip_prefix("ListenStream="));
        lines.map(|value| value.rsplit(':').next().unwrap_or(value)).any(|value| value == port)
    };
    if let Some(unit) = facts.sockets.iter().find(listens).and_then(|setting| setting.path.rsplit('/').next())
    {
        return format!("systemctl disable --now {} && systemctl restart docker.service", quote(unit));
    }
    // Replace the address with loopback in the file that sets it, and leave the rest of the file unchanged.
    let words = facts.settings.iter().find_map(|setting| {
        let word = tcp_words(&setting.text).into_iter().find(|word| word.ends_with(&format!(":{port}")))?;
        Some((&setting.path, word))
    });
    match words {
        Some((path, word)) => format!(
            "sed -i 's|{word}|tcp://127.0.0.1:{port}|' {} && systemctl daemon-reload && systemctl restart docker.service",
            quote(path)
        ),
        None if at.ip() == IpAddr::V6(std::net::Ipv6Addr::UNSPECIFIED) => {
            format!(
                "ip6tables -I INPUT -p tcp --dport {port} ! -i lo -j DROP && iptables -I INPUT -p tcp --dport {port} ! -i lo -j DROP"
            )
        }
        None => format!("iptables -I INPUT -p tcp --dport {port} ! -i lo -j DROP"),
    }
}

/// Returns the words in `text` that begin with `tcp://`.
fn tcp_words(text: &str) -> Vec<String> {
    let starts = text.match_indices("tcp://").map(|(at, _)| &text[at..]);
    let ends = |c: char| !(c.is_ascii_alphanumeric() || ":/.[]-".contains(c));
    starts.map(|rest| rest.split(ends).next().unwrap_or_default().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use corediscover_base::host_facts::{Holder, Listener, Protocol};

    use super::{ApiProbe, Facts, Setting, candidates, judge};

    fn setting(path: &str, text: &str) -> Setting {
        Setting { path: path.to_owned(), text: text.to_owned() }
    }

    fn open(settings: Vec<Setting>, sockets: Vec<Setting>) -> String {
        let asked = vec![ApiProbe { at: "0.0.0.0:2375".parse().unwrap(), answers: Ok(true) }];
        let found = judge(&Facts { asked, settings, sockets });
        assert_eq!(found.findings[0].symptom, "Docker's API is open at tcp://0.0.0.0:2375, without TLS");
        found.findings[0].fix.clone()
    }

    #[test]
    fn probes_only_non_loopback_listeners_that_may_be_docker() {
        let listener = |address: &str, port, name: &str| Listener {
            protocol: Protocol::Tcp,
            address: address.parse().unwrap(),
            port,
            holder: Some(Holder { pid: 1, name: name.to_owned(), program: None, unit: None }),
        };
        let listeners = [
            listener("0.0.0.0", 2375, "systemd"),
            listener("127.0.0.1", 2375, "dockerd"),
            listener("10.0.0.1", 4243, "dockerd"),
            listener("0.0.0.0", 80, "nginx"),
        ];
        let asked: Vec<String> = candidates(&listeners).iter().map(ToString::to_string).collect();
        assert_eq!(asked, ["0.0.0.0:2375", "10.0.0.1:4243"]);
    }

    #[test]
    fn the_fix_edits_the_file_that_sets_the_address() {
        let socket = setting("/etc/systemd/system/docker-tcp.socket", "[Socket]\nListenStream=2375\n");
        assert_eq!(
            open(Vec::new(), vec![socket]),
            "systemctl disable --now docker-tcp.socket && systemctl restart docker.service"
        );
        let daemon = setting("/etc/docker/daemon.json", r#"{"hosts": ["fd://", "tcp://0.0.0.0:2375"]}"#);
        assert!(open(vec![daemon], Vec::new()).starts_with(
            "sed -i 's|tcp://0.0.0.0:2375|tcp://127.0.0.1:2375|' /etc/docker/daemon.json && systemctl daemon-reload"
        ));
        assert!(open(Vec::new(), Vec::new()).starts_with("iptables -I INPUT"));
    }

    #[test]
    fn ignores_non_docker_listener_and_reports_failed_probe_as_not_checked() {
        let asked = vec![ApiProbe { at: "0.0.0.0:2375".parse().unwrap(), answers: Ok(false) }];
        assert!(judge(&Facts { asked, settings: Vec::new(), sockets: Vec::new() }).is_fine());
        let asked =
            vec![ApiProbe { at: "0.0.0.0:2375".parse().unwrap(), answers: Err("no response".to_owned()) }];
        let found = judge(&Facts { asked, settings: Vec::new(), sockets: Vec::new() });
        assert_eq!(found.not_checked, ["tcp://0.0.0.0:2375: no response"]);
    }
}
