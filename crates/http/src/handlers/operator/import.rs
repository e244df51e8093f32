//! `/v1/operator/import`: writes the rows that `migrate` has read from Consul, with their ids.
//!
//! It needs the same permission as restoring a snapshot, which can write the same rows.

use corediscover_agent_core::handle::ProposeError;
use corediscover_agent_core::large_message::LargeMessage as _;
use corediscover_catalog::state::{Command, Reply, TxnOp};
use corediscover_host::runtime::compute;
use corediscover_snapshot::import::{self, COMMANDS_MAX, PackedError, Rejection};

use crate::api::Api;
use crate::message::error::HttpError;
use crate::message::request::Request;
use crate::message::response::ApiResponse;

/// Applies the valid commands, and lists the others. Table commands are applied in order. All KV commands share one
/// log entry, as do all registrations.
pub(crate) async fn run(api: &Api, request: &Request) -> Result<ApiResponse, HttpError> {
    request.write_options(&api.agent.identity)?;
    import::check_encoding(&request.body).map_err(|error| match error {
        PackedError::TooManyValues => HttpError::ResultTooLarge(format!("The import {error}")),
        _ => HttpError::Invalid(format!("The import {error}")),
    })?;
    let commands =
        Vec::<Command>::decode(&request.body).map_err(|error| HttpError::Invalid(error.to_string()))?;
    if commands.len() > COMMANDS_MAX {
        return Err(HttpError::ResultTooLarge(format!("An import is limited to {COMMANDS_MAX} commands")));
    }
    let (mut rejections, mut kv, mut registrations) = (Vec::new(), Vec::new(), Vec::new());
    for (position, command) in commands.into_iter().enumerate() {
        if let Err(reason) = compute(matches!(command, Command::Table(_)), || check(api, &command)).await {
            rejections.push(Rejection { position, reason });
            continue;
        }
        match command {
            Command::KvWrite(write) => kv.push((position, TxnOp::KvWrite(write))),
            Command::KvDelete(delete) => kv.push((position, TxnOp::KvDelete(delete))),
            Command::Register(mut registration) => {
                registration.node.datacenter.clone_from(&api.agent.identity.datacenter);
                registrations.push(Command::Register(registration));
            }
            Command::Deregister(_) => registrations.push(command),
            command => match api.agent.consensus.propose(command).await {
                Err(ProposeError::Rejected(error)) => {
                    rejections.push(Rejection { position, reason: error.to_string() });
                }
                Err(error) if error.is_over_limit() => {
                    rejections.push(Rejection { position, reason: error.to_string() });
                }
                result => _ = result?,
            },
        }
    }
    if !registrations.is_empty() {
        api.agent.consensus.propose(Command::Batch(registrations)).await?;
    }
    write_kv(api, kv, &mut rejections).await?;
    ApiResponse::value(&rejections)
}

fn check(api: &Api, command: &Command) -> Result<(), String> {
    let limit = api.settings.limits.value_bytes;
    match command {
        Command::KvWrite(write) if write.value.len() > limit => Err(format!(
            "its value exceeds the limit of {limit} bytes; raise limits.kv_max_value_size on the agent"
        )),
        command => import::check(&api.agent.replica.load(), command),
    }
}

/// A transaction fails as a whole, so it is repeated without the operations whose conditions do not hold.
async fn write_kv(
    api: &Api,
    mut pending: Vec<(usize, TxnOp)>,
    rejections: &mut Vec<Rejection>,
) -> Result<(), HttpError> {
    while !pending.is_empty() {
        let command = Command::Txn(pending.iter().map(|(_, op)| op.clone()).collect());
        let errors = match api.agent.consensus.propose(command).await? {
            Reply::Txn(response) if !response.has_succeeded() => response.errors,
            _ => break,
        };
        for error in errors.into_iter().rev() {
            rejections.push(Rejection { position: pending.remove(error.op).0, reason: error.what });
        }
    }
    Ok(())
}
