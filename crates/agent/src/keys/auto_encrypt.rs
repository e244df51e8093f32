//! `auto_encrypt`: a client obtains and renews its certificate, and a server authorizes those requests.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_agent_config::{Connect, Settings};
use corediscover_agent_core::handle::{AgentHandle, ClusterKeys, Topic};
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{Access, Resource};
use corediscover_catalog::state::Listed as _;
use corediscover_catalog::state::tables::cluster_ca::{
    ClusterCa, SignedCertificate, SigningRequest, Subject,
};
use corediscover_catalog::sync::servers::ServerMember;
use corediscover_gossip::MemberStatus;
use corediscover_host::hint::fault;
use corediscover_host::tasks::Spawner;
use corediscover_host::tls::cluster_ca::{new_key, renewal_delay};
use corediscover_raft::rpc::enrollment::{Enrollment, Issuer, enroll};
use corediscover_raft::rpc::{Encryption, Identity};
use futures_util::future::BoxFuture;
use rand::seq::IteratorRandom as _;
use tokio::time::{Instant, sleep, sleep_until};

const RETRY_FIRST: Duration = Duration::from_millis(256);
/// The maximum backoff, and the interval at which a client checks whether servers reject its certificate.
const RETRY_MAX: Duration = Duration::from_millis(4096);

/// Starts the tasks that the settings enable.
pub(crate) fn start(
    settings: &Settings,
    agent: &AgentHandle,
    identity: Arc<Identity>,
    encryption: &Encryption,
    spawner: &Spawner,
) -> anyhow::Result<()> {
    if settings.connect.issues_certificates {
        if agent.keys.current().ring.is_none() && !agent.acl.denies_by_default() {
            tracing::warn!(
                "auto_encrypt.allow_tls gives a member's certificate to anyone who can reach this server; set a cluster \
                 key with `encrypt`, or remove the setting"
            );
        }
        let server = Arc::new(CertificateServer { agent: agent.clone() });
        encryption.set_issuer(Arc::downgrade(&server) as _);
        spawner.start_cancellable("auto_encrypt server", server.follow_root(encryption.clone()));
    }
    if settings.connect.requests_certificate {
        check_client(settings, &agent.keys)?;
        let (agent, encryption, settings) = (agent.clone(), encryption.clone(), settings.connect.clone());
        spawner.start_cancellable(
            "auto_encrypt client",
            CertificateClient { agent, identity, encryption, settings }.run(),
        );
    }
    Ok(())
}

/// Fails if a client could not authenticate the server from which it requests its certificate.
pub(crate) fn check_client(settings: &Settings, keys: &ClusterKeys) -> anyhow::Result<()> {
    if keys.current().ring.is_none() && !settings.tls.rpc.as_ref().is_some_and(|rpc| rpc.verify_outgoing) {
        return Err(fault(
            "auto_encrypt.tls is set, but this agent has no means to authenticate the servers",
            "set ca_file to the CA that signs the servers' certificates, or set the cluster key with `encrypt`",
        ));
    }
    Ok(())
}

struct CertificateServer {
    agent: AgentHandle,
}

impl CertificateServer {
    /// Makes the RPC listener accept the certificates of the current CA.
    async fn follow_root(self: Arc<Self>, encryption: Encryption) -> anyhow::Result<()> {
        let mut table = self.agent.replica.watch(Topic::Table(ClusterCa::NAME));
        loop {
            if let Some(root) = &self.agent.replica.load().table::<ClusterCa>().root
                && let Err(error) = encryption.automatic().set_root(&root.certificate.pem)
            {
                tracing::error!("cannot verify clients with the cluster CA: {error:#}");
            }
            table.changed().await;
        }
    }

    async fn authorize(
        &self,
        Enrollment { token, request }: &Enrollment,
        has_key: bool,
    ) -> anyhow::Result<()> {
        let Subject::Agent(node) = &request.subject else {
            anyhow::bail!("only agents can request a certificate here")
        };
        self.agent.acl.await_cluster_policy().await?;
        // An empty token would select this server's default token.
        let token = if token.is_empty() { Secret::ANONYMOUS.into() } else { token.clone() };
        let advice = || format!("set acl.tokens.agent to a token with `node:write` for {node:?}");
        let caller = self.agent.acl.caller(token).await.with_context(advice)?;
        caller.check(Resource::Node(node), Access::Write).with_context(advice)?;
        // Members are trusted completely. Without a cluster key, the certificate alone would make its holder one.
        anyhow::ensure!(
            has_key || caller.allows(Resource::Acl, Access::Write),
            "with ACLs, auto_encrypt needs a cluster key; set `encrypt` on all agents"
        );
        Ok(())
    }
}

impl Issuer for CertificateServer {
    fn issue(
        &self,
        enrollment: Enrollment,
        has_key: bool,
    ) -> BoxFuture<'_, Result<SignedCertificate, String>> {
        Box::pin(async move {
            self.authorize(&enrollment, has_key).await.map_err(|error| format!("{error:#}"))?;
            if self.agent.replica.load().table::<ClusterCa>().root.is_none() {
                return Err("the cluster has no CA yet; set auto_encrypt.allow_tls on all servers".to_owned());
            }
            // Every server has the key, so a client can also start while there is no leader.
            let catalog = self.agent.replica.snapshot();
            corediscover_host::tls::cluster_ca::sign(catalog.table(), &enrollment.request)
                .map_err(|error| format!("{error:#}"))
        })
    }
}

struct CertificateClient {
    agent: AgentHandle,
    identity: Arc<Identity>,
    encryption: Encryption,
    settings: Connect,
}

impl CertificateClient {
    async fn run(self) -> anyhow::Result<()> {
        loop {
            let due = self.obtain().await;
            let rejections = self.encryption.rejections();
            rejections.clear();
            // Servers reject the certificate after a snapshot has replaced the CA, or after this machine was suspended.
            while Instant::now() < due && rejections.recent().is_empty() {
                sleep_until(due.min(Instant::now() + RETRY_MAX)).await;
            }
        }
    }

    /// Retries until a server issues a certificate, and returns the time for its renewal.
    async fn obtain(&self) -> Instant {
        let (mut backoff, mut logged) = (RETRY_FIRST, String::new());
        loop {
            match self.request().await.map_err(|error| format!("{error:#}")) {
                Ok(certificate) => {
                    tracing::info!(valid_for = ?certificate.lifetime, "auto_encrypt: obtained a certificate");
                    return Instant::now() + renewal_delay(&certificate);
                }
                // The first attempt usually precedes the join.
                Err(error) if error == logged || backoff == RETRY_FIRST => {}
                Err(error) => {
                    tracing::warn!("auto_encrypt: cannot obtain a certificate, retrying: {error}");
                    logged = error;
                }
            }
            sleep(backoff).await;
            backoff = RETRY_MAX.min(backoff * 2);
        }
    }

    async fn request(&self) -> anyhow::Result<SignedCertificate> {
        let members = self.agent.members.members();
        let servers = members.servers().filter_map(ServerMember::of);
        let server = servers.filter(|server| server.status == MemberStatus::Alive).choose(&mut rand::rng());
        let server = server.context("gossip has not found a server")?;
        let (key, own) = (new_key()?, &self.agent.identity);
        let request = SigningRequest {
            subject: Subject::Agent(own.node_name.clone()),
            datacenter: own.datacenter.clone(),
            dns_names: [&["localhost".to_owned()], &self.settings.dns_san[..]].concat(),
            addresses: [&[Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()], &self.settings.ip_san[..]]
                .concat(),
            public_key: key.public.into(),
        };
        let enrollment = Enrollment { token: self.agent.acl.agent_token(), request };
        let certificate = enroll(server.address, &self.identity, &enrollment).await?;
        self.encryption.automatic().set_certificate(&certificate.pem, &key.private)?;
        Ok(certificate)
    }
}
