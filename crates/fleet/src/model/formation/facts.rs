//! The state of a machine before `fleet up` changes anything: the script that reads it, and the parser for its output.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use corediscover_model::acl::{SecurityMode, SecurityStatus};
use corediscover_model::key_ring::KeyId;
use corediscover_model::names::ClusterId;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::in_force::InForce;
use corediscover_provision::model::proxy::PROXY;
use corediscover_provision::model::spec_file;
use corediscover_provision::model::tokens::TOKENS;
use corediscover_provision::model::units::{self, REGISTRATOR, RESOLVED};
use corediscover_provision::model::wan::Wan;
use corediscover_resolver::model::podman;
use corediscover_resolver::model::version;

use super::settings::flag_in_unit;
use crate::doctor::docker::make_group;
use crate::model::networks::Networks;

/// Docker's socket, as in [`SCRIPT`].
const DOCKER_SOCKET: &str = "/var/run/docker.sock";
/// Links Docker's socket to Podman's, now and at each boot.
const PROVIDE_PODMAN: &str = "systemctl enable --now podman.socket && \
    echo 'L /run/docker.sock - - - - /run/podman/podman.sock' >/etc/tmpfiles.d/podman-api.conf && \
    systemd-tmpfiles --create podman-api.conf";

/// First comment in units that `fleet up` has written.
pub const HEAD: &str = "Written by corediscover fleet up for this machine.";

/// Shell script that runs as root on a machine and prints its state. It contains no user input, and avoids `--value` of systemctl,
/// which only exists since systemd 230.
pub const SCRIPT: &str = r#"export LC_ALL=C
data=/var/lib/private/corediscover
[ -d "$data" ] || data=/var/lib/corediscover
echo 'file /proc/net/fib_trie'; cat /proc/net/fib_trie
echo 'file /proc/net/route'; cat /proc/net/route
echo 'file boot'; cat /proc/sys/kernel/random/boot_id
echo 'file unit'; cat /etc/systemd/system/corediscover-agent.service 2>/dev/null; echo
if grep -qs COREDISCOVER_SETTINGS= /etc/systemd/system/corediscover-agent.service.d/*.conf; then
  echo 'file settings'; cat /etc/corediscover/corediscover.yaml 2>/dev/null; echo
fi
echo 'file wan'; cat /etc/corediscover/wan.yaml 2>/dev/null; echo
echo 'file birth'; cat "$data/gossip-birth.json" 2>/dev/null
echo; echo 'file peers'; cat "$data/peers.json" 2>/dev/null
echo; echo 'file members'; /opt/bin/corediscover members --json 2>/dev/null
echo; echo 'file security'; /opt/bin/corediscover operator security --json 2>/dev/null
echo; echo 'file version'; /opt/bin/corediscover version 2>/dev/null
echo; echo 'file systemd'; systemctl --version 2>/dev/null
echo; echo 'file parts'
engine=
command -v podman >/dev/null && echo has-podman && engine=podman
if [ -S /var/run/docker.sock ]; then
  echo docker
  case $(readlink -f /var/run/docker.sock) in */podman/*) engine=podman;; *) engine=docker;; esac
fi
[ -n "$engine" ] && command -v getent >/dev/null && { getent group docker >/dev/null || echo no-group; }
if [ "$engine" = podman ]; then
  echo podman
  grep -Rqs '^[^#]*169\.254\.53\.1' /etc/containers/containers.conf /etc/containers/containers.conf.d || echo no-podman-dns
fi
[ -e /sys/fs/selinux/enforce ] && echo selinux
{ [ -x /usr/sbin/haproxy ] || command -v haproxy >/dev/null; } && echo haproxy
systemctl is-active --quiet systemd-resolved.service && echo resolved
systemctl is-active --quiet corediscover-agent.service && echo agent
CONSUL_HTTP_TOKEN='' CONSUL_HTTP_TOKEN_FILE='' /opt/bin/corediscover info 2>&1 | grep -q 'Permission denied' && echo denies
pid=$(systemctl show --property=MainPID corediscover-agent.service | cut -d= -f2)
[ "${pid:-0}" -gt 0 ] && ! [ "/proc/$pid/exe" -ef /opt/bin/corediscover ] && echo stale
# The other units may run a binary from another package, which we must not replace.
for unit in registrator proxy template reboot tokens scheduler; do
  pid=$(systemctl show --property=MainPID "corediscover-$unit.service" | cut -d= -f2)
  case $(readlink "/proc/${pid:-0}/exe") in */opt/bin/corediscover' (deleted)') echo stale ;; esac
done
for file in /etc/systemd/system/corediscover-*.service; do
  if [ -e "$file" ] || [ -L "$file" ]; then echo "unit ${file##*/}"; fi
done
for link in /etc/systemd/system/multi-user.target.wants/corediscover-*.service; do
  [ -L "$link" ] || continue
  unit=${link##*/}
  echo "enabled $unit"
  [ -e "$link" ] || continue
  state=$(systemctl show --property=ActiveState,SubState,Job,ConditionResult,ConditionTimestampMonotonic -- "$unit")
  case $state in *SubState=auto-restart*) echo "restarting $unit" ;; esac
  case $state in
    *Job=[1-9]* | *ActiveState=activating*) echo "starting $unit" ;;
    *ActiveState=failed*) echo "down $unit" ;;
    *ActiveState=inactive*)
      # A unit that was skipped because of its conditions does not count as down.
      case $state in
        *ConditionTimestampMonotonic=0*) echo "down $unit" ;;
        *ConditionResult=no*) ;;
        *) echo "down $unit" ;;
      esac ;;
  esac
done
exit 0"#;

/// A member of the cluster, as an agent sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    pub hostname: String,
    /// The address that it advertises.
    pub address: IpAddr,
}

// The former name, for compatibility.
#[doc(hidden)]
pub use self::MemberView as Seen;

/// The state of a machine before any change.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Its name in messages, as the user wrote it.
    pub name: String,
    pub hostname: String,
    pub machine_id: String,
    /// Its boot id. Only containers share a boot id with another machine.
    pub boot_id: String,
    /// The advertise address that the user specified.
    pub advertise: Option<IpAddr>,
    /// The address that we connected to by SSH.
    pub connected_to: Option<IpAddr>,
    /// The machine's own address on which our SSH connection arrived.
    pub reached_at: Option<IpAddr>,
    /// Its IPv4 addresses and directly connected networks.
    pub networks: Networks,
    /// Content of the agent's unit file, if there is one.
    pub unit: Option<String>,
    /// The settings file that the unit names. It takes precedence over the unit's flags.
    pub settings: Draft,
    /// The WAN settings that `fleet up` has stored.
    pub wan: Wan,
    /// Our units that are installed.
    pub units: Vec<&'static str>,
    /// Our units that are enabled.
    pub enabled: Vec<&'static str>,
    /// The enabled units that should be running but are not.
    pub down: Vec<&'static str>,
    /// The enabled units that are starting.
    pub starting: Vec<&'static str>,
    /// The starting units that have exited and are waiting for systemd to restart them.
    pub restarting: Vec<&'static str>,
    /// Version of the installed binary; `None` if it is missing or does not run.
    pub version: Option<String>,
    /// The live members, according to its agent.
    pub members: Vec<MemberView>,
    /// Its cluster, according to its agent or else its data directory.
    pub cluster: Option<ClusterId>,
    /// The cluster key that its agent uses, or will use; `None` if it has none.
    pub key: Option<KeyId>,
    /// Addresses of the other members that its agent has saved. On a client, this is the only cluster
    /// information on disk.
    pub remembers: Vec<IpAddr>,
    /// Whether its agent is running.
    pub runs: bool,
    /// Whether its agent rejects root's commands unless they are given an ACL token.
    pub denies: bool,
    /// The mode that its agent enforces; `None` if the agent is down or too old.
    pub security: Option<SecurityMode>,
    /// Whether its agent or another unit of ours runs an older binary than the installed one, and so has to be restarted.
    pub stale: bool,
    /// Whether Docker is installed.
    pub docker: bool,
    /// Whether Podman is installed.
    pub podman: bool,
    /// Whether Podman is the container engine, and does not give containers the resolver's address.
    pub podman_lacks_dns: bool,
    /// Whether HAProxy is installed.
    pub haproxy: bool,
    /// The command that creates the group `docker`, if it is missing. Without it the registrator's unit cannot start.
    pub group_fix: Option<String>,
    /// Version of systemd.
    pub systemd: Option<u32>,
    /// Whether `SELinux` is active.
    pub selinux: bool,
    /// Whether systemd-resolved is running.
    pub resolved: bool,
}

impl Facts {
    /// Adds the output of [`SCRIPT`].
    pub fn read(&mut self, answer: &str) {
        let mut files: BTreeMap<&str, String> = BTreeMap::new();
        let mut at = "";
        for line in answer.lines() {
            // A line of an edited file may begin with the same word as the script's markers.
            if let Some(name) = line.strip_prefix("file ").filter(|_| SCRIPT.contains(&format!("'{line}'"))) {
                at = name;
            } else {
                let file = files.entry(at).or_default();
                file.push_str(line);
                file.push('\n');
            }
        }
        let text = |name: &str| files.get(name).map(String::as_str).unwrap_or_default();
        self.networks = Networks::parse(text("/proc/net/fib_trie"), text("/proc/net/route"));
        text("boot").trim().clone_into(&mut self.boot_id);
        self.unit = Some(text("unit").to_owned()).filter(|unit| !unit.trim().is_empty());
        // A damaged file is reported by the agent, which does not start with it.
        self.settings = spec_file::read(text("settings")).unwrap_or_default();
        self.wan = spec_file::read(text("wan")).unwrap_or_default().wan;
        self.cluster =
            own_cluster(text("members"), &self.hostname).or_else(|| remembered_cluster(text("birth")));
        self.remembers = remembered_peers(text("peers"));
        self.members = living_members(text("members"));
        // As in `corediscover 0.1.0 (compatible with …)`.
        self.version = text("version").split_whitespace().nth(1).map(str::to_owned);
        let has = |part: &str| text("parts").lines().any(|line| line == part);
        self.docker = has("docker");
        self.podman = has("has-podman");
        self.podman_lacks_dns = has("no-podman-dns");
        self.haproxy = has("haproxy");
        self.group_fix = has("no-group").then(|| make_group(DOCKER_SOCKET, has("podman")));
        self.systemd = version(text("systemd"));
        self.selinux = has("selinux");
        self.resolved = has("resolved");
        self.runs = has("agent");
        self.denies = has("denies");
        self.security =
            serde_json::from_str::<SecurityStatus>(text("security")).ok().map(|status| status.mode);
        self.stale = has("stale");
        let is = |word: &str, unit: &str| has(&format!("{word} {unit}"));
        // The proxy's unit is left out, so that it is written and enabled again whenever it is requested.
        self.units = units::ALL.into_iter().chain([TOKENS]).filter(|unit| is("unit", unit)).collect();
        let those = |word: &str| {
            units::ALL.into_iter().chain([PROXY, TOKENS]).filter(|unit| is(word, unit)).collect()
        };
        self.enabled = those("enabled");
        self.down = those("down");
        self.starting = those("starting");
        self.restarting = those("restarting");
    }

    pub(super) fn is_ours(&self) -> bool {
        self.unit.as_ref().is_some_and(|unit| unit.contains(HEAD))
    }

    /// The address that its agent advertises.
    pub fn advertised(&self) -> Option<IpAddr> {
        flag_in_unit(self.unit.as_deref()?, "advertise")?.parse().ok()
    }

    /// The settings that its agent runs with.
    ///
    /// # Errors
    /// Returns the offending flag and value if the unit was changed by hand and cannot be parsed.
    pub fn in_force(&self) -> Result<InForce, String> {
        Ok(InForce::of(self.unit.as_deref().unwrap_or_default())?.under(&self.settings))
    }

    /// Whether the settings file changes the effective settings. If so, the machine cannot be downgraded to a
    /// release that does not read that file.
    pub fn needs_file(&self) -> bool {
        let without = InForce::of(self.unit.as_deref().unwrap_or_default()).unwrap_or_default();
        without.clone().under(&self.settings).pairs() != without.pairs()
    }

    /// Returns a note for each unit that is skipped or has no effect because the machine lacks a prerequisite.
    pub fn left_out(&self) -> Vec<String> {
        let has = |unit: &str| self.units.contains(&unit);
        let mut notes = Vec::new();
        if !self.docker && !has(REGISTRATOR) {
            notes.push(if self.podman {
                format!(
                    "Docker is missing, so the registrator needs Podman's API at {DOCKER_SOCKET} to register containers; \
                     provide it with `{PROVIDE_PODMAN}` as root and run this again"
                )
            } else {
                "Docker is missing, so its containers are not registered; install it and run this again".to_owned()
            });
        }
        if let Some(fix) = self.group_fix.as_ref().filter(|_| !has(REGISTRATOR)) {
            notes.push(format!(
                "containers are not registered, because the registrator needs the group `docker`, which is missing. \
                 Run the following there as root, then repeat this command: {fix}"
            ));
        }
        if self.podman_lacks_dns && self.resolved {
            notes.push(format!(
                "Podman's containers cannot resolve names in the cluster's domain. Once the registrator is installed, \
                 set their DNS server as root and restart them: {}",
                podman::setup_command()
            ));
        }
        if !self.resolved && !has(RESOLVED) {
            notes.push(
                "systemd-resolved is not running, so its programs cannot resolve names in the cluster's domain; install or \
                 start it and run this again"
                    .to_owned(),
            );
        }
        notes.into_iter().map(|note| format!("{}: {note}", self.name)).collect()
    }

    /// Whether the reverse proxy can run. If the HAProxy binary is missing, its Docker image is used.
    pub fn can_proxy(&self) -> bool {
        self.haproxy || self.docker
    }

    pub(super) fn is_server(&self) -> bool {
        self.unit.as_ref().is_some_and(|unit| unit.contains("-bootstrap-expect"))
    }
}

fn own_cluster(members: &str, hostname: &str) -> Option<ClusterId> {
    let members: Vec<serde_json::Value> = serde_json::from_str(members).ok()?;
    let own = members.iter().find(|member| member["name"] == hostname)?;
    own["tags"]["cluster"].as_str()?.parse().ok()
}

fn living_members(members: &str) -> Vec<MemberView> {
    let members: Vec<serde_json::Value> = serde_json::from_str(members).unwrap_or_default();
    let alive = members.iter().filter(|member| member["status"] == "alive");
    let seen = |member: &serde_json::Value| {
        let address: SocketAddr = member["address"].as_str()?.parse().ok()?;
        Some(MemberView { hostname: member["name"].as_str()?.to_owned(), address: address.ip() })
    };
    alive.filter_map(seen).collect()
}

fn remembered_cluster(birth: &str) -> Option<ClusterId> {
    let record: serde_json::Value = serde_json::from_str(birth).ok()?;
    let born = record["born"].as_bool().unwrap_or(false).then(|| record["accepted"]["cluster_id"].as_str());
    record["cluster"].as_str().or(born.flatten())?.parse().ok()
}

/// The saved addresses. A damaged file counts as empty, as it does for the agent.
fn remembered_peers(peers: &str) -> Vec<IpAddr> {
    let record: serde_json::Value = serde_json::from_str(peers).unwrap_or_default();
    let list = record["data"].as_array().map(Vec::as_slice).unwrap_or_default();
    let address = |entry: &serde_json::Value| entry.as_str()?.parse::<SocketAddr>().ok();
    list.iter().filter_map(address).map(|address| address.ip()).collect()
}
