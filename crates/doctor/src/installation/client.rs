//! Builds the clients with which `doctor` queries the agent.

use std::os::unix::fs::MetadataExt as _;

use anyhow::Context as _;
use corediscover_base::secret::Secret;
use corediscover_client::Client;
use corediscover_host::agent_user;

use super::Installation;
use crate::access::AgentAccess;
use crate::gaps::gap;
use crate::model::coverage::{Gap, Reason};

impl Installation {
    /// Builds a client with the user's token, or else with root's machine token.
    pub(crate) fn client(&self, access: &dyn AgentAccess) -> anyhow::Result<Client> {
        access.client(self.http.clone(), &self.data_dir)
    }

    /// Builds a client that sends a unit's secret only to the agent that owns the data directory.
    pub(crate) fn local_client(&self, access: &dyn AgentAccess, secret: Secret) -> Result<Client, Gap> {
        let directory =
            self.data_dir.metadata().with_context(|| format!("cannot inspect {}", self.data_dir.display()));
        let owner = agent_user::find(&self.data_dir, directory.map_err(gap)?.uid()).map_err(gap)?;
        let client = access.client_with(self.http.clone(), secret).map_err(gap)?;
        let client = client.restricted_to_local_agent(owner).map_err(gap)?;
        client.ok_or_else(|| Reason::Unsupported.gap("its token is not sent to an agent on another machine"))
    }
}
