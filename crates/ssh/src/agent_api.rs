//! Queries the agent on a machine with the operator's ACL token, through a forwarded port or a command.

use std::io::{Read, Write as _};
use std::net::SocketAddr;

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use serde_json::Value;

use super::{Answer, Connection};

/// Maximum size of a response from the agent.
const RESPONSE_BYTES_MAX: u64 = 64 << 20;
/// Runs a command with the token read from standard input, because command lines are visible to every user of
/// the machine.
const WITH_TOKEN: &str = r#"IFS= read -r CONSUL_HTTP_TOKEN && export CONSUL_HTTP_TOKEN && exec "$@""#;

impl Connection {
    /// Whether the operator has given an ACL token.
    pub fn has_token(&self) -> bool {
        !self.token.is_empty()
    }

    /// Sends `GET path` to an HTTP server on the machine, through sshd, and returns the response with its headers.
    ///
    /// # Errors
    /// If sshd does not forward the connection, or the server does not respond.
    pub fn get(&self, address: SocketAddr, path: &str, token: &str) -> anyhow::Result<String> {
        let _paused = self.keepalive.pause();
        let mut channel = self
            .session
            .channel_direct_tcpip(&address.ip().to_string(), address.port(), None)
            .with_context(|| {
                format!("the machine's sshd cannot forward a connection to the agent at {address}")
            })
            .hint("check that the agent runs, and that sshd allows `AllowTcpForwarding`")?;
        // With HTTP/1.0, the server does not chunk the response and closes the connection after it.
        let token = if token.is_empty() { String::new() } else { format!("X-Consul-Token: {token}\r\n") };
        let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n{token}\r\n");
        let mut response = Vec::new();
        let exchange = channel
            .write_all(request.as_bytes())
            .and_then(|()| Read::take(&mut channel, RESPONSE_BYTES_MAX).read_to_end(&mut response));
        exchange.with_context(|| format!("the agent at {address} does not respond"))?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }

    /// Like [`Connection::get`], with the operator's token. Parses the response as JSON.
    ///
    /// # Errors
    /// If the request fails, the status is not 200, or the body is not JSON.
    pub fn get_json(&self, address: SocketAddr, path: &str) -> anyhow::Result<Value> {
        let text = self.get(address, path, self.token.expose())?;
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&*text, ""));
        let status = head.lines().next().unwrap_or_default();
        if status.split(' ').nth(1) != Some("200") {
            return Err(fault(
                format!("the agent at {address} responded to {path} with `{status}`: {}", body.trim()),
                "run `corediscover fleet doctor` to find the cause",
            ));
        }
        serde_json::from_str(body).with_context(|| format!("cannot parse the agent's response to {path}"))
    }

    /// Wraps a command that queries the machine's agent so that it gets our token. Returns the command and
    /// its standard input.
    pub fn with_token<'a>(&self, words: &[&'a str]) -> (Vec<&'a str>, Vec<u8>) {
        if self.token.is_empty() {
            return (words.to_vec(), Vec::new());
        }
        let input = format!("{}\n", self.token.expose()).into_bytes();
        (["sh", "-c", WITH_TOKEN, "sh"].iter().chain(words).copied().collect(), input)
    }

    /// Like [`Connection::look`], but passes the ACL token, for commands that query the machine's agent.
    ///
    /// # Errors
    /// See [`Connection::look`].
    pub fn ask(&self, words: &[&str]) -> anyhow::Result<Answer> {
        let (words, input) = self.with_token(words);
        self.run_within(&words, &input, Some(self.query_timeout))
    }
}
