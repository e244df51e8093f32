//! Forwards a request from the workstation to a machine's agent. Its JSON is exchanged between releases.

use corediscover_client::{Client, ClientError, Reply};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum Request {
    Get { path: String, query: Vec<(String, String)> },
    Put { path: String, body: String },
    Delete { path: String },
}

/// Statuses that are results, and not errors: a missing key, and a failed compare-and-swap.
const EXPECTED: [u16; 2] = [404, 409];

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Response {
    pub status: u16,
    pub body: String,
}

pub async fn forward(client: &Client, request: Request) -> Result<Response, ClientError> {
    let reply: Reply = match request {
        Request::Get { path, query } => {
            let query: Vec<(&str, &str)> =
                query.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
            client.get(&path, &query).await
        }
        Request::Put { path, body } => client.put(&path, &[], body).await,
        Request::Delete { path } => client.delete(&path, &[]).await,
    }?;
    let status = reply.status;
    let reply = if EXPECTED.contains(&status) { reply } else { reply.accepted()? };
    Ok(Response { status, body: reply.text() })
}
