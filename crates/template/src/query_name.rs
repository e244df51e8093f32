//! Names queries in logs and errors without revealing an argument that a template computed from a secret.
//!
//! Searching an argument for secrets would miss transformed ones, so only what the template's source contains is shown.

use std::fmt;

use corediscover_client::ClientError;

use crate::model::{AnswerError, Question};
use crate::vault_error::{self, MissingSecret, Refusal};

#[derive(Debug, Clone)]
pub(crate) struct QueryName {
    text: String,
    is_hidden: bool,
}

impl QueryName {
    /// The name with the whole argument.
    pub(crate) fn full(question: &Question) -> Self {
        Self { text: question.to_string(), is_hidden: false }
    }

    /// The name for a template that has received a secret. A computed path keeps the directories that `source` contains.
    pub(crate) fn limited_to(source: &str, question: &Question) -> Self {
        let full = question.to_string();
        let (function, argument) =
            full.strip_suffix(')').and_then(|call| call.split_once('(')).unwrap_or_default();
        if source.contains(argument) {
            return Self::full(question);
        }
        let directories = argument.match_indices('/').map(|(at, _)| &argument[..=at]);
        let shown =
            directories.take_while(|directory| source.contains(*directory)).last().unwrap_or_default();
        Self { text: format!("{function}({shown}…)"), is_hidden: true }
    }

    pub(crate) fn is_hidden(&self) -> bool {
        self.is_hidden
    }

    /// Reduces an error to its kind if the argument is hidden, because URLs and servers' messages quote the argument.
    pub(crate) fn redact(&self, error: anyhow::Error) -> anyhow::Error {
        if !self.is_hidden {
            return error;
        }
        let kind = if let Some(refusal) = error.downcast_ref::<Refusal>() {
            format!("Vault responded with status {}", refusal.status)
        } else if let Some(AnswerError::Status { status, .. }) = error.downcast_ref::<AnswerError>() {
            format!("the agent responded with status {status}")
        } else if let Some(cause) = error.downcast_ref::<std::io::Error>() {
            cause.kind().to_string()
        } else if error.is::<MissingSecret>() {
            "no secret exists at this path".to_owned()
        } else if vault_error::is_unreachable(&error) {
            "cannot reach Vault".to_owned()
        } else if error.downcast_ref::<ClientError>().is_some_and(ClientError::is_unreachable) {
            "cannot reach the agent".to_owned()
        } else {
            "the query failed".to_owned()
        };
        anyhow::anyhow!("{kind} (the details are hidden, because the argument may contain a secret)")
    }
}

impl fmt::Display for QueryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
