//! Gossip encryption keys, and identity queries to other agents before this one is a member.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use corediscover_agent_core::handle::{ClusterKeys, Keys};
use corediscover_gossip::{Opened, Sealer, Secrets, Tags, is_refusal, open, who_answered, who_are_you};
use corediscover_host::net::Network;
use corediscover_host::platform::{HostPlatform, Platform};
use tracing::debug;

use super::streams::converse;

/// An agent's response to an identity query from a non-member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerIdentity {
    /// Its name and tags.
    Agent(String, Tags),
    /// The agent is alive, but requires an encryption key that this agent lacks.
    KeyNeeded,
}

/// The keys, and the random bits that encryption needs.
#[derive(Debug, Clone)]
pub(super) struct GossipSecurity {
    pub(super) keys: ClusterKeys,
    pub(super) platform: Arc<dyn Platform>,
    /// See [`corediscover_agent_config::Encrypt::never_plain`].
    pub(super) never_plain: bool,
}

impl Default for GossipSecurity {
    /// Without a key.
    fn default() -> Self {
        Self { keys: ClusterKeys::default(), platform: Arc::new(HostPlatform), never_plain: false }
    }
}

impl GossipSecurity {
    /// The keys for the state machine.
    pub(super) fn secrets(&self) -> Option<Secrets> {
        let Keys { ring, demanded } = self.keys.current();
        Some(Secrets {
            ring: ring?,
            hears_plain: !demanded,
            speaks_plain: !demanded && !self.never_plain,
            random: self.platform.random_bits(),
        })
    }

    /// Sends an identity query to the agent at `to`: once with each key, and in plaintext if that is allowed.
    pub(super) async fn request_identity(
        &self,
        network: &Network,
        from: IpAddr,
        own_name: &str,
        to: SocketAddr,
        wait: Duration,
    ) -> Option<PeerIdentity> {
        let Keys { ring, demanded } = self.keys.current();
        let request = who_are_you(own_name);
        let mut forms = Vec::new();
        if let Some(ring) = &ring {
            let mut sealer = Sealer::new(self.platform.random_bits());
            forms.extend(ring.keys().map(|key| sealer.seal(key, &request)));
        }
        if !demanded {
            forms.push(request);
        }
        let mut found = None;
        let result = async {
            for form in forms {
                match converse(network, from, to, &form).await {
                    Ok(response) => match open(ring.as_deref(), &response) {
                        Opened::Sealed(_, content) => found = who_answered(&content).map(agent),
                        Opened::Plain if is_refusal(&response) => found = Some(PeerIdentity::KeyNeeded),
                        Opened::Plain if !demanded => found = who_answered(&response).map(agent),
                        Opened::Plain | Opened::Locked => {}
                    },
                    Err(error) => debug!(%to, %error, "no agent responds at this address"),
                }
                if matches!(found, Some(PeerIdentity::Agent(..))) {
                    break;
                }
            }
        };
        if tokio::time::timeout(wait, result).await.is_err() {
            debug!(%to, "no agent responds at this address within {wait:?}");
        }
        found
    }
}

fn agent((name, tags): (String, Tags)) -> PeerIdentity {
    PeerIdentity::Agent(name, tags)
}
