//! The kinds of failure of a request to Vault. They decide on retries, and on the content of a redacted error.

pub(crate) const NOT_VAULT: &str = "the server does not seem to be Vault; check vault.address or VAULT_ADDR";

/// A response with an error status.
#[derive(Debug, thiserror::Error)]
#[error("Vault responded with status {status} ({message})")]
pub(crate) struct Refusal {
    pub(crate) status: u16,
    pub(crate) message: String,
}

impl Refusal {
    /// Whether repeating the request cannot help. 412 and 429 are temporary.
    pub(crate) fn is_final(error: &anyhow::Error) -> bool {
        error.downcast_ref::<Self>().is_some_and(|refusal| matches!(refusal.status, 400..=405))
    }

    /// Whether Vault has denied the request. It also denies a path that does not exist, unless a policy covers it.
    pub(crate) fn is_denied(error: &anyhow::Error) -> bool {
        error.downcast_ref::<Self>().is_some_and(|refusal| refusal.status == 403)
    }

    /// Whether Vault has nothing at the requested path.
    pub(crate) fn is_not_found(error: &anyhow::Error) -> bool {
        matches!(error.downcast_ref::<Self>(), Some(Self { status: 404, message }) if message != NOT_VAULT)
    }
}

/// A read found nothing at this path.
#[derive(Debug, thiserror::Error)]
#[error("no secret exists at {0}")]
pub(crate) struct MissingSecret(pub(crate) String);

/// Whether a request failed without a response from Vault.
pub(crate) fn is_unreachable(error: &anyhow::Error) -> bool {
    error.is::<reqwest::Error>()
}
