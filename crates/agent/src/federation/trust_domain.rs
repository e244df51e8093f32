//! Gives the services of a primary datacenter and of its secondaries one trust domain.
//!
//! Each datacenter keeps its own CA and key. The leader of a secondary has the primary sign the public key, and stores
//! the result as an intermediate. The secondary then signs certificates without the primary.

use std::time::Duration;

use corediscover_agent_core::federation::Failure;
use corediscover_agent_core::federation::messages::{CaRequest, Call, Outcome, Reply};
use corediscover_agent_core::handle::{AgentHandle, ReadMode, Topic};
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::state::tables::acl::AclReplication;
use corediscover_catalog::state::tables::cluster_ca::{CaRoot, ClusterCa, Intermediate, SetClusterCa};
use corediscover_catalog::state::tables::datacenters::Datacenters;
use corediscover_catalog::state::{Catalog, Command, Listed as _, TableCommand};
use corediscover_host::tls::cluster_ca::{new_root, permits_intermediate, public_key_of, sign_intermediate};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::tasks::leader::while_leading;

/// How often a secondary checks whether the primary has a new root.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// The first attempts usually precede the connection to the primary, so they are not logged.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);
const REQUIREMENTS: &str = "the primary must be reachable and have a CA, and both datacenters need protocol 10; \
    with ACLs, also run `corediscover acl set-agent-token replication -` in this datacenter";

/// Keeps the intermediate up to date while this agent is the leader.
pub(super) async fn run(agent: AgentHandle, leading: watch::Receiver<bool>) -> anyhow::Result<()> {
    while_leading(leading, || lead(&agent)).await
}

async fn lead(agent: &AgentHandle) -> ! {
    let mut ca = agent.replica.watch(Topic::Table(ClusterCa::NAME));
    let mut datacenters = agent.replica.watch(Topic::Table(Datacenters::NAME));
    let (mut backoff, mut logged) = (RETRY_FIRST, String::new());
    loop {
        let delay = if let Err(error) = Box::pin(update(agent)).await {
            let error = format!("{error:#}");
            if backoff == RETRY_MAX && error != logged {
                tracing::warn!(
                    hint = REQUIREMENTS,
                    "cannot update the CA from the primary datacenter: {error}"
                );
                logged = error;
            }
            backoff = RETRY_MAX.min(backoff * 2);
            backoff
        } else {
            (backoff, logged) = (RETRY_FIRST, String::new());
            CHECK_INTERVAL
        };
        tokio::select! {
            biased;
            () = ca.changed() => {}
            () = datacenters.changed() => backoff = RETRY_FIRST,
            () = sleep(delay) => {}
        }
    }
}

/// Obtains or renews the intermediate of a secondary, and removes that of a datacenter that has become independent.
async fn update(agent: &AgentHandle) -> anyhow::Result<()> {
    let catalog = agent.replica.snapshot();
    let ca = catalog.table::<ClusterCa>();
    let Some(root) = ca.root.as_deref() else { return Ok(()) };
    let Some(primary) = &catalog.table::<Datacenters>().primary else {
        if root.intermediate.is_some() {
            store(agent, &catalog, CaRoot { intermediate: None, ..root.clone() }).await?;
            tracing::info!("this datacenter has no primary, so its services use its own trust domain again");
        }
        return Ok(());
    };
    // The write would raise the protocol version, which ends the period in which an upgrade can be rolled back.
    anyhow::ensure!(
        catalog.protocol() >= Intermediate::PROTOCOL,
        "this datacenter switches to protocol {} one hour after its last server was upgraded",
        Intermediate::PROTOCOL
    );
    let now = jiff::Timestamp::now().as_second();
    let current = root.intermediate.as_deref().filter(|current| !current.certificate.is_half_expired(now));
    let request = CaRequest {
        token: catalog.table::<AclReplication>().token.clone(),
        name: root.trust_domain.clone(),
        public_key: public_key_of(&ca.key)?.into(),
        known: current.map(|current| current.root.id.clone()),
    };
    match agent.federation.call(primary, Call::SignCa(Box::new(request))).await? {
        Reply::Unchanged => Ok(()),
        Reply::Intermediate(intermediate) => {
            store(agent, &catalog, CaRoot { intermediate: Some(intermediate), ..root.clone() }).await?;
            tracing::info!("{primary} has signed the CA of this datacenter");
            Ok(())
        }
        _ => Err(Failure::unexpected().into()),
    }
}

/// Replaces the root, unless the CA has changed since `catalog`.
async fn store(agent: &AgentHandle, catalog: &Catalog, root: CaRoot) -> Result<(), Failure> {
    let ca = ClusterCa { root: Some(root.into()), key: catalog.table::<ClusterCa>().key.clone() };
    let command = SetClusterCa { ca: Box::new(ca), if_index: catalog.table_index::<ClusterCa>() };
    let command = Command::Table(TableCommand::ClusterCa(command));
    agent.consensus.propose(command).await.map(drop).map_err(Failure::other)
}

/// Serves a secondary's request in the primary. An intermediate can sign for any service, so it needs `acl:write`.
pub(super) async fn sign(agent: &AgentHandle, request: CaRequest) -> Outcome {
    agent.consensus.barrier(ReadMode::Default).await.map_err(Failure::other)?;
    if agent.acl.is_in_force() {
        let caller = agent.acl.remote_caller(request.token).await;
        caller.and_then(|caller| caller.check(Resource::Acl, Access::Write)).map_err(Failure::other)?;
    }
    let (own, catalog) = (&agent.identity.datacenter, agent.replica.snapshot());
    if let Some(primary) = &catalog.table::<Datacenters>().primary {
        return Err(Failure::Other(format!("{own} is itself a secondary of {primary}")));
    }
    let ca = catalog.table::<ClusterCa>();
    let Some(root) = ca.root.as_deref() else {
        return Err(Failure::Other(format!(
            "{own} has no CA; set `connect {{ enabled = true }}` on its servers"
        )));
    };
    if request.known.as_ref() == Some(&root.id) {
        return Ok(Reply::Unchanged);
    }
    if !permits_intermediate(root).map_err(Failure::other)? {
        // The key and the name stay the same, so all certificates remain valid. The secondary repeats its request.
        let renewed = new_root(&ca.key, root.trust_domain.clone(), root.leaf_ttl).map_err(Failure::other)?;
        store(agent, &catalog, renewed).await?;
        return Err(Failure::Other(format!(
            "{own} is renewing its root, which did not permit intermediates"
        )));
    }
    let intermediate = sign_intermediate(ca, &request.name, &request.public_key).map_err(Failure::other)?;
    tracing::info!("signed the CA of a secondary datacenter");
    Ok(Reply::Intermediate(Box::new(intermediate)))
}

#[cfg(test)]
mod tests {
    use corediscover_agent_core::codec::{decode, encode};
    use corediscover_catalog::state::tables::cluster_ca::{SigningRequest, Subject};
    use corediscover_host::files::{MODE_PRIVATE, write_atomic};
    use corediscover_host::tls::cluster_ca::{new_key, sign as sign_leaf};
    use corediscover_raft::rpc::fixtures::recorded_by;

    use super::*;

    const FIXTURE: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/protocol-10/intermediate-ca");

    fn new_ca(trust_domain: &str) -> ClusterCa {
        let key = new_key().unwrap().private;
        let root = new_root(&key, trust_domain.to_owned(), Duration::from_hours(72)).unwrap();
        ClusterCa { root: Some(root.into()), key }
    }

    fn new_exchange() -> (Call, Reply, Command) {
        let (mut ca, name) = (new_ca("two.consul"), "two.consul".to_owned());
        let public_key = public_key_of(&ca.key).unwrap();
        let intermediate = Box::new(sign_intermediate(&new_ca("one.consul"), &name, &public_key).unwrap());
        std::sync::Arc::make_mut(ca.root.as_mut().unwrap()).intermediate = Some(intermediate.clone());
        let request = CaRequest { token: "token".into(), name, public_key: public_key.into(), known: None };
        let command =
            SetClusterCa { ca: Box::new(ca), if_index: Catalog::default().table_index::<ClusterCa>() };
        let command = Command::Table(TableCommand::ClusterCa(command));
        (Call::SignCa(Box::new(request)), Reply::Intermediate(intermediate), command)
    }

    #[test]
    fn intermediate_keeps_the_format_of_protocol_10_and_applies_only_to_services() {
        let path = std::path::Path::new(FIXTURE);
        if std::env::var_os("UPDATE_EXPECT").is_some() && !path.exists() {
            write_atomic(path, &encode(&new_exchange()).unwrap(), MODE_PRIVATE).unwrap();
        }
        let bytes = recorded_by(10, "intermediate-ca");
        let exchange: (Call, Reply, Command) = decode(&bytes).unwrap();
        assert_eq!((encode(&exchange).unwrap(), exchange.2.protocol()), (bytes, 10));
        let mut catalog = Catalog::default();
        catalog.apply(1, &Command::Protocol { number: 10 });
        catalog.apply(2, &exchange.2).result.unwrap();
        for (subject, prefix, certificates) in [
            (Subject::Service("web".to_owned()), "spiffe://one.consul/", 2),
            (Subject::Agent("c1".to_owned()), "spiffe://two.consul/", 1),
        ] {
            let request = SigningRequest {
                subject,
                datacenter: "dc2".to_owned(),
                dns_names: Vec::new(),
                addresses: Vec::new(),
                public_key: new_key().unwrap().public.into(),
            };
            let signed = sign_leaf(catalog.table(), &request).unwrap();
            assert!(signed.uri.starts_with(prefix), "{}", signed.uri);
            assert_eq!(signed.pem.matches("BEGIN CERTIFICATE").count(), certificates);
        }
    }

    #[test]
    fn root_of_release_0_3_must_be_renewed_before_it_signs_an_intermediate() {
        let old = Catalog::from_bytes(&recorded_by(7, "catalog")).unwrap();
        assert!(!permits_intermediate(old.table::<ClusterCa>().root.as_ref().unwrap()).unwrap());
        assert!(permits_intermediate(&new_ca("one.consul").root.unwrap()).unwrap());
    }
}
