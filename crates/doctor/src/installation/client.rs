//! Builds the clients with which `doctor` queries the agent.

use std::os::unix::fs::MetadataExt as _;

use anyhow::Context as _;

use super::Settings;
use crate::cli::doctor::gaps::{gap, is_root};
use crate::cli::token;
use crate::client::{Client, MachineTokenSource};
use crate::host::agent_user;
use crate::model::acl::{MachineToken, Secret};
use crate::model::doctor::coverage::{Gap, Reason};
use crate::model::installation::DATA_DIR_VARIABLE;

impl Settings {
    /// Builds a client with the user's token, or else with root's machine token.
    pub(in crate::cli::doctor) fn client(&self) -> anyhow::Result<Client> {
        let client = self.tls.client(self.http.clone(), token::of_file(self.token_file.as_deref())?)?;
        if !is_root() || std::env::var_os(DATA_DIR_VARIABLE).is_some() {
            return token::or_root(client);
        }
        // Unlike other commands, `doctor` knows the data directory from the agent's unit.
        let data_dir = self.data_dir.clone();
        let source =
            MachineTokenSource { token: MachineToken::Root, data_dir, has_copy: false, is_required: false };
        Ok(client.or_machine_token(source)?)
    }

    /// Builds a client that sends a unit's secret only to the agent that owns the data directory.
    pub(in crate::cli::doctor) fn local_client(&self, secret: Secret) -> Result<Client, Gap> {
        let directory =
            self.data_dir.metadata().with_context(|| format!("cannot inspect {}", self.data_dir.display()));
        let owner = agent_user::find(&self.data_dir, directory.map_err(gap)?.uid()).map_err(gap)?;
        let client = self.tls.client(self.http.clone(), secret).map_err(gap)?;
        let client = client.restricted_to_local_agent(owner).map_err(gap)?;
        client.ok_or_else(|| Reason::Unsupported.gap("its token is not sent to an agent on another machine"))
    }
}
