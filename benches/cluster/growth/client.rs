//! Sends requests in the notation of [`super::operation`], and holds the values of its variables.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use corediscover_catalog::state::{Command, Deregistration};
use serde_json::Value;
use tokio::time::timeout;

use super::operation::Token;
use crate::http::{self, Connection};
use crate::lookup::{Transport, lookup};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The agent was too slow to be measured.
#[derive(Debug, thiserror::Error)]
#[error("not finished after {0:?}")]
pub(super) struct Timeout(pub(super) Duration);

pub(super) struct Client {
    pub(super) address: Ipv4Addr,
    connection: Connection,
    size: u32,
    pub(super) number: u32,
    id: String,
    secret: String,
    snapshot: Vec<u8>,
}

impl Client {
    pub(super) async fn open(address: Ipv4Addr, size: u32) -> Result<Self> {
        let connection = Connection::open((address, 8500).into()).await?;
        Ok(Self {
            address,
            connection,
            size,
            number: size,
            id: String::new(),
            secret: String::new(),
            snapshot: Vec::new(),
        })
    }

    pub(super) fn expand(&self, template: &str) -> String {
        let mut pieces = template.split('$');
        let mut expanded = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let length = piece.bytes().take_while(u8::is_ascii_lowercase).count();
            let value = match &piece[..length] {
                "n" => self.number.to_string(),
                "group" => (self.number % 100).to_string(),
                "address" => Ipv4Addr::from_bits((10 << 24) + self.number).to_string(),
                "uuid" => format!("40000000-0000-4000-8000-{:012}", self.number),
                "accessor" => format!("50000000-0000-4000-8000-{:012}", self.number),
                "secret" => self.secret.clone(),
                "status" => if self.number.is_multiple_of(2) { "passing" } else { "critical" }.to_owned(),
                "last" => (self.size - 1).to_string(),
                "id" => self.id.clone(),
                other => format!("${other}"),
            };
            expanded += &value;
            expanded += &piece[length..];
        }
        expanded
    }

    pub(super) async fn send_all(&mut self, requests: &[&str]) -> Result<()> {
        for request in requests {
            self.send(request, Token::Management, "").await.with_context(|| format!("{request:.60}"))?;
        }
        Ok(())
    }

    pub(super) async fn send(&mut self, request: &str, token: Token, expected: &str) -> Result<()> {
        let [request, secret, expected] = [request, token.secret(), expected].map(|text| self.expand(text));
        let exchange = self.exchange(&request, &secret, &expected);
        timeout(REQUEST_TIMEOUT, exchange).await.map_err(|_| Timeout(REQUEST_TIMEOUT))?
    }

    async fn exchange(&mut self, request: &str, secret: &str, expected: &str) -> Result<()> {
        let mut words = request.splitn(3, ' ');
        let [method, target, rest] = std::array::from_fn(|_| words.next().unwrap_or_default());
        if let Some(transport) = method.strip_prefix("DNS") {
            let transport = match transport {
                "/TCP" => Transport::Tcp,
                "/EDNS" => Transport::Edns,
                _ => Transport::Udp,
            };
            return check(
                lookup(self.address, transport, target, rest).await?.summary().as_bytes(),
                expected,
            );
        }
        let import;
        let body = match rest {
            "$snapshot" => self.snapshot.as_slice(),
            "$import" => {
                let removal = Deregistration { node: self.expand("node-$n"), ..Deregistration::default() };
                import = rmp_serde::to_vec_named(&vec![Command::Deregister(removal)])?;
                import.as_slice()
            }
            _ => rest.as_bytes(),
        };
        // Only the routes of the reboot lock read the second header.
        let header = format!("X-Consul-Token: {secret}\r\nFleet-Lock-Protocol: true\r\n");
        let encoded = http::with_headers(method, &format!("/v1/{target}"), &header, body);
        let response = self.connection.exchange(&encoded).await?;
        if request == "GET snapshot" {
            self.snapshot = response.to_vec();
        } else if target == "acl/login" {
            let token: Value = serde_json::from_slice(response)?;
            token["SecretID"].as_str().unwrap_or_default().clone_into(&mut self.secret);
        } else if method != "GET" && response.starts_with(br#"{"ID""#) {
            let created: Value = serde_json::from_slice(response)?;
            created["ID"].as_str().unwrap_or_default().clone_into(&mut self.id);
        }
        check(response, expected)
    }
}

fn check(response: &[u8], expected: &str) -> Result<()> {
    if !expected.is_empty() {
        let response = std::str::from_utf8(response)?;
        ensure!(response.contains(expected), "the response lacks {expected}: {response:.200}");
    }
    Ok(())
}
