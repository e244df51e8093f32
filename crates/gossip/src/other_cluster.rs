//! Builds hints for the operator of an agent that tried to join a different cluster. Two clusters cannot be
//! merged, so machines have to move from one to the other. A hint never suggests discarding the data of a
//! cluster that has other members.

use std::net::SocketAddr;

use corediscover_base::count::counted;
use corediscover_base::key_ring::RingState;
use corediscover_base::shell::quote;

use crate::{Locked, OtherCluster};

/// The value for `operator reset --encrypt` if the target cluster has no key.
pub const NO_KEY: &str = "none";
/// The hint for a machine that may not move on its own; see [`may_move`].
const KEEP_ONE: &str = "decide which cluster to keep, and move the other cluster's machines to it one at a \
    time. Before you move the last one, save that cluster's KV entries with `corediscover operator export`";

/// How this machine's agent is run. Needed to build the command that moves it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// The command that runs this binary.
    pub program: String,
    /// The agent's data directory; `None` if it keeps its state in memory.
    pub data_dir: Option<String>,
    /// The agent's systemd unit; `None` if the agent was not started by systemd.
    pub unit: Option<String>,
    /// Whether the unit has `--etcd`, which must then name the other cluster's etcd.
    pub has_etcd: bool,
}

/// A machine may move only if it is the sole member of its cluster, and only to a larger cluster.
fn may_move(other: &OtherCluster) -> bool {
    other.own_members <= 1 && other.members > 1
}

/// The command that exports KV entries and services. The file name contains the cluster's id, so that no
/// earlier export is overwritten.
fn export(other: &OtherCluster, program: &str) -> String {
    let id: String = other.own.chars().take_while(char::is_ascii_alphanumeric).collect();
    format!("{program} operator export ~/corediscover-{id}.json")
}

/// The command that resets this machine, so that it joins the other cluster as a new machine, with that
/// cluster's key. Its old data stays on disk.
fn reset(address: SocketAddr, encrypt: Option<&str>, program: &str, data_dir: &str) -> String {
    let data_dir = quote(data_dir);
    let encrypt = encrypt.map_or_default(|key| format!(" --encrypt {key}"));
    format!("{program} operator reset --data-dir {data_dir} --keep-services --join {address}{encrypt}")
}

/// The value for `operator reset --encrypt` that lets this machine join another cluster that it has
/// contacted. `theirs` is that cluster's keyring and `ours` is this machine's. Returns `None` if this machine
/// has no keyring, which means that neither side has a key, or that the other cluster hands its key to agents
/// that join without one.
pub fn key_there(theirs: Option<&RingState>, ours: Option<&RingState>) -> Option<String> {
    let ours = ours?;
    let common = theirs.and_then(|theirs| theirs.ids().iter().find(|id| ours.has(**id)));
    Some(common.map_or_else(|| NO_KEY.to_owned(), ToString::to_string))
}

/// The shell command that moves this machine to the other cluster. The command does not reset the machine if
/// the export fails. Returns `None` if the machine must not move, or if the agent has no data directory or no
/// systemd unit.
pub fn moving_command(other: &OtherCluster, place: &Place) -> Option<String> {
    let (data_dir, unit) = (place.data_dir.as_ref()?, quote(place.unit.as_ref()?));
    let reset = reset(other.address, other.encrypt.as_deref(), &place.program, data_dir);
    let export = export(other, &place.program);
    let (edit, comment) = if place.has_etcd {
        (
            format!("systemctl edit --full {unit} && "),
            " # in the editor, set --etcd to the other cluster's etcd",
        )
    } else {
        Default::default()
    };
    may_move(other).then(|| {
        format!("{export} && {edit}systemctl stop {unit} && {reset}; systemctl start {unit}{comment}")
    })
}

/// The hint for an operator whose join was rejected.
pub fn advice(other: &OtherCluster, place: &Place) -> String {
    if !may_move(other) {
        return KEEP_ONE.to_owned();
    }
    let how = "to export this machine's KV entries and services to a file and move it to that cluster";
    match (moving_command(other, place), &place.data_dir) {
        (Some(command), _) => format!("{how}: {command}"),
        (None, Some(data_dir)) => format!(
            "{how}: `{}`, stop the agent, `{}`, and start it again",
            export(other, &place.program),
            reset(other.address, other.encrypt.as_deref(), &place.program, data_dir)
        ),
        // Without a data directory, the agent starts as a new machine every time, so no reset is needed.
        (None, None) => format!(
            "{how}: `{}`, and start the agent again with --join {}",
            export(other, &place.program),
            other.address
        ),
    }
}

/// The hint for an operator whose join was rejected because the encryption keys differ. Nothing is known
/// about the other cluster yet, so the hint only prepares a second join attempt, which can then compare the
/// two clusters. `has_key` is true if this agent has a key. The suggested commands never put a key on the
/// command line.
pub fn advice_on_keys(locked: &Locked, has_key: bool, place: &Place) -> String {
    let Place { program, data_dir, unit, .. } = place;
    let (address, host) = (locked.address, locked.address.ip());
    let is_ours = locked.own.is_some() && locked.cluster == locked.own;
    let print = format!("ssh {host} {program} keyring --print");
    let give = format!("{program} keyring --print | ssh {host} {program} keyring --begin -");
    if locked.own_members > 1 && !is_ours {
        return match (&locked.cluster, locked.has_key) {
            (Some(_), _) => KEEP_ONE.to_owned(),
            // Clients do not reveal their cluster id to unauthenticated peers.
            (None, true) => format!(
                "if this machine belongs to that cluster and missed a key change while offline, install the new key: {print} | \
                 {program} keyring --install -. Otherwise {KEEP_ONE}"
            ),
            (None, false) => {
                format!(
                    "if that machine belongs to this cluster, give it the key: {give}. Otherwise {KEEP_ONE}"
                )
            }
        };
    }
    match (locked.has_key, &locked.own) {
        (true, Some(_)) => {
            let take = if has_key { "--install" } else { "--begin" };
            format!(
                "to compare the clusters or move this machine, install the other cluster's key here \
                 and join again: {print} | \
                 {program} keyring {take} - && {program} join {address}"
            )
        }
        // This machine has no cluster yet, so it can be reset without losing data or spreading a different key.
        (there_is_one, None) => {
            let (fetch, key) = if there_is_one {
                (format!("(umask 077; {print} >cluster-key) && "), "@cluster-key")
            } else {
                (String::new(), NO_KEY)
            };
            match (data_dir, unit) {
                (Some(data_dir), Some(unit)) => {
                    let (reset, unit) = (reset(address, Some(key), program, data_dir), quote(unit));
                    format!("to join: {fetch}systemctl stop {unit} && {reset}; systemctl start {unit}")
                }
                _ if there_is_one => format!(
                    "fetch the key with `{print} >cluster-key`, and start the agent again with --encrypt-file cluster-key"
                ),
                _ => "start the agent again without a key".to_owned(),
            }
        }
        (false, _) if is_ours => format!("to give that machine the cluster's key: {give}"),
        (false, _) => format!(
            "to compare the clusters or move this machine, allow unencrypted traffic here \
             and join again: {program} \
             keyring --plain-text allow && {program} join {address}"
        ),
    }
}

/// Describes the problem for `status` and `doctor`.
pub fn symptom(other: &OtherCluster) -> String {
    let OtherCluster { address, cluster, members, own, own_members, .. } = other;
    format!(
        "this agent is configured to join {address}, which is in another cluster: {cluster} with {}; \
         its own cluster is {own} with {}",
        counted(*members, "member"),
        counted(*own_members, "member")
    )
}

#[cfg(test)]
mod tests {
    use corediscover_base::cluster_key::ClusterKey;
    use corediscover_base::key_ring::KeyRing;

    use super::{Place, advice, advice_on_keys, key_there, moving_command};
    use crate::{Locked, OtherCluster};

    fn other(members: usize, own_members: usize) -> OtherCluster {
        OtherCluster {
            address: "10.0.0.3:8301".parse().unwrap(),
            cluster: "b0000000-0000-4000-8000-000000000000".to_owned(),
            members,
            servers: Vec::new(),
            own: "a0000000-0000-4000-8000-000000000000".to_owned(),
            own_members,
            encrypt: None,
        }
    }

    fn place() -> Place {
        Place {
            program: "/opt/bin/corediscover".to_owned(),
            data_dir: Some("/var/lib/corediscover".to_owned()),
            unit: Some("corediscover-agent.service".to_owned()),
            has_etcd: false,
        }
    }

    #[test]
    fn only_a_lone_machine_gets_a_command_to_export_and_move() {
        let command = moving_command(&other(3, 1), &place()).unwrap();
        assert_eq!(
            command,
            "/opt/bin/corediscover operator export ~/corediscover-a0000000.json && systemctl stop \
             corediscover-agent.service && /opt/bin/corediscover operator reset --data-dir /var/lib/corediscover \
             --keep-services --join 10.0.0.3:8301; systemctl start corediscover-agent.service"
        );
        for (members, own_members) in [(1, 3), (3, 3), (1, 1), (5, 2)] {
            let other = other(members, own_members);
            assert_eq!(moving_command(&other, &place()), None, "{members} {own_members}");
            let text = advice(&other, &place());
            assert!(!text.contains("reset") && !text.contains("rm "), "{text}");
        }
    }

    #[test]
    fn move_command_names_the_target_key_by_id_only() {
        let key = |byte| ClusterKey::new(&[byte; 32]).unwrap();
        let (mut ours, theirs) = (KeyRing::new(key(1)), KeyRing::new(key(2)));
        assert_eq!(key_there(None, None), None);
        assert_eq!(key_there(Some(&theirs.state()), None), None);
        assert_eq!(key_there(None, Some(&ours.state())).as_deref(), Some("none"));
        ours.install(key(2)).unwrap();
        let encrypt = key_there(Some(&theirs.state()), Some(&ours.state()));
        assert_eq!(encrypt, Some(key(2).id().to_string()));
        let command = moving_command(&OtherCluster { encrypt, ..other(3, 1) }, &place()).unwrap();
        assert!(command.contains(&format!(" --join 10.0.0.3:8301 --encrypt {}; ", key(2).id())), "{command}");
        assert!(!command.contains(&key(2).to_base64()), "{command}");
    }

    #[test]
    fn key_mismatch_hint_depends_on_cluster_size_and_known_keys() {
        let own = Some("a0000000-0000-4000-8000-000000000000".to_owned());
        let address = "10.0.0.3:8301".parse().unwrap();
        let locked = Locked { address, has_key: true, cluster: None, own: own.clone(), own_members: 1 };
        let hint = |locked: &Locked, has_key| advice_on_keys(locked, has_key, &place());
        let print = "ssh 10.0.0.3 /opt/bin/corediscover keyring --print";
        for (has_key, take) in [(true, "--install"), (false, "--begin")] {
            let command = format!(
                ": {print} | /opt/bin/corediscover keyring {take} - && /opt/bin/corediscover join 10.0.0.3:8301"
            );
            let hint = hint(&locked, has_key);
            assert!(hint.ends_with(&command) && !hint.contains("reset"), "{hint}");
        }
        let keyless = hint(&Locked { has_key: false, ..locked.clone() }, true);
        assert!(keyless.contains("keyring --plain-text allow && "), "{keyless}");
        let new = hint(&Locked { own: None, ..locked.clone() }, true);
        assert!(new.contains(" --join 10.0.0.3:8301 --encrypt @cluster-key; systemctl start "), "{new}");
        let new = hint(&Locked { own: None, has_key: false, ..locked.clone() }, true);
        assert!(new.starts_with("to join: systemctl stop ") && new.contains(" --encrypt none; "), "{new}");
        let several = Locked { own_members: 3, ..locked };
        let unknown = hint(&several, true);
        assert!(
            unknown.starts_with("if this machine belongs ") && unknown.contains("Otherwise decide which"),
            "{unknown}"
        );
        let other = Locked { cluster: Some("b0000000".to_owned()), ..several.clone() };
        assert!(!hint(&other, true).contains("keyring"), "the others would have to take the key too");
        let same = Locked { cluster: own, ..several };
        assert!(hint(&same, true).contains(" --install - "), "the machine missed a key rotation");
    }

    #[test]
    fn a_unit_with_etcd_is_edited_before_its_machine_moves() {
        let command = moving_command(&other(3, 1), &Place { has_etcd: true, ..place() }).unwrap();
        let steps = [
            "operator export",
            "systemctl edit --full",
            "systemctl stop",
            "operator reset",
            "systemctl start",
        ];
        let found: Vec<usize> = steps.iter().map(|step| command.find(step).unwrap()).collect();
        assert!(found.is_sorted() && command.contains(" # in the editor, set --etcd to "), "{command}");
    }

    #[test]
    fn without_a_unit_the_hint_says_to_stop_the_agent() {
        let place = Place { unit: None, ..place() };
        let hint = advice(&other(3, 1), &place);
        assert!(
            hint.contains("stop the agent, `/opt/bin/corediscover operator reset --data-dir /var/lib/"),
            "{hint}"
        );
        let hint = advice(&other(3, 1), &Place { data_dir: None, ..place.clone() });
        assert!(hint.ends_with("start the agent again with --join 10.0.0.3:8301"), "{hint}");
    }
}
