//! Runs corediscover's commands on a machine with the permissions that its agent requires.
//!
//! On a secured machine, a command that root runs finds the machine's root token by itself. That token therefore
//! never leaves the machine.

use corediscover_host::hint::fault;
use corediscover_ssh::Answer;
use serde_json::Value;

use super::Machine;
use super::queries::with_variable;

impl Machine {
    /// Whether the operator has given an ACL token.
    pub fn has_token(&self) -> bool {
        self.connection.has_token()
    }

    fn may_be_root(&self) -> bool {
        self.connection.may_be_root(|| self.check_root().is_ok())
    }

    /// Runs a program that uses the agent's API: as root if possible, and with the operator's token if there is one.
    ///
    /// # Errors
    /// If the connection is lost or the program times out.
    pub fn run_api_client(&self, words: &[&str], input: &[u8]) -> anyhow::Result<Answer> {
        let (words, token) = self.connection.with_token(words);
        let (input, limit) = ([&token[..], input].concat(), Some(self.connection.query_timeout()));
        if self.may_be_root() {
            self.run_as_root_within(&words, &input, limit)
        } else {
            self.connection.run_within(&words, &input, limit)
        }
    }

    /// Runs a corediscover subcommand against the machine's agent.
    pub(super) fn subcommand(&self, words: &[&str], input: &[u8]) -> anyhow::Result<Answer> {
        let words = [&[self.program()], words].concat();
        self.run_api_client(&with_variable(self.agent_variable().as_deref(), &words), input)
    }

    /// Runs a corediscover subcommand against the machine's agent, and returns its output. Secrets belong in `input`.
    ///
    /// # Errors
    /// If the subcommand fails. Its output is left out of the error, because it may be a secret.
    pub fn agent_output(&self, words: &[&str], input: &[u8]) -> anyhow::Result<String> {
        let output = self.subcommand(words, input)?;
        self.check_allowed(&output)?;
        if output.code == 0 {
            return Ok(output.text());
        }
        let errors = output.errors();
        let (error, advice) = super::down::refusal(&errors);
        Err(fault(format!("`corediscover {}` failed: {error}", words.join(" ")), advice))
    }

    /// Like [`Machine::cluster_status`], but a missing or rejected token is an error.
    ///
    /// # Errors
    /// If the agent denies the request, or the connection is lost.
    pub fn permitted_status(&self) -> anyhow::Result<Value> {
        let output = self.subcommand(&["status", "--json"], &[])?;
        self.check_allowed(&output)?;
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// Checks that the agent lets us read the cluster's state. An agent that does not respond passes the check.
    ///
    /// # Errors
    /// If a token is needed, or the given one is rejected.
    pub fn check_access(&self) -> anyhow::Result<()> {
        self.subcommand(&["status", "--json"], &[]).map_or(Ok(()), |output| self.check_allowed(&output))
    }

    fn check_allowed(&self, output: &Answer) -> anyhow::Result<()> {
        if !output.is_denied() {
            return Ok(());
        }
        let errors = output.errors();
        let (cause, _) = super::down::refusal(&errors);
        if self.has_token() {
            return Err(fault(
                format!("the agent rejected the ACL token: {cause}"),
                "pass a management token with --token-file. A cluster in secure mode needs no token: omit \
                 --token-file, and unset CONSUL_HTTP_TOKEN and CONSUL_HTTP_TOKEN_FILE",
            ));
        }
        let sudo = if self.may_be_root() {
            ""
        } else {
            ". If the cluster is in secure mode, you can instead log in as a user who has sudo without a password"
        };
        Err(fault(
            format!("an ACL token is needed: {cause}"),
            format!("pass a management token with --token-file or CONSUL_HTTP_TOKEN{sudo}"),
        ))
    }
}
