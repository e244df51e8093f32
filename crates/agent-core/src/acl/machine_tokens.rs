//! The task that generates this machine's tokens, registers them, and replaces those that were deleted.
//!
//! It writes to the log once after each start, and after that only if a token is missing. It does not poll.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_base::names::uuid_text;
use corediscover_base::pace;
use corediscover_base::secret::TokenGroup;
use corediscover_catalog::acl::{Identity, MachineToken, SecurityMode};
use corediscover_catalog::state::tables::acl::{AclMachineCommand, AclQuery, MachineSecrets, TokenIds};
use corediscover_catalog::state::{Command, Reply, ServerQuery, TableCommand, key_of};
use corediscover_host::{agent_user, runtime};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::known::ResolvedToken;
use super::machine_files::{MachineFiles, Stored};
use super::resolve::now;
use super::security::TokenState;
use super::{Acl, Denied, Inner};
use crate::cluster::{ReadMode, ServerRead, Topic, Watch};

/// Bounds of the backoff after a failure.
const RETRY_FIRST: Duration = Duration::from_millis(128);
const RETRY_MAX: Duration = Duration::from_millis(4096);
/// Delay after each check of the tokens, per node. Every agent checks its tokens when a policy changes.
const PAUSE_PER_NODE: Duration = Duration::from_millis(5);

/// One agent's task.
pub struct MachineTokenTask {
    acl: Arc<Inner>,
    node_id: String,
    files: MachineFiles,
    /// `None` while the machine needs no tokens.
    stored: Option<Stored>,
}

impl MachineTokenTask {
    /// Loads the tokens, and makes root's token work before the agent serves its first request. Returns `None` if
    /// the agent has no data directory for them.
    pub fn open(acl: &Acl, node_id: &str, data_dir: Option<&Path>) -> anyhow::Result<Option<Self>> {
        let (Some(acl), Some(data_dir)) = (acl.0.clone(), data_dir) else { return Ok(None) };
        if let Err(error) = agent_user::record(data_dir) {
            tracing::warn!(
                "cannot record the agent's UID, so commands may not send it their tokens: {error:#}"
            );
        }
        let files = MachineFiles(data_dir.to_owned());
        // Tokens with another node id came with a copy of that machine's disk.
        let stored = files.load()?.filter(|stored| stored.secrets.node_id == node_id);
        if stored.is_some() {
            acl.security.set_state(TokenState::Changing);
        }
        let mut task = Self { acl, node_id: node_id.to_owned(), files, stored };
        if task.acl.state().mode() != SecurityMode::Off {
            let stored = task.current();
            for (kind, ids) in &stored.secrets.tokens {
                if let Some(identity) = stored.identities.get(kind).cloned() {
                    task.acl.known.lock().insert(
                        ids.secret.hash(),
                        Arc::new(ResolvedToken::unconfirmed(ids.secret.hash(), identity)),
                    );
                }
            }
            task.adopt(&stored);
            // A full disk must not stop the agent. The task writes the files later.
            if let Err(error) = task.files.save(&stored) {
                tracing::warn!("cannot save this machine's tokens: {error:#}");
            }
        }
        Ok(Some(task))
    }

    /// Runs until `stop` is cancelled.
    pub async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        stop.run_until_cancelled(Box::pin(self.follow())).await;
        Ok(())
    }

    async fn follow(&mut self) -> ! {
        let mut states = self.acl.state.subscribe();
        let mut node = self.acl.replica.watch(Topic::Node(key_of(&self.acl.node)));
        let (mut backoff, mut logged) = (RETRY_FIRST, String::new());
        loop {
            let state = *states.borrow_and_update();
            let needs_tokens = state.mode() != SecurityMode::Off;
            let watched = self.groups();
            let mut tokens: Vec<_> =
                watched.iter().map(|group| self.acl.replica.watch(Topic::Tokens(*group))).collect();
            let result = match (needs_tokens, state.is_known) {
                (true, _) => self.update().await,
                (false, true) => self.discard().await,
                (false, false) => Ok(()),
            };
            let failure = result.err().map(|error| format!("{error:#}"));
            let has_failed = failure.is_some();
            backoff = if has_failed { (backoff * 2).min(RETRY_MAX) } else { RETRY_FIRST };
            // The first attempts of a new member are expected to fail.
            if let Some(failure) = failure.filter(|failure| backoff == RETRY_MAX && *failure != logged) {
                tracing::warn!("cannot update this machine's tokens, retrying: {failure}");
                logged = failure;
            }
            // New secrets were not watched during this round.
            if self.groups() != watched {
                continue;
            }
            if needs_tokens {
                let nodes = self.acl.replica.load().node_count();
                sleep(pace::pause(nodes, PAUSE_PER_NODE)).await;
            }
            let mut changes: FuturesUnordered<_> = tokens.iter_mut().map(Watch::changed).collect();
            tokio::select! {
                biased;
                Ok(()) = states.changed() => {}
                Some(()) = changes.next() => {}
                () = node.changed(), if has_failed => {}
                () = sleep(backoff), if has_failed => {}
            }
        }
    }

    fn groups(&self) -> Vec<TokenGroup> {
        let tokens = self.stored.iter().flat_map(|stored| stored.secrets.tokens.values());
        tokens.map(|ids| ids.secret.hash().group()).collect()
    }

    async fn update(&mut self) -> anyhow::Result<()> {
        let mut stored = self.current();
        if self.acl.security.state() == TokenState::Ready {
            match self.identities(&stored.secrets).await {
                Ok(identities) if identities == stored.identities => return Ok(()),
                Ok(identities) => return self.save(&Stored { identities, ..stored }).await,
                Err(Denied::NotFound) => self.acl.security.set_state(TokenState::Changing),
                Err(denied) => return Err(denied.into()),
            }
        } else {
            self.acl.security.set_state(TokenState::Changing);
            self.save(&stored).await?;
        }
        loop {
            self.enroll(&stored.secrets).await?;
            if !self.replace_deleted(&mut stored).await? {
                break;
            }
            // Save before registering. After a crash, the agent would otherwise register the deleted secret again.
            self.save(&stored).await?;
        }
        stored.identities = self.identities(&stored.secrets).await?;
        self.save(&stored).await?;
        self.acl.security.set_state(TokenState::Ready);
        Ok(())
    }

    async fn enroll(&self, secrets: &MachineSecrets) -> anyhow::Result<()> {
        let acl = &self.acl;
        let is_in_catalog = acl.replica.load().node_with_id(&self.node_id).is_some();
        ensure!(is_in_catalog, "this node is not in the catalog yet");
        let enrollment = secrets.enrollment(&acl.node, &acl.datacenter, acl.settings.secure, now());
        let command = TableCommand::AclMachines(AclMachineCommand::Enroll(Box::new(enrollment)));
        let reply = acl.consensus.propose(Command::Table(command)).await?;
        ensure!(
            reply == Reply::Bool(true),
            "the cluster's security mode is off, or this node has left the catalog"
        );
        Ok(())
    }

    /// Generates new ids for the tokens that are still missing after an enrollment. Returns whether there were any.
    async fn replace_deleted(&self, stored: &mut Stored) -> anyhow::Result<bool> {
        let mut has_replaced = false;
        for (kind, ids) in &mut stored.secrets.tokens {
            let query =
                ServerQuery::Acl(AclQuery::Token { accessor_id: ids.accessor_id.clone(), now: now() });
            let (response, _) = self.acl.consensus.read(ServerRead::new(query, ReadMode::Default)).await?;
            if response.rows.into_acl().is_empty() {
                tracing::info!("this machine's {kind} token was deleted, and gets a new secret");
                *ids = random_ids();
                stored.identities.remove(kind);
                has_replaced = true;
            }
        }
        Ok(has_replaced)
    }

    /// Resolves all tokens, which also keeps them in the cache for an outage of the servers.
    async fn identities(&self, secrets: &MachineSecrets) -> Result<BTreeMap<MachineToken, Identity>, Denied> {
        let mut identities = BTreeMap::new();
        for (kind, ids) in &secrets.tokens {
            identities.insert(*kind, self.acl.resolve(&ids.secret).await?.identity.clone());
        }
        Ok(identities)
    }

    /// The machine's tokens, or new ones if it has none.
    fn current(&self) -> Stored {
        self.stored.clone().unwrap_or_else(|| Stored {
            secrets: MachineSecrets {
                node_id: self.node_id.clone(),
                policy_id: uuid_text(rand::random()),
                tokens: MachineToken::ALL.map(|kind| (kind, random_ids())).into(),
            },
            identities: BTreeMap::new(),
        })
    }

    fn adopt(&mut self, stored: &Stored) {
        self.acl.security.set_root(stored.secrets.tokens.get(&MachineToken::Root));
        // Ends the blocking queries of a replaced root token.
        self.acl.token_replaced.send_replace(());
        self.stored = Some(stored.clone());
    }

    async fn save(&mut self, stored: &Stored) -> anyhow::Result<()> {
        // A deleted root token must stop working even if the disk is full.
        self.adopt(stored);
        let (files, stored) = (self.files.clone(), stored.clone());
        runtime::spawn_blocking(move || files.save(&stored)).await.context("the write was interrupted")?
    }

    /// Removes the local secrets. The leader deletes the tokens.
    async fn discard(&mut self) -> anyhow::Result<()> {
        self.acl.security.set_root(None);
        self.acl.token_replaced.send_replace(());
        if self.stored.take().is_some() {
            self.acl.security.set_state(TokenState::Changing);
        }
        let files = self.files.clone();
        runtime::spawn_blocking(move || files.clear()).await.context("the removal was interrupted")??;
        self.acl.security.set_state(TokenState::Absent);
        Ok(())
    }
}

fn random_ids() -> TokenIds {
    TokenIds { accessor_id: uuid_text(rand::random()), secret: uuid_text(rand::random()).into() }
}
