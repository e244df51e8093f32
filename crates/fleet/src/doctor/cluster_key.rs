//! What `doctor` remarks about the cluster key: who can read it, and who needs none. A cluster works without a key, so these are no
//! findings.

use corediscover_model::key_ring::{PlainText, RingState};

/// What the agent knows about its cluster's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gossip {
    /// The port of gossip.
    pub port: u16,
    /// The state of its ring; `None` without a key.
    pub ring: Option<RingState>,
    /// The living members that have no key.
    pub keyless: Vec<String>,
}

/// The facts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// What the agent knows; `None` if no agent answers.
    pub gossip: Option<Gossip>,
    /// The URL of an etcd that has the key and gave it to us without a password and a client certificate.
    pub open_etcd: Option<String>,
    /// Containers run on this machine, and it was set up from user-data.
    pub user_data: bool,
}

/// One sentence for each thing that an operator should know.
pub fn remarks(facts: &Facts) -> Vec<String> {
    let ring = facts.gossip.as_ref().and_then(|gossip| gossip.ring.as_ref());
    let of_gossip = facts.gossip.as_ref().and_then(gossip);
    let of_etcd = facts.open_etcd.as_ref().map(|url| {
        format!(
            "the etcd at {url} has the cluster's key and answers everybody who reaches it: give it users or client \
             certificates, then change the key with `corediscover keyring`"
        )
    });
    let has_secret = ring.is_some() || facts.open_etcd.is_some();
    let of_containers = (has_secret && facts.user_data).then(|| {
        "this machine was set up from user-data: in a cloud, containers can read it through the metadata service. A key or a \
         password for etcd in there is known to all of them, unless the firewall keeps them from that service"
            .to_owned()
    });
    of_gossip.into_iter().chain(of_etcd).chain(of_containers).collect()
}

fn gossip(gossip: &Gossip) -> Option<String> {
    let Some(ring) = &gossip.ring else {
        return Some(format!(
            "this cluster has no key: whoever reaches port {} of a machine can join it. `corediscover keygen` makes a key, and \
             agents take it from a file (`-encrypt-file FILE`), one machine after the other",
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
            "machines without the cluster's key are served until all have it; without it: {keyless}"
        )),
        PlainText::Allowed => Some(format!(
            "machines without the cluster's key are served until `corediscover keyring -plain-text refuse`; without it: {keyless}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use corediscover_model::cluster_key::ClusterKey;
    use corediscover_model::key_ring::KeyRing;

    use super::{Facts, Gossip, remarks};

    fn told(ring: Option<&KeyRing>, keyless: &[&str]) -> Facts {
        let keyless = keyless.iter().map(|name| (*name).to_owned()).collect();
        let gossip = Gossip { port: 8301, ring: ring.map(KeyRing::state), keyless };
        Facts { gossip: Some(gossip), ..Facts::default() }
    }

    #[test]
    fn a_cluster_without_a_key_is_named_and_one_that_keeps_its_key_is_not() {
        let key = ClusterKey::new(&[7; 32]).unwrap();
        assert_eq!(remarks(&Facts::default()), Vec::<String>::new(), "no agent answers");
        assert!(remarks(&told(None, &[]))[0].contains("port 8301"));
        let whole = KeyRing::new(key.clone());
        assert_eq!(remarks(&told(Some(&whole), &[])), Vec::<String>::new());
        let said = remarks(&told(Some(&KeyRing::for_moving(key)), &["n2", "n3"]));
        assert!(said[0].ends_with("until all have it; without it: n2, n3"), "{said:?}");
    }

    #[test]
    fn whoever_else_can_read_the_key_is_named() {
        let ring = KeyRing::new(ClusterKey::new(&[7; 32]).unwrap());
        let open = Some("http://10.0.0.1:2379".to_owned());
        let said = remarks(&Facts { open_etcd: open, user_data: true, ..told(Some(&ring), &[]) });
        assert_eq!(said.len(), 2, "{said:?}");
        assert!(said[0].starts_with("the etcd at http://10.0.0.1:2379 has the cluster's key"), "{said:?}");
        assert!(said[1].contains("metadata service"), "{said:?}");
        assert_eq!(
            remarks(&Facts { user_data: true, ..told(None, &[]) }).len(),
            1,
            "there is nothing to read"
        );
    }
}
