//! Notes from `doctor` on who can read the cluster key and who can join without it. They are not findings,
//! because a cluster works without a key.

use corediscover_base::key_ring::{PlainText, RingState};

/// The agent's view of gossip encryption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gossip {
    /// The gossip port.
    pub port: u16,
    /// The state of the agent's keyring; `None` without a key.
    pub ring: Option<RingState>,
    /// Live members that have no key.
    pub keyless: Vec<String>,
}

/// Inputs to [`remarks`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// The agent's view; `None` if no agent responds.
    pub gossip: Option<Gossip>,
    /// The URL of an etcd that returned the key without requiring a password or client certificate.
    pub open_etcd: Option<String>,
    /// Whether this machine runs containers and was set up from user-data.
    pub user_data: bool,
}

/// Returns the notes for the operator.
pub fn remarks(facts: &Facts) -> Vec<String> {
    let ring = facts.gossip.as_ref().and_then(|gossip| gossip.ring.as_ref());
    let of_gossip = facts.gossip.as_ref().and_then(gossip);
    let of_etcd = facts.open_etcd.as_ref().map(|url| {
        format!(
            "the etcd at {url} has the cluster's key and serves it to anyone who can connect: enable etcd users \
             or client certificates, then rotate the key with `corediscover keyring`"
        )
    });
    let has_secret = ring.is_some() || facts.open_etcd.is_some();
    let of_containers = (has_secret && facts.user_data).then(|| {
        "this machine was set up from user-data: in a cloud, containers can read user-data from the metadata \
         service. Unless a firewall blocks that service, every container can read any key or etcd password in it"
            .to_owned()
    });
    of_gossip.into_iter().chain(of_etcd).chain(of_containers).collect()
}

fn gossip(gossip: &Gossip) -> Option<String> {
    let Some(ring) = &gossip.ring else {
        return Some(format!(
            "this cluster has no key: anyone who can reach port {} of a machine can join. Create a key with \
             `corediscover keygen` and pass it to the agents with `--encrypt-file FILE`, one machine at a time",
            gossip.port
        ));
    };
    let keyless = match &gossip.keyless[..] {
        [] => "none at present".to_owned(),
        names => names.join(", "),
    };
    match ring.plain() {
        PlainText::Refused => None,
        PlainText::Ending => Some(format!(
            "machines without the cluster's key are accepted until all machines have it. These machines lack the \
             key: {keyless}"
        )),
        PlainText::Allowed => Some(format!(
            "machines without the cluster's key are accepted until you run `corediscover keyring --plain-text \
             refuse`. These machines lack the key: {keyless}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use corediscover_base::cluster_key::ClusterKey;
    use corediscover_base::key_ring::KeyRing;

    use super::{Facts, Gossip, remarks};

    fn facts_with(ring: Option<&KeyRing>, keyless: &[&str]) -> Facts {
        let keyless = keyless.iter().map(|name| (*name).to_owned()).collect();
        let gossip = Gossip { port: 8301, ring: ring.map(KeyRing::state), keyless };
        Facts { gossip: Some(gossip), ..Facts::default() }
    }

    #[test]
    fn notes_missing_key_but_not_enforced_key() {
        let key = ClusterKey::new(&[7; 32]).unwrap();
        assert_eq!(remarks(&Facts::default()), Vec::<String>::new(), "no agent responds");
        assert!(remarks(&facts_with(None, &[]))[0].contains("port 8301"));
        let whole = KeyRing::new(key.clone());
        assert_eq!(remarks(&facts_with(Some(&whole), &[])), Vec::<String>::new());
        let notes = remarks(&facts_with(Some(&KeyRing::for_moving(key)), &["n2", "n3"]));
        assert!(
            notes[0].ends_with("until all machines have it. These machines lack the key: n2, n3"),
            "{notes:?}"
        );
    }

    #[test]
    fn notes_key_exposure_through_etcd_and_user_data() {
        let ring = KeyRing::new(ClusterKey::new(&[7; 32]).unwrap());
        let open = Some("http://10.0.0.1:2379".to_owned());
        let notes = remarks(&Facts { open_etcd: open, user_data: true, ..facts_with(Some(&ring), &[]) });
        assert_eq!(notes.len(), 2, "{notes:?}");
        assert!(notes[0].starts_with("the etcd at http://10.0.0.1:2379 has the cluster's key"), "{notes:?}");
        assert!(notes[1].contains("metadata service"), "{notes:?}");
        assert_eq!(
            remarks(&Facts { user_data: true, ..facts_with(None, &[]) }).len(),
            1,
            "without a key, user-data holds no secret"
        );
    }
}
