//! ACL bootstrap, which creates the first management token. Also serves the status of ACL replication.

use std::path::PathBuf;

use corediscover_agent_core::handle::ProposeError;
use corediscover_base::names::is_uuid;
use corediscover_base::secret::Secret;
use corediscover_catalog::api::acl::{ReplicationRow, TokenRow, bootstrap_secret};
use corediscover_catalog::state::tables::acl::{AclError, AclRow, AclTokenCommand};
use corediscover_catalog::state::{CatalogError, TableCommand};
use corediscover_catalog::sync::management_token;
use corediscover_host::hint::HINT_PREFIX;
use hyper::StatusCode;

use super::{decoded, new_id, now, write};
use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// The file in the data directory that an operator creates to allow another ACL bootstrap.
const RESET_FILE: &str = "acl-bootstrap-reset";

/// Creates the first management token. Requires no permission; only the first request succeeds.
pub(crate) async fn bootstrap(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let wanted = if request.body.is_empty() {
        Secret::default()
    } else {
        decoded(request, "Request decoding failed", bootstrap_secret)?
    };
    if !wanted.is_empty() && !is_uuid(wanted.expose()) {
        return Err(HttpError::Internal("invalid bootstrap token: expected a UUID".to_owned()));
    }
    let secret = if wanted.is_empty() { new_id().into() } else { wanted };
    let token = management_token(new_id(), secret, "Bootstrap Token (Global Management)", now());
    let reset_file = api.settings.data_dir.as_ref().map(|dir| dir.join(RESET_FILE));
    let reset = reset_index(reset_file.clone()).await;
    let command = AclTokenCommand::Bootstrap { token: Box::new(token), reset };
    let written = match write(api, TableCommand::AclTokens(command)).await {
        Err(HttpError::Propose(ProposeError::Rejected(CatalogError::Acl(
            over @ AclError::BootstrapOver(_),
        )))) => {
            // If the file exists, the operator wants a reset, but the file is unreadable or has the wrong
            // index.
            let is_there = match reset_file {
                Some(path) => tokio::fs::try_exists(path).await.unwrap_or(true),
                None => false,
            };
            let hint = if is_there {
                format!(
                    "\n{HINT_PREFIX}write only the reset index to {RESET_FILE}, and make it readable by the agent's user"
                )
            } else {
                String::new()
            };
            return Ok(ApiResponse::text(StatusCode::FORBIDDEN, format!("Permission denied: {over}{hint}")));
        }
        written => written?,
    };
    if let (Some(_), Some(path)) = (reset, reset_file)
        && let Err(error) = tokio::fs::remove_file(&path).await
    {
        // Harmless: the index in the file is valid only for the reset that just happened.
        tracing::warn!("cannot remove the used reset file {}: {error}", path.display());
    }
    let AclRow::Token(token) = &written else {
        return Err(HttpError::Internal(
            "the server's response does not contain the written object".to_owned(),
        ));
    };
    ApiResponse::value(&TokenRow::first(token))
}

/// Reads the index from the reset file.
async fn reset_index(path: Option<PathBuf>) -> Option<u64> {
    tokio::fs::read_to_string(path?).await.ok()?.trim().parse().ok()
}

pub(crate) async fn replication(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    let federation = &api.agent.federation;
    ApiResponse::value(&match federation.table().primary {
        Some(primary) => ReplicationRow::of(&primary, &federation.replication_status().await?),
        None => ReplicationRow::default(),
    })
}
